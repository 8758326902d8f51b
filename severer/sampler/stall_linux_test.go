package sampler

import (
	"context"
	"net/netip"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/internal/wire"
	"github.com/rollcall-dev/rollcall/severer/sockets"
	"github.com/rollcall-dev/rollcall/severer/sockets/namespacetest"
)

// This test uses real sockets, and counts no requests.
func TestRealApplicationWithShortConnectionsHangsAndRecovers(t *testing.T) {
	t.Parallel()
	pod := namespacetest.New(t, "10.0.0.1/32", "10.0.0.2/32")
	listener := namespacetest.Listen(t, pod, "tcp", "[::]:8080")
	w, reported := newTestWatcher(nil)
	w.target.Stall = StallConfig{Timeout: time.Second, IsOnlyEvidence: true}
	w.openNamespace = func(context.Context, []netip.Addr) (podSockets, error) { return uncounted(sockets.Open(pod)) }
	defer w.closeNamespace()
	scanUntil := func(what string, isDone func(wire.Observation) bool) {
		t.Helper()
		for deadline := time.After(waitTimeout); ; {
			wait := w.runDueScans(t.Context(), time.Now())
			if isDone((*reported)[len(*reported)-1]) {
				return
			}
			select {
			case <-time.After(wait):
			case <-deadline:
				t.Fatalf("timed out waiting until %s: %+v", what, w.lastReportedObservation)
			}
		}
	}
	request := func() {
		if _, err := namespacetest.Dial(t, pod, "10.0.0.2", "10.0.0.1:8080").Write([]byte("?")); err != nil {
			t.Fatal(err)
		}
	}
	serve := func() {
		c, err := listener.Accept()
		if err != nil {
			t.Fatal(err)
		}
		c.Close()
	}
	isOK := func(o wire.Observation) bool { return o.Result == wire.ProbeOK }

	scanUntil("the application listens", isOK)
	request()
	scanUntil("a client has connected", func(wire.Observation) bool { return w.clients.onMainPort == 1 })
	serve()
	scanUntil("the application has shown that it has started", func(wire.Observation) bool { return w.clients.onMainPort == 0 })
	began := time.Now()
	request()
	request()
	scanUntil("two clients wait", func(o wire.Observation) bool { return o.Result == wire.ProbeInputUnread && o.WaitingConnections == 2 })
	if took := time.Since(began); took < w.target.Stall.Timeout/2 || took > waitTimeout/2 {
		t.Errorf("the hang was reported after %v", took)
	}
	serve()
	serve()
	scanUntil("the application has recovered", isOK)
}
