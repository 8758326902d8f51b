package recording

import (
	"crypto/rand"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/core"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/wire"
	"github.com/rollcall-dev/rollcall/test/harness"
)

const (
	benchNodes            = 5000
	benchPresences        = 200
	benchWatchedPods      = 1000
	benchPods             = 30000 // including the agents and the watched pods
	installationNamespace = "rollcall-system"
)

func randomUID() types.UID { return types.UID(rand.Text() + rand.Text()[:10]) }

func nodeName(n int) string { return fmt.Sprintf("node-%d", n%benchNodes) }
func zoneName(n int) string { return fmt.Sprintf("zone-%d", n%benchNodes%3) }
func benchPodName(n int) string {
	return fmt.Sprintf("shops/shop-%d-%d", n%benchPresences, n/benchPresences)
}

// nodeUpdateInput returns the input that the core gets when a kubelet updates its Node object. Each kubelet does so every five
// minutes.
func nodeUpdateInput(n, version int) core.Input {
	return core.ObjectUpdate{Node: &corev1.Node{
		Name: nodeName(n), UID: types.UID(nodeName(n)), ResourceVersion: fmt.Sprint(version),
		Labels: map[string]string{corev1.LabelTopologyZone: zoneName(n), corev1.LabelHostname: nodeName(n), corev1.LabelOSStable: "linux", corev1.LabelInstanceTypeStable: "m7.large"}}}
}

// newLargeClusterLoop drives the core of a leader in a large cluster. All pods answer three agents in time.
func newLargeClusterLoop(cfg Config) *fakeLoop {
	l := newFakeLoop(cfg, testStartTime)
	take := func(in core.Input) {
		l.Input(l.now, in)
		l.core.Apply(l.now, in)
	}
	pod := func(namespace, name string, node int, labels map[string]string) {
		take(core.ObjectUpdate{Pod: &corev1.Pod{
			Namespace: namespace, Name: name, UID: randomUID(), Labels: labels, OwnerReferences: []metav1.OwnerReference{{
				APIVersion: "apps/v1", Kind: "ReplicaSet", Name: name[:len(name)-2], UID: types.UID(namespace + name[:len(name)-2]), Controller: new(true),
			}},
			Spec: corev1.PodSpec{NodeName: nodeName(node), Containers: []corev1.Container{{Ports: []corev1.ContainerPort{{Name: "web", ContainerPort: 8080}}}}},
			Status: corev1.PodStatus{
				Phase: corev1.PodRunning, PodIP: fmt.Sprintf("10.%d.%d.%d", node>>8, node&255, len(name)),
				Conditions: []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue}},
			},
		}})
	}
	agentSessions, observations := map[record.SessionKey]record.Session{}, map[record.ObservationKey]record.Observation{}
	for n := range benchNodes {
		take(nodeUpdateInput(n, 1))
		pod(installationNamespace, fmt.Sprintf("agent-%d", n), n, map[string]string{"app.kubernetes.io/name": "rollcall", "app.kubernetes.io/component": "agent"})
		for session := range 2 {
			agentSessions[record.SessionKey{Namespace: installationNamespace, Presence: "nodes", Client: fmt.Sprintf("%s:%d", nodeName(n), session)}] = record.Session{Server: installationNamespace + "/server-0"}
		}
	}
	for n := range benchPresences {
		app := fmt.Sprintf("shop-%d", n)
		take(core.ObjectUpdate{Presence: &v1alpha1.Presence{
			Namespace: "shops", Name: app, UID: types.UID(app),
			Spec: v1alpha1.PresenceSpec{Servers: &v1alpha1.ServersSpec{
				Selector: metav1.LabelSelector{MatchLabels: map[string]string{"app": app}},
				Port:     intstr.FromString("web"), Probe: v1alpha1.ProbeSpec{HTTP: &v1alpha1.HTTPProbe{}},
				Overload: v1alpha1.OverloadSpec{Observers: 3}, Failover: v1alpha1.FailoverPolicy{Mode: v1alpha1.ModeAutomatic},
			}},
		}})
		take(core.ObjectUpdate{Service: &corev1.Service{
			Namespace: "shops", Name: app,
			Spec: corev1.ServiceSpec{
				ClusterIP: "10.96.0.7", Ports: []corev1.ServicePort{{Port: 80, TargetPort: intstr.FromString("web")}},
				Selector: map[string]string{"app": app, v1alpha1.AcceptingLabel: "true"},
			},
		}})
	}
	for n := range benchWatchedPods {
		pod("shops", benchPodName(n)[len("shops/"):], n, map[string]string{"app": fmt.Sprintf("shop-%d", n%benchPresences), v1alpha1.AcceptingLabel: "true"})
		maps.Copy(observations, podObservations(n, wire.ProbeOK))
	}
	for n := range benchPods - benchNodes - benchWatchedPods {
		pod(fmt.Sprintf("team-%d", n%100), fmt.Sprintf("worker-%d-%d", n/10, n%10), n, map[string]string{"app": "worker", "pod-template-hash": "6d4cf56db6"})
	}
	for _, in := range []core.Input{
		core.ServerUpdate{Reset: true},
		core.ObservationUpdate{Reset: true, Put: observations},
		core.SuspicionUpdate{Reset: true},
		core.AgentSessionUpdate{Reset: true, Put: agentSessions},
		core.DirectiveUpdate{Reset: true},
		core.FailoverPauseUpdate{Reset: true},
		core.FallbackAssignmentUpdate{Reset: true},
		core.PendingFailbackUpdate{Reset: true},
		core.FlapPenaltyUpdate{Reset: true},
		core.LeadershipChange{Term: 1},
	} {
		take(in)
	}
	l.decide()
	return l
}

// podObservations returns the reports of a pod's three observers.
func podObservations(pod int, result wire.ProbeResult) map[record.ObservationKey]record.Observation {
	all := map[record.ObservationKey]record.Observation{}
	for o := range 3 {
		observer := nodeName(pod + 1 + o)
		all[record.ObservationKey{Pod: benchPodName(pod), Observer: observer}] = record.Observation{
			Result: result, PodHasAnswered: true, AnswerTimeMicros: 900, Node: observer, Zone: zoneName(pod + 1 + o), ObserverBootTime: 1, Seq: 1,
		}
	}
	return all
}

// simulateIdleSecond simulates one second without failures: one decision, and the updates of 16 kubelets.
func (l *fakeLoop) simulateIdleSecond() {
	l.sendNodeUpdates()
	l.decide()
	l.now = l.now.Add(time.Second)
}

// sendNodeUpdates gives the core the updates that kubelets send in one second.
func (l *fakeLoop) sendNodeUpdates() {
	for range benchNodes / 300 {
		l.updateCount++
		in := nodeUpdateInput(l.updateCount, l.updateCount)
		l.Input(l.now, in)
		l.core.Apply(l.now, in)
	}
}

// flushEntries writes the waiting entries into segments, as Run does.
func (l *fakeLoop) flushEntries() {
	if l.Recording != nil {
		l.segmentsMu.Lock()
		defer l.segmentsMu.Unlock()
		l.writePendingEntries()
	}
}

// simulateZoneFailure simulates one second in which a third of the pods and nodes stop answering. The core makes 50
// decisions.
func (l *fakeLoop) simulateZoneFailure() {
	const steps = 50
	for step := range steps {
		observations, suspicions := map[record.ObservationKey]record.Observation{}, map[record.SuspicionKey]record.Suspicion{}
		for n := step * 3; n < benchWatchedPods; n += steps * 3 {
			maps.Copy(observations, podObservations(n, wire.ProbeHung))
		}
		for n := step * 3; n < benchNodes; n += steps * 3 {
			for r := range 5 {
				by := nodeName(n + 1 + r*3)
				suspicions[record.SuspicionKey{Node: nodeName(n), Reporter: by}] = record.Suspicion{
					State: wire.NodeSilent, Detail: "no answer for 1.2s", Zone: zoneName(n + 1), ReporterBootTime: 1, Seq: int64(l.updateCount),
				}
			}
		}
		for _, in := range []core.Input{
			core.ObservationUpdate{Put: observations},
			core.SuspicionUpdate{Put: suspicions},
		} {
			l.Input(l.now, in)
			l.core.Apply(l.now, in)
		}
		l.decide()
		l.now = l.now.Add(time.Second / steps)
	}
}

// processCPUTime is how much processor time this process has used.
func processCPUTime(b *testing.B) time.Duration {
	var used syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &used); err != nil {
		b.Fatal(err)
	}
	return time.Duration(used.Utime.Nano() + used.Stime.Nano())
}

// BenchmarkRecording shows what a recording costs the leader of a cluster with 1,000 pods and 5,000 nodes.
// Each operation simulates one second in the cluster. It includes the work that the controller does in
// another goroutine.
func BenchmarkRecording(b *testing.B) {
	for _, scenario := range []struct {
		name           string
		simulateSecond func(*fakeLoop)
	}{{"rest", (*fakeLoop).simulateIdleSecond}, {"zoneFails", (*fakeLoop).simulateZoneFailure}} {
		for _, recorded := range []struct {
			name string
			Config
		}{{"off", Config{}}, {"on", Config{Time: time.Hour, Memory: 64 << 20}}} {
			b.Run(scenario.name+"/recording="+recorded.name, func(b *testing.B) {
				l := newLargeClusterLoop(recorded.Config)
				l.flushEntries()
				inLoop, before := time.Duration(0), processCPUTime(b)
				for b.Loop() {
					began := processCPUTime(b)
					scenario.simulateSecond(l)
					inLoop += processCPUTime(b) - began
					l.flushEntries()
				}
				b.ReportMetric((processCPUTime(b)-before).Seconds()*1000/float64(b.N), "cpu-ms/op")
				b.ReportMetric(inLoop.Seconds()*1000/float64(b.N), "loop-cpu-ms/op")
				runtime.GC()
				var memory runtime.MemStats
				runtime.ReadMemStats(&memory)
				b.ReportMetric(float64(memory.HeapAlloc)/(1<<20), "heap-MiB")
				if x, err := l.Since(time.Time{}); err == nil {
					b.ReportMetric(float64(x.Size())/(1<<20), "recording-MiB")
				}
			})
		}
	}
}

// BenchmarkDownload times `kubectl presence record` in a cluster with 1,000 pods and 5,000 nodes. A zone is down, and
// its observers report that again each minute.
func BenchmarkDownload(b *testing.B) {
	plugin := harness.Build(b, "cmd/kubectl-presence")
	l, recorded := newLargeClusterLoop(Config{Time: time.Hour, Memory: 64 << 20}), 0
	routes := http.NewServeMux()
	(&Handler{Recording: l.Recording, ID: "controller-0", Leading: func() bool { return true }}).Register(routes)
	controller := httptest.NewServer(routes)
	defer controller.Close()
	for _, minutes := range []int{1, 10} {
		for ; recorded < minutes; recorded++ {
			l.simulateZoneFailure()
			for range 59 {
				l.simulateIdleSecond()
			}
			l.flushEntries()
		}
		for _, command := range []string{"record", "record --hash-clients"} {
			b.Run(fmt.Sprintf("%s/minutes=%d", command, minutes), func(b *testing.B) {
				harness.TimeCommand(b, plugin, append(strings.Fields(command), "--controller", controller.URL)...)
			})
		}
	}
}

// BenchmarkSnapshot shows how long a snapshot blocks the controller's loop, and how long it takes to write it
// in another goroutine, in a cluster with 1,000 pods and 5,000 nodes.
func BenchmarkSnapshot(b *testing.B) {
	l := newLargeClusterLoop(Config{})
	l.simulateIdleSecond()
	b.Run("copy", func(b *testing.B) {
		before := processCPUTime(b)
		for b.Loop() {
			l.core.Snapshot()
		}
		b.ReportMetric((processCPUTime(b)-before).Seconds()*1000/float64(b.N), "cpu-ms/op")
	})
	b.Run("write", func(b *testing.B) {
		s, before := l.core.Snapshot(), processCPUTime(b)
		for b.Loop() {
			if err := core.NewRecorder(io.Discard).WriteHeader(l.now, s); err != nil {
				b.Fatal(err)
			}
		}
		b.ReportMetric((processCPUTime(b)-before).Seconds()*1000/float64(b.N), "cpu-ms/op")
	})
	b.Run("segment", func(b *testing.B) {
		var s *recordingSegment
		for b.Loop() {
			var err error
			if s, err = newSegment(l.now, l.core.Snapshot()); err != nil {
				b.Fatal(err)
			}
		}
		b.ReportMetric(float64(len(s.compressedSnapshot))/(1<<20), "MiB")
	})
}
