package report

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"pgregory.net/rapid"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/controllers/explain"
	"github.com/rollcall-dev/rollcall/internal/problem"
	"github.com/rollcall-dev/rollcall/plugin/cluster"
	"github.com/rollcall-dev/rollcall/plugin/plugintest"
)

const (
	hangEvidence = "2 of 3 observers wait more than 1.4s for an answer, although the kernel has the request"
	slowEvidence = "Its clients wait 310 ms for an answer, and those of its peers 4 ms"
)

var (
	deadlock      = v1alpha1.HangCause{Reason: v1alpha1.CauseIdle, Message: "The pod does nothing at all, as in a deadlock."}
	waitsForRedis = v1alpha1.HangCause{Reason: v1alpha1.CauseWaitsForPeer, Message: "The pod waits for redis.shop:6379."}
	waitsForCart  = v1alpha1.HangCause{
		Reason: v1alpha1.CauseWaitsForPeer, Message: "The pod waits for the pod cart-0 of the Service cart.",
		Callee: v1alpha1.Callee{Namespace: "shop", Presence: "cart.derived", Service: "cart", Pod: "cart-0"},
	}
)

// shop builds the statuses of a test. The Service of the pod "cart-0" is "cart", and "bank/pay-0" is in another namespace.
type shop struct{ cluster.Statuses }

func splitPodName(name string) (namespace, service, pod string) {
	namespace, pod, ok := strings.Cut(name, "/")
	if !ok {
		namespace, pod = "shop", name
	}
	service, _, _ = strings.Cut(pod, "-")
	return namespace, service, pod
}

// presenceOf returns the Presence of a pod, and creates it if necessary. The pointer is valid until the next call.
func (s *shop) presenceOf(name string) *v1alpha1.Presence {
	namespace, service, _ := splitPodName(name)
	for i := range s.Presences {
		if p := &s.Presences[i]; p.Namespace == namespace && p.Spec.Servers.Service == service {
			return p
		}
	}
	p := plugintest.ServicePresence(service+".derived", v1alpha1.ModeAutomatic)
	p.Namespace = namespace
	s.Presences = append(s.Presences, *p)
	return &s.Presences[len(s.Presences)-1]
}

func (s *shop) trouble(name string, symptom v1alpha1.Symptom, age time.Duration, message string) *v1alpha1.TroubledPod {
	_, _, pod := splitPodName(name)
	all := &s.presenceOf(name).Status.TroubledPods
	*all = append(*all, v1alpha1.TroubledPod{Name: pod, Symptom: symptom, Since: metav1.NewMicroTime(plugintest.Ago(age)), Message: message})
	return &(*all)[len(*all)-1]
}

func (s *shop) wait(caller string, symptom v1alpha1.Symptom, callee string) {
	namespace, service, pod := splitPodName(callee)
	if home, _, _ := splitPodName(caller); home != namespace {
		pod = ""
	}
	s.trouble(caller, symptom, 8*time.Second, "Its clients wait").WaitsFor = &v1alpha1.Callee{Namespace: namespace, Presence: service + ".derived", Service: service, Pod: pod}
}

func (s *shop) cause(pod string, cause v1alpha1.HangCause) {
	h, p := plugintest.HangAgo(pod, 12*time.Second, 0, ""), s.presenceOf(pod)
	h.Cause = &cause
	p.Status.Hangs = append(p.Status.Hangs, h)
}

func (s *shop) notAlive(pod, state, message string) {
	p := s.presenceOf(pod)
	p.Status.NotAlive = append(p.Status.NotAlive, v1alpha1.MemberStatus{Name: pod, State: state, Since: metav1.NewMicroTime(plugintest.Ago(12 * time.Second)), Message: message})
}

func (s *shop) condition(pod, kind string, status metav1.ConditionStatus, reason, message string) {
	meta.SetStatusCondition(&s.presenceOf(pod).Status.Conditions, plugintest.NewCondition(kind, status, reason, message))
}

// failover adds a Failover that has lasted for 5 s, or is still moving clients.
func (s *shop) failover(pod string, reason v1alpha1.FailoverReason, age time.Duration, state, message string) *v1alpha1.Failover {
	processing := metav1.ConditionFalse
	if state == v1alpha1.ReasonMoving {
		processing = metav1.ConditionTrue
	}
	fo := plugintest.NewFailover(pod+"-x7k4q", reason, plugintest.Ago(age), v1alpha1.FailoverStatus{Moved: 4, Pending: 2, Conditions: plugintest.FailoverConditions(processing, state, message)})
	fo.Namespace, fo.Spec.Presence, fo.Spec.Server = "shop", s.presenceOf(pod).Name, pod
	fo.Status.Conditions[0].LastTransitionTime.Time = plugintest.Ago(age - 5*time.Second)
	s.Failovers = append(s.Failovers, fo)
	return &s.Failovers[len(s.Failovers)-1]
}

func (s *shop) obstacle(pod, reason, cause string) {
	p := problem.New(reason, cause)
	s.condition(pod, v1alpha1.ConditionFrozen, metav1.ConditionFalse, v1alpha1.ReasonNotFrozen, p.Message())
	s.presenceOf(pod).Status.Problems = []v1alpha1.Problem{{Condition: v1alpha1.ConditionFrozen, Reason: reason, Cause: p.Cause, Fix: p.Fix}}
}

func threeTiers(s *shop) {
	s.wait("frontend-1", v1alpha1.SymptomSlow, "checkout-2")
	s.wait("checkout-2", v1alpha1.SymptomHangs, "cart-0")
	s.trouble("cart-0", v1alpha1.SymptomHangs, 12*time.Second, hangEvidence).OutOfService = true
	s.notAlive("cart-0", "Overloaded", hangEvidence)
	s.cause("cart-0", deadlock)
	s.failover("cart-0", v1alpha1.FailoverOverloaded, 10*time.Second, v1alpha1.ReasonMoving, "")
}

func waitingClients(s *shop) {
	t := s.trouble("cart-0", v1alpha1.SymptomHangs, 12*time.Second, hangEvidence)
	t.OutOfService, t.Clients = true, v1alpha1.ClientAccount{
		Moved: 4, Remaining: 11, Waiting: 9, Fate: v1alpha1.ClientsWait, Until: &metav1.Time{Time: plugintest.Now.Add(18 * time.Second)},
		Message: "They get a reset once the pod has hung for 30s (servers.failover.sever.after).",
	}
	s.notAlive("cart-0", "Overloaded", hangEvidence)
	s.failover("cart-0", v1alpha1.FailoverOverloaded, 10*time.Second, v1alpha1.ReasonMoving, "")
}

func onTrial(s *shop) {
	s.trouble("cart-0", v1alpha1.SymptomSlow, 50*time.Second, slowEvidence).OutOfService = true
	s.failover("cart-0", v1alpha1.FailoverSlow, 40*time.Second, v1alpha1.ReasonMoved, "The server is out of service on trial, and all its clients have moved.").
		Status.Impact = plugintest.NewImpact(0, 300*time.Millisecond, 0, 4*time.Millisecond)
}

func answersAgain(s *shop) {
	s.trouble("cart-0", v1alpha1.SymptomHangs, time.Minute, "It answers again").OutOfService = true
	s.notAlive("cart-0", "Overloaded", "It answers again")
	s.presenceOf("cart").Status.Hangs = []v1alpha1.Hang{plugintest.HangAgo("cart-0", time.Minute, 58*time.Second, v1alpha1.ReasonMoved)}
	s.failover("cart-0", v1alpha1.FailoverOverloaded, 58*time.Second, v1alpha1.ReasonMoved, "").Status.Cause = &v1alpha1.HangCause{Reason: v1alpha1.CauseBurnsCPU, Message: "The pod burns CPU."}
}

func sharedRedis(s *shop) {
	s.trouble("cart-0", v1alpha1.SymptomHangs, 12*time.Second, hangEvidence).Dependency = "redis.shop:6379"
	s.trouble("cart-1", v1alpha1.SymptomHangs, 11*time.Second, hangEvidence).Dependency = "redis.shop:6379"
	s.cause("cart-0", waitsForRedis)
	s.condition("cart", v1alpha1.ConditionFrozen, metav1.ConditionTrue, v1alpha1.ReasonSharedPeer, "The pod shop/cart-0 waits for redis.shop:6379, which other pods use too.")
	s.wait("frontend-1", v1alpha1.SymptomSlow, "cart-1")
}

func onlyPod(s *shop) {
	s.trouble("redis-0", v1alpha1.SymptomHangs, 150*time.Second, hangEvidence)
	s.notAlive("redis-0", "Overloaded", hangEvidence)
	s.obstacle("redis", v1alpha1.ReasonOnlyServer, "Rollcall can't handle a hang: no other pod could take the clients of shop/redis-0")
}

func cycle(s *shop) {
	s.wait("cart-0", v1alpha1.SymptomHangs, "checkout-2")
	s.wait("checkout-2", v1alpha1.SymptomSlow, "cart-0")
	s.cause("cart-0", deadlock)
}

func TestWhyNamesTheRootCauseOfANamespace(t *testing.T) {
	var b strings.Builder
	for _, c := range []struct {
		name  string
		build func(*shop)
	}{
		{"no Presence", func(*shop) {}},
		{"all is well", func(s *shop) {
			s.notAlive("cart-3", "Suspect", "It starts")
			s.condition("redis", v1alpha1.ConditionHealthy, metav1.ConditionUnknown, v1alpha1.ReasonCannotAct, "")
		}},
		{"all is well again", func(s *shop) {
			s.failover("cart-0", v1alpha1.FailoverDead, 3*time.Hour, v1alpha1.ReasonMoved, "The server has no connections left.")
			s.failover("cart-1", v1alpha1.FailoverReturned, time.Hour, v1alpha1.ReasonMoved, "")
		}},
		{"three tiers", threeTiers},
		{"a slow pod is on trial", onTrial},
		{"a hung pod answers again", answersAgain},
		{"a slow pod stays", func(s *shop) {
			s.trouble("cart-0", v1alpha1.SymptomSlow, time.Minute, slowEvidence).HeldBack = "To have its clients moved, set servers.failover.onSlowAnswers."
			s.failover("cart-0", v1alpha1.FailoverDead, 3*time.Hour, v1alpha1.ReasonMoved, "")
		}},
		{"clients wait for the deadline", waitingClients},
		{"an unready pod keeps its clients", func(s *shop) {
			s.condition("cart", v1alpha1.ConditionHealthy, metav1.ConditionTrue, v1alpha1.ReasonUnreadyWithClients, "The pod shop/cart-0 isn't ready, and has 9 clients.")
		}},
		{"a paused pod hangs", func(s *shop) {
			s.trouble("cart-0", v1alpha1.SymptomHangs, 12*time.Second, "It is exempt by annotation")
			s.notAlive("cart-0", "Suspect", "It is exempt by annotation")
			s.condition("cart", v1alpha1.ConditionHealthy, metav1.ConditionFalse, v1alpha1.ReasonSuspect, "")
			s.presenceOf("cart").Status.Hangs = []v1alpha1.Hang{plugintest.HangAgo("cart-0", 13*time.Second, 0, v1alpha1.ReasonPaused)}
		}},
		{"the mode is Advise", func(s *shop) {
			s.trouble("cart-0", v1alpha1.SymptomRequestsFail, time.Minute, "40 of 100 requests fail")
			s.presenceOf("cart").Spec.Servers.Failover.Mode = v1alpha1.ModeAdvise
		}},
		{"the only pod hangs", onlyPod},
		{"all pods wait for a dependency", sharedRedis},
		{"that dependency is watched", func(s *shop) { sharedRedis(s); onlyPod(s) }},
		{"the culprit is in another namespace, behind a second callee", func(s *shop) {
			s.wait("checkout-2", v1alpha1.SymptomSlow, "bank/pay-1")
			s.wait("bank/pay-1", v1alpha1.SymptomSlow, "bank/ledger-0")
			s.trouble("bank/ledger-0", v1alpha1.SymptomSlow, time.Minute, slowEvidence)
			s.trouble("bank/unrelated-0", v1alpha1.SymptomDead, time.Minute, "")
		}},
		{"the user may not view that namespace", func(s *shop) {
			s.wait("checkout-2", v1alpha1.SymptomSlow, "bank/pay-1")
			s.Unread = map[client.ObjectKey]error{{Namespace: "bank", Name: "pay.derived"}: apierrors.NewForbidden(schema.GroupResource{}, "", errors.New("no"))}
		}},
		{"the callee isn't listed", func(s *shop) { s.wait("checkout-2", v1alpha1.SymptomSlow, "cart-0") }},
		{"a pod still hangs after its callee has recovered", func(s *shop) {
			s.trouble("checkout-2", v1alpha1.SymptomHangs, time.Minute, hangEvidence)
			s.cause("checkout-2", waitsForCart)
		}},
		{"two pods wait for each other", cycle},
		{"several faults", func(s *shop) {
			s.trouble("ads-0", v1alpha1.SymptomDead, time.Hour, "").OutOfService = true
			s.trouble("mail-0", "Leaks", time.Minute, "")
			s.trouble("search-0", v1alpha1.SymptomHangs, time.Minute, "")
			s.trouble("cart-0", v1alpha1.SymptomSlow, time.Minute, "\x1b[2Jtwo\nlines")
			s.wait("frontend-1", v1alpha1.SymptomSlow, "cart-0")
		}},
		{"etcd is away", func(s *shop) {
			s.trouble("cart-0", v1alpha1.SymptomDead, time.Minute, "3 of 3 observers are refused")
			for _, service := range []string{"cart", "checkout", "frontend"} {
				s.condition(service, v1alpha1.ConditionReady, metav1.ConditionFalse, v1alpha1.ReasonStoreAway, "etcd doesn't answer.")
			}
		}},
		{"no controller has written a status", func(s *shop) { s.presenceOf("cart").Status = v1alpha1.PresenceStatus{} }},
		{"a heartbeat server is overloaded", func(s *shop) {
			s.trouble("server-2", v1alpha1.SymptomHangs, 12*time.Second, hangEvidence).OutOfService = true
			s.notAlive("server-2", "Overloaded", hangEvidence)
			s.failover("server-2", v1alpha1.FailoverOverloaded, 10*time.Second, v1alpha1.ReasonMoving, "").Spec.Presence = "servers"
			s.Presences[0].Name, s.Presences[0].Spec.Servers.Service = "servers", ""
		}},
		{"100 Services", func(s *shop) {
			threeTiers(s)
			for i := range 80 {
				s.wait(fmt.Sprintf("web%02d-0", i), v1alpha1.SymptomSlow, "checkout-2")
				s.wait(fmt.Sprintf("web%02d-1", i), v1alpha1.SymptomSlow, "checkout-2")
			}
			for i := range 17 {
				s.trouble(fmt.Sprintf("job%02d-0", i), v1alpha1.SymptomSlow, time.Minute, "")
			}
		}},
	} {
		var s shop
		c.build(&s)
		fmt.Fprintf(&b, "=== %s\n%s\n", c.name, diagnose(&s.Statuses, Scope{Namespace: "shop"}, nil, plugintest.Now).FormatText())
	}
	plugintest.CheckGolden(t, "why-namespace", b.String())
}

func TestEachTroubledPodBelongsToOneFault(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		var s shop
		name := func(i int) string { return fmt.Sprintf("ns%d/app%d-%d", i%2, i%3, i) }
		count := rapid.IntRange(1, 10).Draw(t, "pods")
		for i := range count {
			if callee := rapid.IntRange(-1, count).Draw(t, "callee"); callee < 0 {
				s.trouble(name(i), v1alpha1.SymptomSlow, time.Minute, "")
			} else {
				s.wait(name(i), v1alpha1.SymptomSlow, name(callee))
			}
		}
		r, listed := diagnose(&s.Statuses, Scope{}, nil, plugintest.Now), 0
		for _, f := range r.Faults {
			listed += len(f.Callers)
			if f.Culprit.Symptom != "" {
				listed++
			}
		}
		if listed != count {
			t.Fatalf("the report has %d of %d pods:\n%s", listed, count, r.FormatText())
		}
	})
}

func TestWhyOfAPodSaysWhoseFaultItIs(t *testing.T) {
	var b strings.Builder
	for _, c := range []struct {
		name, pod string
		build     func(*shop)
		isAtFault bool
	}{
		{"it waits for the culprit, and looks like a deadlock", "checkout-2", func(s *shop) {
			threeTiers(s)
			s.notAlive("checkout-2", "Suspect", "It waits for shop/cart-0")
			s.cause("checkout-2", deadlock)
			s.failover("checkout-2", v1alpha1.FailoverOverloaded, time.Hour, v1alpha1.ReasonMoved, "").Status.Cause = &deadlock
			s.condition("checkout", v1alpha1.ConditionHealthy, metav1.ConditionFalse, v1alpha1.ReasonStuckConnections, problem.New(v1alpha1.ReasonStuckConnections, "It hangs").Message())
			s.obstacle("checkout", v1alpha1.ReasonOnlyServer, "It is alone")
			s.presenceOf("checkout").Status.Reason = v1alpha1.ReasonOnlyServer
		}, false},
		{"it waits for a pod that waits", "frontend-1", threeTiers, false},
		{"it waits for a dependency", "cart-0", sharedRedis, false},
		{"it waits in a cycle", "cart-0", cycle, false},
		{"it has waited for a slow callee", "checkout-2", func(s *shop) {
			s.failover("checkout-2", v1alpha1.FailoverSlow, time.Hour, v1alpha1.ReasonMoved, "").Status.Cause = &waitsForCart
		}, false},
		{"it answers again", "cart-0", answersAgain, false},
		{"its clients wait for the deadline", "cart-0", waitingClients, true},
		{"it is on trial", "cart-0", onTrial, true},
		{"it is the only pod, and hangs", "redis-0", onlyPod, true},
	} {
		var s shop
		c.build(&s)
		p := s.presenceOf(c.pod)
		objects := &cluster.PodObjects{Namespace: "shop", Name: c.pod, Pod: &corev1.Pod{}, Presences: []v1alpha1.Presence{*p}}
		for _, fo := range s.Failovers {
			if fo.Spec.Server == c.pod {
				objects.Failovers = append(objects.Failovers, fo)
			}
		}
		r := Pod{PodName: objects.String()}
		r.fillTrouble(&s.Statuses, r.fillFromKubeObjects(objects), c.pod)
		r.IsFreezeStateKnown = true
		text := r.FormatText(plugintest.Now)
		if !c.isAtFault && (strings.Contains(text, "restart") || strings.Contains(text, "deadlock")) {
			t.Errorf("%s, but the report blames it:\n%s", c.name, text)
		}
		fmt.Fprintf(&b, "=== %s\n%s\n", c.name, text)
	}
	plugintest.CheckGolden(t, "why-troubled", b.String())
}

func TestWhyOfAPodNamesItsCalleeBeforeTheStatusDoes(t *testing.T) {
	var s shop
	s.failover("checkout-2", v1alpha1.FailoverOverloaded, time.Hour, v1alpha1.ReasonMoved, "").Status.Cause = &deadlock
	r := Pod{PodName: "shop/checkout-2", Pod: &podState{}, Failovers: s.Failovers, ControllerJudgement: &explain.Judgement{
		Pod: "shop/checkout-2", State: "Suspect", WaitsFor: "the pod cart-0 of the Service cart", At: plugintest.Now, Leading: true,
	}}
	text := r.FormatText(plugintest.Now)
	if !strings.HasPrefix(text, "Server shop/checkout-2 waits for the pod cart-0 of the Service cart.\n") || strings.Contains(text, "deadlock") {
		t.Errorf("want the callee in the first line, and no blame:\n%s", text)
	}
}
