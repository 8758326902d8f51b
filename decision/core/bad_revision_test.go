package core_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/core"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// revision describes the workload of a pod. Its pods were created some time ago.
type revision struct {
	kind, owner, hashLabel, hash string
	age                          time.Duration
}

func replicaSet(deployment, hash string, age time.Duration) revision {
	return revision{"ReplicaSet", deployment + "-" + hash, "pod-template-hash", hash, age}
}

var (
	stable = replicaSet("web", "a", time.Hour)
	canary = replicaSet("web", "b", 10*time.Minute)

	someErrors = wire.RequestCounts{Ended: 100, Errors: 40, OthersEnded: 90, OthersFailed: 36, Times: quickAnswers.Times}
)

// newRelease returns a webCluster with one pod for each revision.
func newRelease(t *testing.T, revisions ...revision) *webCluster {
	w := newWebCluster(t, v1alpha1.DivertEndpointSlice)
	for i, r := range revisions {
		name := fmt.Sprint("web-", i)
		if w.pods[name] == nil {
			w.report(w.createPod("shop", "web", i, fleetNode(i+2)).Name, quickAnswers)
		}
		w.changePod(name, func(p *corev1.Pod) {
			p.CreationTimestamp, p.OwnerReferences = metav1.NewTime(w.now.Add(-r.age)), nil
			if r.hash != "" {
				p.Labels[r.hashLabel] = r.hash
			}
			if r.owner != "" {
				p.OwnerReferences = []metav1.OwnerReference{{Kind: r.kind, Name: r.owner, UID: types.UID(r.owner), Controller: new(true)}}
			}
		})
	}
	for i := len(revisions); i < 4; i++ {
		name := fmt.Sprint("web-", i)
		w.apply(core.ObjectUpdate{Pod: w.pods[name], Deleted: true})
		delete(w.pods, name)
		delete(w.reports, name)
	}
	w.syncSlice("shop", "web", nil)
	w.runFor(10 * time.Second)
	return w
}

func (w *webCluster) wantBadRevision(words string) {
	w.t.Helper()
	s := w.presences["web"].Status
	c := meta.FindStatusCondition(s.Conditions, v1alpha1.ConditionHealthy)
	if s.Reason != v1alpha1.ReasonBadRevision || c.Reason != s.Reason || c.Status != metav1.ConditionFalse || !strings.Contains(c.Message, words) {
		w.t.Fatalf("the Presence has the reason %q and the condition %+v, want BadRevision and %q", s.Reason, c, words)
	}
	if len(s.Problems) == 0 || s.Problems[0].Fix == "" || len(s.TroubledPods) == 0 {
		w.t.Fatalf("the Presence has the problems %+v and the troubled pods %+v", s.Problems, s.TroubledPods)
	}
}

// symptoms let a pod serve its clients badly, although it answers.
var symptoms = map[string]func(w *webCluster, pod string){
	"all requests fail":  func(w *webCluster, pod string) { w.report(pod, serverErrors) },
	"some requests fail": func(w *webCluster, pod string) { w.report(pod, someErrors) },
	"answers are slow":   func(w *webCluster, pod string) { w.report(pod, slowAnswers) },
	"the probe gets errors": func(w *webCluster, pod string) {
		w.reportPod(w.pods[pod], 3, wire.Observation{Result: wire.ProbeSlow, Detail: wire.ErrorAnswerPrefix + "500", AnswerTimeMicros: 900})
	},
}

func TestABadRevisionIsOnlyReported(t *testing.T) {
	for name, c := range map[string]struct {
		old, bad revision
		words    string
	}{
		"a Deployment": {stable, canary, "ReplicaSet web-b"},
		"a StatefulSet": {
			revision{"StatefulSet", "web", "controller-revision-hash", "web-1", time.Hour},
			revision{"StatefulSet", "web", "controller-revision-hash", "web-2", time.Minute}, "StatefulSet web (web-2)",
		},
		"an Argo Rollout": {
			revision{"ReplicaSet", "web-a", "rollouts-pod-template-hash", "a", time.Hour},
			revision{"ReplicaSet", "web-b", "rollouts-pod-template-hash", "b", time.Minute}, "ReplicaSet web-b",
		},
		"a canary Deployment":            {stable, replicaSet("web-canary", "a", time.Minute), "ReplicaSet web-canary-a"},
		"a canary from the same install": {stable, replicaSet("web-canary", "b", stable.age+time.Second), "ReplicaSet web-canary-b"},
		"a pod without an owner":         {stable, revision{age: time.Minute}, "without an owner"},
	} {
		for symptom, inject := range symptoms {
			t.Run(name+", "+symptom, func(t *testing.T) {
				w := newRelease(t, c.old, c.old, c.old, c.bad)
				inject(w, "web-3")
				w.runFor(15 * time.Second)
				for range 60 {
					w.wantFailovers()
					w.wantBadRevision(c.words)
					w.runFor(time.Second)
				}
				w.report("web-3", quickAnswers)
				w.reportPod(w.pods["web-3"], 3, goodAnswer)
				w.runFor(10 * time.Second)
				if w.wantFailovers(); w.presences["web"].Status.Reason == v1alpha1.ReasonBadRevision {
					t.Error("the revision works, and is still reported")
				}
			})
		}
	}
}

func TestNoPodOfABadRevisionLeaves(t *testing.T) {
	for symptom, inject := range symptoms {
		t.Run(symptom+", on both pods", func(t *testing.T) {
			w := newRelease(t, stable, stable, stable, stable, stable, canary, canary)
			inject(w, "web-5")
			inject(w, "web-6")
			w.runFor(time.Minute)
			w.wantFailovers()
			w.wantBadRevision("web-b")
		})
	}
	t.Run("the second pod has no clients yet", func(t *testing.T) {
		w := newRelease(t, stable, stable, canary, canary)
		w.report("web-2", serverErrors)
		w.report("web-3", wire.RequestCounts{})
		w.runFor(time.Minute)
		w.wantFailovers()
		w.wantBadRevision("web-b")
	})
	t.Run("the only old pod answers a probe late", func(t *testing.T) {
		w := newRelease(t, stable, canary, canary, canary)
		w.reportPod(w.pods["web-0"], 1, wire.Observation{Result: wire.ProbeSlow})
		w.report("web-1", serverErrors)
		w.report("web-2", wire.RequestCounts{})
		w.report("web-3", wire.RequestCounts{})
		w.runFor(time.Minute)
		w.wantFailovers()
	})
	t.Run("most pods are new", func(t *testing.T) {
		w := newRelease(t, stable, canary, canary, canary)
		for _, pod := range []string{"web-1", "web-2", "web-3"} {
			w.report(pod, serverErrors)
		}
		w.runFor(15 * time.Second)
		for range 30 {
			w.runFor(time.Second)
			w.wantFailovers()
			w.wantBadRevision("web-b")
		}
	})
}

func TestABadPodLeavesIfItsRevisionIsNotToBlame(t *testing.T) {
	zone := func(name string, age time.Duration) revision { return replicaSet("web-"+name, "a", age) }
	const day = 24 * time.Hour
	for name, revisions := range map[string][]revision{
		"another pod of the new revision works":     {canary, canary, stable, stable},
		"it is the last pod of the old revision":    {stable, canary, canary, canary},
		"it is one of the old pods":                 {stable, stable, stable, canary},
		"its workload has an even newer revision":   {canary, stable, stable, replicaSet("web", "c", time.Minute)},
		"it is the newest pod of the only revision": {replicaSet("web", "a", time.Minute), stable, stable, stable},
		"each zone has a Deployment":                {zone("a", time.Hour-time.Second), zone("b", time.Hour), zone("c", time.Hour), zone("d", time.Hour)},
		"its revision has run for days":             {zone("a", 2*day), zone("b", 9*day), zone("b", 9*day), zone("b", 9*day)},
	} {
		for symptom, inject := range symptoms {
			t.Run(name+", "+symptom, func(t *testing.T) {
				w := newRelease(t, revisions...)
				inject(w, "web-0")
				w.runFor(15 * time.Second)
				w.wantOut("after 15 s", "web-0")
			})
		}
	}
}

func TestAnOldPodLeavesBesideABadRevision(t *testing.T) {
	for symptom, inject := range symptoms {
		t.Run(symptom, func(t *testing.T) {
			w := newRelease(t, stable, stable, stable, canary)
			inject(w, "web-3")
			w.runFor(15 * time.Second)
			w.report("web-0", someErrors)
			w.runFor(30 * time.Second)
			w.wantOut("after 30 s", "web-0")
		})
	}
}

func TestAPodOfABadRevisionLeavesIfItHangs(t *testing.T) {
	w := newRelease(t, stable, stable, stable, canary)
	w.report("web-3", serverErrors)
	w.runFor(15 * time.Second)
	w.hang("web-3")
	w.runFor(5 * time.Second)
	w.wantOut("after the hang", "web-3")
}

func TestARevisionIsNotBlamedIfTheOldPodsFailToo(t *testing.T) {
	w := newRelease(t, stable, stable, stable, canary)
	for pod := range w.reports {
		w.report(pod, serverErrors)
	}
	w.runFor(30 * time.Second)
	if w.wantFailovers(); w.presences["web"].Status.Reason != v1alpha1.ReasonRequestsFail {
		t.Errorf("the Presence has the reason %q", w.presences["web"].Status.Reason)
	}
}

// New connections would get errors instead of a late answer.
func TestAGoodPodDoesNotLeaveInFavourOfABadRevision(t *testing.T) {
	for name, c := range map[string]struct {
		revisions []revision
		want      []string
	}{
		"it is the last good pod":    {[]revision{stable, canary}, nil},
		"most of its peers are good": {[]revision{stable, stable, stable, canary}, []string{"web-0"}},
	} {
		for symptom, inject := range symptoms {
			t.Run(name+", "+symptom, func(t *testing.T) {
				w := newRelease(t, c.revisions...)
				for i, r := range c.revisions {
					if r == canary {
						inject(w, fmt.Sprint("web-", i))
					}
				}
				w.runFor(15 * time.Second)
				w.wantBadRevision("web-b")
				w.hang("web-0")
				w.runFor(8 * time.Second)
				if symptom == "answers are slow" { // slow answers are better than none
					w.wantOut("in its stall", "web-0")
				} else {
					w.wantOut("in its stall", c.want...)
				}
			})
		}
	}
}

func TestThePodsOfABadRevisionDoNotCountTowardMinHealthy(t *testing.T) {
	w := newRelease(t, stable, stable, canary, canary, canary)
	for _, pod := range []string{"web-2", "web-3", "web-4"} {
		w.report(pod, serverErrors)
	}
	w.runFor(15 * time.Second)
	w.hang("web-0")
	w.runFor(8 * time.Second)
	w.wantFailovers()
}

func TestTheLastGoodPodStaysEvenWithoutMinHealthy(t *testing.T) {
	w := newRelease(t, stable, canary)
	w.changePresence("web", func(p *v1alpha1.Presence) {
		p.Generation++
		p.Spec.Servers.Failover.MinHealthy = intstr.FromString("0%")
	})
	w.report("web-1", serverErrors)
	w.runFor(15 * time.Second)
	w.report("web-0", wire.RequestCounts{Ended: 50, Abandoned: 50, OthersEnded: 40, OthersFailed: 40})
	w.runFor(time.Second)
	w.hang("web-0")
	w.runFor(time.Minute)
	w.wantFailovers()
}

func TestARevisionIsNoLongerBlamedOnceTheOldPodsFailToo(t *testing.T) {
	w := newRelease(t, stable, stable, stable, canary)
	w.report("web-3", serverErrors)
	w.runFor(15 * time.Second)
	w.wantBadRevision("web-b")
	for pod := range w.reports {
		w.report(pod, serverErrors)
	}
	w.runFor(30 * time.Second)
	if w.wantFailovers(); w.presences["web"].Status.Reason != v1alpha1.ReasonRequestsFail {
		t.Errorf("the Presence has the reason %q", w.presences["web"].Status.Reason)
	}
}
