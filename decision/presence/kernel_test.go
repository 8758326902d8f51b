package presence

import (
	"strings"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

func TestKernelAskedConditionNamesPodsWithProblem(t *testing.T) {
	kernelReport := func(result wire.ProbeResult, connections int) verdict.KernelObservation {
		return verdict.KernelObservation{Result: string(result), ObserverOnline: true, Connections: connections, Detail: "why it is so"}
	}
	offline := kernelReport(wire.ProbeOK, 40)
	offline.ObserverOnline = false
	unable := kernelReport(wire.ProbeOK, 5)
	unable.CannotCloseConnections = true
	unprivileged := kernelReport(wire.ProbeOK, 5)
	unprivileged.CannotHandOver = "it lacks hostPID"
	for _, tt := range []struct {
		name        string
		all         map[string]verdict.KernelObservation
		status      metav1.ConditionStatus // empty: there is no condition
		reason      string
		message     string // a substring of the message
		connections int    // negative: the status has no count
	}{
		{"heartbeat servers", nil, "", "", "", -1},
		{"all severers report", map[string]verdict.KernelObservation{"s/a": kernelReport(wire.ProbeOK, 3), "s/b": kernelReport(wire.ProbeInputUnread, 4)}, "True", v1alpha1.ReasonKernelAsked, "every server's", 7},
		{"no server has clients", map[string]verdict.KernelObservation{"s/a": kernelReport(wire.ProbeOK, 0)}, "True", v1alpha1.ReasonKernelAsked, "", 0},
		{"no severer reports", map[string]verdict.KernelObservation{"s/a": {Connections: -1}, "s/b": {Connections: -1}}, "False", v1alpha1.ReasonNoSeverer, "2 of 2 servers, for example s/a", -1},
		{"a severer is offline", map[string]verdict.KernelObservation{"s/a": kernelReport(wire.ProbeOK, 3), "s/b": offline}, "False", v1alpha1.ReasonNoSeverer, "example s/b", 3},
		{"a severer can't see the connections", map[string]verdict.KernelObservation{"s/a": kernelReport(wire.ProbeOK, 3), "s/b": kernelReport(wire.ProbeSocketsUnreadable, -1), "s/c": offline}, "False", v1alpha1.ReasonKernelBlind, "example s/b: why it is so", 3},
		{"a kernel that can't close connections", map[string]verdict.KernelObservation{"s/a": kernelReport(wire.ProbeOK, 3), "s/b": unable}, "False", v1alpha1.ReasonCannotClose, "1 of 2 servers, for example s/b", 8},
		{"a severer that can't hand over", map[string]verdict.KernelObservation{"s/a": unprivileged}, "False", v1alpha1.ReasonCannotHandOver, "s/a: it lacks hostPID", 5},
		{"a port without a listening process", map[string]verdict.KernelObservation{"s/a": kernelReport(wire.ProbePortClosed, 0), "s/b": kernelReport(wire.ProbeOK, 2)}, "True", v1alpha1.ReasonPortClosed, "example s/a", 2},
	} {
		t.Run(tt.name, func(t *testing.T) {
			s := readyStatus()
			s.setKernelAskedCondition(serviceGroup(tt.all))
			if c := s.condition(v1alpha1.ConditionKernelAsked); c.Status != tt.status || c.Reason != tt.reason || !strings.Contains(c.Message, tt.message) {
				t.Errorf("got %+v", c)
			}
			n := -1
			if s.Counts.Connections != nil {
				n = int(*s.Counts.Connections)
			}
			if n != tt.connections {
				t.Errorf("%d connections, want %d", n, tt.connections)
			}
		})
	}
}
