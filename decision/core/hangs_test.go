package core_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/core"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// wantHangs checks status.hangs. Each entry is the pod, its duration in whole seconds or "open", and the outcome.
func (w *restartCluster) wantHangs(want ...string) {
	w.t.Helper()
	var got []string
	for _, h := range w.presence.Status.Hangs {
		length := "open"
		if h.EndedAt != nil {
			length = h.EndedAt.Sub(h.StartedAt.Time).Round(time.Second).String()
		}
		got = append(got, h.Server+" "+length+" "+h.Outcome)
	}
	if !slices.Equal(got, want) {
		w.t.Fatalf("got the hangs %q, want %q", got, want)
	}
}

func (w *restartCluster) changePod(i int, change func(*corev1.Pod)) {
	w.running[i] = w.running[i].DeepCopy()
	change(w.running[i])
	w.apply(core.ObjectUpdate{Pod: w.running[i]})
}

func (w *restartCluster) killFirstProcess() {
	w.report(w.running[0], wire.ProbeRefused)
	w.reportKernel(w.running[0], wire.Observation{Result: wire.ProbePortClosed, Connections: new(0)})
}

// presenceUpdates returns how often the Presence has changed.
func (w *restartCluster) presenceUpdates() (n int) {
	for _, in := range w.Inputs {
		if u, _ := in.(core.ObjectUpdate); u.Presence != nil {
			n++
		}
	}
	return n
}

func unreadRequests(n int) wire.Observation {
	return wire.Observation{Result: wire.ProbeInputUnread, Connections: new(50), WaitingConnections: n}
}

func TestAHangIsListedAtOnceAndOutlastsItsLeader(t *testing.T) {
	w := newSeveringCluster(t, 3, v1alpha1.ModeAdvise)
	w.runFor(time.Minute)
	pod, began, before := w.running[0], w.now, w.presenceUpdates()
	w.reportFindings(hasNoPeers, 0)
	w.report(pod, wire.ProbeHung)
	w.runFor(250 * time.Millisecond)
	w.wantHangs("app-0 open Advised")
	for waiting := 1; waiting <= 40; waiting++ {
		w.reportKernel(pod, unreadRequests(min(waiting, 50-waiting)))
		w.runFor(time.Second)
	}
	if writes := w.presenceUpdates() - before; writes > 3 {
		t.Errorf("40 s of a hang took %d writes", writes)
	}

	w.StartController()
	w.runFor(19750 * time.Millisecond)
	w.wantHangs("app-0 open Advised")
	w.report(pod, wire.ProbeOK)
	w.reportKernel(pod, wire.Observation{})
	w.runFor(6 * time.Second)
	w.wantHangs("app-0 1m0s Advised")
	if h := w.presence.Status.Hangs[0]; !h.StartedAt.Time.Equal(began) || *h.WaitingClients != 25 {
		t.Errorf("got the start %v and %d clients, want %v and 25", h.StartedAt, *h.WaitingClients, began)
	}

	w.StartController()
	w.runFor(time.Minute)
	before = w.presenceUpdates()
	w.runFor(2 * time.Minute)
	if w.wantHangs("app-0 1m0s Advised"); w.presenceUpdates() != before {
		t.Error("the status is written although nothing changes")
	}
}

func TestTheOutcomeOfAHangSaysWhatRollcallDoes(t *testing.T) {
	advise, automatic, off := v1alpha1.ModeAdvise, v1alpha1.ModeAutomatic, v1alpha1.ModeOff
	hang := func(pods ...int) func(*restartCluster) {
		return func(w *restartCluster) {
			for _, i := range pods {
				w.report(w.running[i], wire.ProbeHung)
			}
		}
	}
	stuck := func(s wire.StuckConnections) func(*restartCluster) {
		return func(w *restartCluster) { w.reportKernel(w.running[0], wire.Observation{Stuck: s}) }
	}
	for _, c := range []struct {
		name  string
		pods  int
		mode  v1alpha1.FailoverMode
		fault func(*restartCluster)
		want  string // the hangs, separated by commas
	}{
		{"Automatic takes the pod out", 3, automatic, hang(0), "app-0 open TakenOut"},
		{"the severer moves its clients", 3, automatic, func(w *restartCluster) {
			hang(0)(w)
			w.runFor(10 * time.Second)
			w.reportSevered(10, 0)
		}, "app-0 open Moved"},
		{"Off only takes notes", 3, off, hang(0), "app-0 open ModeOff"},
		{"the only pod needs a second one", 1, advise, hang(0), "app-0 open OnlyServer"},
		{"the brake holds", 3, automatic, hang(0, 1), "app-0 open TooManyLost,app-1 open TooManyLost"},
		{"a later brake doesn't undo the advice", 3, advise, func(w *restartCluster) {
			hang(1)(w)
			w.runFor(time.Second)
			hang(0)(w)
		}, "app-1 open Advised,app-0 open TooManyLost"},
		{"the pod has no Service", 3, advise, func(w *restartCluster) {
			w.apply(core.ObjectUpdate{Service: &corev1.Service{ObjectMeta: shopObject("app")}, Deleted: true})
			hang(0)(w)
		}, "app-0 open NoService"},
		{"the pod is paused", 3, automatic, func(w *restartCluster) {
			w.changePod(0, func(p *corev1.Pod) { p.Annotations = map[string]string{v1alpha1.PausedAnnotation: "true"} })
			hang(0)(w)
		}, "app-0 open Paused"},
		{"one process hangs", 1, advise, stuck(hungWorker), "app-0 open Advised"},
		{"the process has read its requests", 3, advise, stuck(wire.StuckConnections{Count: 1, Process: "p"}), "app-0 open MayStillAnswer"},
		{"the severer closes the connections of a process", 3, automatic, func(w *restartCluster) {
			stuck(hungWorker)(w)
			w.runFor(9 * time.Second)
			w.reportSevered(4, 0)
			w.reportKernel(w.running[0], wire.Observation{})
		}, "app-0 9s Moved"},
		{"the process stalls briefly", 3, automatic, func(w *restartCluster) {
			stuck(hungWorker)(w)
			w.runFor(2 * time.Second)
			w.reportKernel(w.running[0], wire.Observation{})
		}, "app-0 2s Recovered"},
		{"a process without clients is no hang", 3, advise, stuck(wire.StuckConnections{Process: "p"}), ""},
		{"a dead pod is no hang", 3, advise, (*restartCluster).killFirstProcess, ""},
		{"a suspect pod is no hang", 3, advise, func(w *restartCluster) {
			w.reportFrom(w.running[0], wire.Observation{Result: wire.ProbeHung}, "node-1")
		}, ""},
		{"a terminating pod is no hang", 3, advise, func(w *restartCluster) {
			w.changePod(0, func(p *corev1.Pod) { p.DeletionTimestamp = new(metav1.NewTime(w.now)) })
			hang(0)(w)
		}, ""},
		{"a starting pod is no hang", 3, advise, func(w *restartCluster) {
			w.running = append(w.running, w.createPod())
			w.changePod(3, func(p *corev1.Pod) { p.Status.Conditions = nil })
			hang(3)(w)
		}, ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			w := newSeveringCluster(t, c.pods, c.mode)
			c.fault(w)
			w.runFor(40 * time.Second)
			w.wantHangs(strings.FieldsFunc(c.want, func(r rune) bool { return r == ',' })...)
			for _, h := range w.presence.Status.Hangs {
				isSamePod := func(p v1alpha1.TroubledPod) bool { return p.Name == h.Server && p.Symptom == v1alpha1.SymptomHangs }
				if h.EndedAt == nil && !slices.ContainsFunc(w.presence.Status.TroubledPods, isSamePod) {
					t.Errorf("%s hangs, but the troubled pods are %+v", h.Server, w.presence.Status.TroubledPods)
				}
			}
		})
	}
}

func TestAHangEndsWithItsProcess(t *testing.T) {
	restart := func(w *restartCluster) {
		w.changePod(0, func(p *corev1.Pod) { p.Status.ContainerStatuses = []corev1.ContainerStatus{{RestartCount: 1}} })
	}
	answerFor := func(d time.Duration) func(*restartCluster) {
		return func(w *restartCluster) {
			w.report(w.running[0], wire.ProbeOK)
			w.runFor(d)
			w.report(w.running[0], wire.ProbeHung)
		}
	}
	ended, open := "app-0 10s Advised", "app-0 open Advised"
	for _, c := range []struct {
		name string
		then func(*restartCluster)
		want []string
	}{
		{"the pod is deleted", func(w *restartCluster) { w.apply(core.ObjectUpdate{Pod: w.running[0], Deleted: true}) }, []string{ended}},
		{"the process is killed", (*restartCluster).killFirstProcess, []string{ended}},
		{"the restarted process hangs, too", func(w *restartCluster) { restart(w); answerFor(time.Second)(w) }, []string{ended, open}},
		{"only a sidecar restarts", restart, []string{open}},
		{"the pod answers for a moment", answerFor(2 * time.Second), []string{open}},
		{"the pod recovers and hangs again", answerFor(10 * time.Second), []string{ended, open}},
		{"the pod recovers while no controller runs", func(w *restartCluster) {
			w.report(w.running[0], wire.ProbeOK)
			w.StartController()
		}, []string{"app-0 13s Advised"}}, // the reports of agents count after 3 s
		{"a pod of the same name replaces it while no controller runs", func(w *restartCluster) {
			w.changePod(0, func(p *corev1.Pod) { p.UID, p.CreationTimestamp = "second", metav1.NewTime(w.now) })
			w.StartController()
		}, []string{"app-0 12s Advised", open}},
		{"the Presence is rejected", func(w *restartCluster) {
			w.presence = w.presence.DeepCopy()
			w.presence.Generation++
			w.presence.Spec.Servers.Selector.MatchLabels = map[string]string{"not a key": ""}
			w.apply(core.ObjectUpdate{Presence: w.presence})
		}, []string{ended}},
	} {
		t.Run(c.name, func(t *testing.T) {
			w := newSeveringCluster(t, 3, v1alpha1.ModeAdvise)
			w.report(w.running[0], wire.ProbeHung)
			w.runFor(10 * time.Second)
			c.then(w)
			w.runFor(time.Minute)
			w.wantHangs(c.want...)
		})
	}
}

func TestAnOldSuspicionIsNotPartOfAHang(t *testing.T) {
	w := newSeveringCluster(t, 3, v1alpha1.ModeAdvise)
	w.reportFrom(w.running[0], wire.Observation{Result: wire.ProbeUnreachable}, "node-1")
	w.runFor(time.Minute)
	w.report(w.running[0], wire.ProbeHung)
	w.runFor(time.Second)
	if all := w.presence.Status.Hangs; len(all) != 1 || w.now.Sub(all[0].StartedAt.Time) > 5*time.Second {
		t.Errorf("got %+v at %v", all, w.now)
	}
}

func TestARestartedPodWithoutSevererHasAHangWithoutCount(t *testing.T) {
	w := newRestartCluster(t, restartSetup{pods: 1})
	w.report(w.running[0], wire.ProbeHung)
	w.runFor(time.Minute)
	if all := w.presence.Status.Hangs; len(all) != 1 || all[0].Outcome != "Restarted" || all[0].EndedAt == nil || all[0].WaitingClients != nil {
		t.Errorf("got %+v", all)
	}
}

func TestOnlyEndedHangsDropOutOfTheList(t *testing.T) {
	w := newSeveringCluster(t, 3, v1alpha1.ModeAdvise)
	w.reportKernel(w.running[0], wire.Observation{Stuck: hungWorker})
	want := []string{"app-0 open Advised"}
	for i := 1; i <= 20; i++ {
		w.runFor(10 * time.Second)
		w.report(w.running[1], wire.ProbeHung)
		w.runFor(time.Duration(i) * time.Second)
		w.report(w.running[1], wire.ProbeOK)
		if i > 21-v1alpha1.MaxHangs {
			want = append(want, fmt.Sprintf("app-1 %ds Advised", i))
		}
	}
	w.runFor(10 * time.Second)
	w.wantHangs(want...)
}

func TestMoreHangsThanFitCauseNoFurtherWrites(t *testing.T) {
	w := newSeveringCluster(t, v1alpha1.MaxHangs+4, v1alpha1.ModeAdvise)
	for _, p := range w.running {
		w.report(p, wire.ProbeHung)
	}
	w.runFor(time.Minute)
	before := w.presenceUpdates()
	w.runFor(time.Minute)
	if n := len(w.presence.Status.Hangs); n != v1alpha1.MaxHangs || w.presenceUpdates() != before {
		t.Errorf("got %d hangs and %d writes", n, w.presenceUpdates()-before)
	}
}

func TestAHangHasItsCause(t *testing.T) {
	for _, c := range []struct {
		name             string
		findings         wire.HangFindings
		outcome, message string
	}{
		{"the pod burns CPU", burnsCPU, v1alpha1.ReasonAdvised, burnsCPU.Message},
		{"the pod waits for a shared peer", waitsForPostgres, v1alpha1.ReasonSharedPeer, "The pod waits for postgres.shop:5432."},
	} {
		t.Run(c.name, func(t *testing.T) {
			w := newExplainingCluster(t, v1alpha1.ModeAdvise)
			w.report(w.running[0], wire.ProbeHung)
			w.runFor(250 * time.Millisecond)
			w.wantHangs("app-0 open Pending")
			w.runFor(3 * time.Second)
			w.reportFindings(usesPostgres, 1, 2)
			w.reportFindings(c.findings, 0)
			w.runFor(time.Second)
			w.wantHangs("app-0 open " + c.outcome)
			if cause := w.presence.Status.Hangs[0].Cause; cause == nil || cause.Message != c.message {
				t.Errorf("got %+v, want %q", cause, c.message)
			}
		})
	}
}
