package controllers

import (
	"fmt"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"

	ac "github.com/rollcall-dev/rollcall/api/applyconfiguration/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/failover"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// reportFromSeverer makes the severer of a node report what the kernel knows about a pod's connections.
func (env *testEnv) reportFromSeverer(node string, seq int64, s *fakeServer, result wire.ProbeResult, connections int) {
	env.t.Helper()
	name := wire.KernelObserverName(node)
	if seq == 1 {
		env.writeSessions(env.namespace+"/elsewhere", "elsewhere.1", "nodes", name+":0", name+":1")
	}
	err := env.store.PutAgentReport(env.t.Context(), wire.AgentReport{Node: name, BootTime: env.agentBootTime, Seq: seq, Observations: map[string]wire.Observation{
		s.name(): {Result: result, Incarnation: string(s.pod.UID), Connections: &connections, Detail: "9 bytes are unread"},
	}})
	if err != nil {
		env.t.Fatal(err)
	}
}

// createServicePod creates a Ready pod of an ordinary service. Unlike a heartbeat server, it has no record in
// etcd.
func (env *testEnv) createServicePod(name, node string) *fakeServer {
	env.t.Helper()
	pod := &corev1.Pod{
		Namespace: env.namespace, Name: name, Labels: map[string]string{"app": "web", v1alpha1.AcceptingLabel: "true"},
		Spec: corev1.PodSpec{NodeName: node, TerminationGracePeriodSeconds: new(int64(7200)), Containers: []corev1.Container{
			{Name: "web", Image: "none", Ports: []corev1.ContainerPort{{Name: "web", ContainerPort: 8080}}},
		}},
	}
	env.create(pod)
	pod.Status = corev1.PodStatus{Phase: corev1.PodRunning, Conditions: []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue}}}
	if err := env.api.Status().Update(env.t.Context(), pod); err != nil {
		env.t.Fatal(err)
	}
	return &fakeServer{env: env, pod: pod, record: record.Server{Address: name + ".example:8080"}}
}

// createWebPresence creates the Presence for the pods of createServicePod.
func (env *testEnv) createWebPresence(change ...func(*v1alpha1.FailoverPolicy)) {
	env.t.Helper()
	p := &v1alpha1.Presence{
		Namespace: env.namespace, Name: "web",
		Spec: v1alpha1.PresenceSpec{Servers: &v1alpha1.ServersSpec{
			Selector: metav1.LabelSelector{MatchLabels: map[string]string{"app": "web"}}, Port: namedPort("web"),
			Probe:    v1alpha1.ProbeSpec{HTTP: &v1alpha1.HTTPProbe{Path: "/healthz"}},
			Overload: v1alpha1.OverloadSpec{Recovery: metav1.Duration{Duration: time.Second}},
			Failover: v1alpha1.FailoverPolicy{Mode: v1alpha1.ModeAutomatic, Sever: v1alpha1.SeverPolicy{Mode: v1alpha1.SeverPaced}},
		}},
	}
	for _, f := range change {
		f(&p.Spec.Servers.Failover)
	}
	env.create(p)
}

// createServiceWithAcceptingLabel creates a Service that selects the label rollcall.dev/accepting.
func (env *testEnv) createServiceWithAcceptingLabel() *corev1.Service {
	env.t.Helper()
	s := &corev1.Service{
		Namespace: env.namespace, Name: "web",
		Spec: corev1.ServiceSpec{
			Selector: map[string]string{"app": "web", v1alpha1.AcceptingLabel: "true"},
			Ports:    []corev1.ServicePort{{Port: 80, TargetPort: namedPort("web")}},
		},
	}
	env.create(s)
	return s
}

// A pod that is being deleted keeps its clients until its grace period ends.
func TestTheClientsOfADeletedPodAreMovedIfItHangs(t *testing.T) {
	env := newTestEnv(t, 0)
	var pods []*fakeServer
	for i := range 4 {
		node := fmt.Sprintf("far-%d", i)
		pods = append(pods, env.createServicePod(fmt.Sprintf("web-%d", i), node))
		env.reportFromZones(pods[i], wire.ProbeOK, agentZones...)
		env.reportFromSeverer(node, 1, pods[i], wire.ProbeOK, 100)
	}
	env.createServiceWithAcceptingLabel()
	env.createWebPresence()
	c, _ := env.startController("one")
	env.waitUntilReady(c)
	env.eventually("all pods are Alive", func() bool {
		return areAllMembersAlive(env.getPresence("web"))
	})
	if err := env.api.Delete(t.Context(), pods[1].pod, client.GracePeriodSeconds(3600)); err != nil {
		t.Fatal(err)
	}
	env.reportFromZones(pods[1], wire.ProbeHung, "a", "b")
	env.eventually("a Failover asks the severer to close its connections", func() bool {
		all := env.listFailovers()
		return len(all) == 1 && all[0].Spec.Server == "web-1" && all[0].Status.Sever != nil && env.acceptingLabel("web-1") == "false"
	})
}

func TestTheClientsOfAServiceAreMoved(t *testing.T) {
	env := newTestEnv(t, 0)
	var pods []*fakeServer
	for i := range 3 {
		pods = append(pods, env.createServicePod(fmt.Sprintf("web-%d", i), fmt.Sprintf("far-%d", i)))
		env.reportFromZones(pods[i], wire.ProbeOK, agentZones...)
	}
	seq := make([]int64, len(pods))
	reportConnections := func(i int, result wire.ProbeResult, connections int) {
		seq[i]++
		env.reportFromSeverer(fmt.Sprintf("far-%d", i), seq[i], pods[i], result, connections)
	}
	for i := range pods {
		reportConnections(i, wire.ProbeOK, 100)
	}
	service := env.createServiceWithAcceptingLabel()
	env.createWebPresence()
	c, _ := env.startController("one")
	env.waitUntilReady(c)
	env.eventually("all pods are Alive, and the Presence can take pods out of service", func() bool {
		p := env.getPresence("web")
		return hasCondition(p, v1alpha1.ConditionHealthy, "True", v1alpha1.ReasonAllAlive) && p.Status.Counts.Connections != nil && *p.Status.Counts.Connections == 300 &&
			hasCondition(p, v1alpha1.ConditionDiverted, "True", v1alpha1.ReasonDiverted)
	})

	reportConnections(1, wire.ProbeInputUnread, 100)
	env.reportFromZones(pods[1], wire.ProbeHung, "a", "b")
	only := func() *v1alpha1.Failover {
		if all := env.listFailovers(); len(all) == 1 {
			return &all[0]
		}
		return nil
	}
	env.eventually("a Failover asks the severer to close connections", func() bool {
		fo := only()
		return fo != nil && fo.Status.Sever != nil
	})
	fo := only()
	if o := fo.Status.Sever; fo.Spec.Server != "web-1" || fo.Spec.Incarnation != string(pods[1].pod.UID) || fo.Spec.Clients != 100 ||
		o.PodUID != pods[1].pod.UID || o.Node != "far-1" || o.Port != namedPort("web") {
		t.Fatalf("the Failover is %+v", fo)
	}
	env.eventually("the pod is out of service", func() bool { return env.acceptingLabel("web-1") == "false" })

	severed := func(connections, remaining int32) {
		t.Helper()
		config := ac.Failover(fo.Name, fo.Namespace).WithStatus(ac.FailoverStatus().WithSevered(
			ac.Severed().WithNode("far-1").WithPort(8080).WithConnections(connections).WithRemaining(remaining)))
		if err := env.api.Status().Apply(t.Context(), config, client.FieldOwner("rollcall-sever"), client.ForceOwnership); err != nil {
			t.Fatal(err)
		}
	}
	severed(60, 40)
	// Only connections that appear elsewhere after this report count as moved.
	env.eventually("40 clients are left", func() bool { return only().Status.Pending == 40 })
	reportConnections(0, wire.ProbeOK, 135)
	reportConnections(2, wire.ProbeOK, 125)
	env.eventually("clients that connected to other pods count as moved", func() bool {
		s := only().Status
		return s.Moved == 60 && s.Pending == 40 && s.MovedBy.Severed == 60
	})
	severed(100, 0)
	reportConnections(0, wire.ProbeOK, 150)
	reportConnections(2, wire.ProbeOK, 150)
	reportConnections(1, wire.ProbeInputUnread, 0)
	env.eventually("all clients are moved", func() bool {
		fo := only()
		c := meta.FindStatusCondition(fo.Status.Conditions, v1alpha1.ConditionProcessing)
		return c.Reason == v1alpha1.ReasonMoved && fo.Status.Moved == 100 && fo.Status.Sever == nil
	})

	reportConnections(1, wire.ProbeOK, 0)
	env.reportFromZones(pods[1], wire.ProbeOK, "a", "b")
	env.eventually("the pod is back in service", func() bool { return env.acceptingLabel("web-1") == "true" && env.currentDirective("web-1") == nil })
	env.consistently("no clients are moved back, because the other pods are healthy", 4*time.Second, func() bool { return len(env.listFailovers()) == 1 })
	drain := &v1alpha1.Failover{Namespace: env.namespace, Name: "by-hand", Spec: v1alpha1.FailoverSpec{Presence: "web", Server: "web-0"}}

	service.Spec.Selector = map[string]string{"app": "web"}
	if err := env.api.Update(t.Context(), service); err != nil {
		t.Fatal(err)
	}
	env.eventually("the Presence says that a Service doesn't select the label", func() bool {
		return hasCondition(env.getPresence("web"), v1alpha1.ConditionDiverted, "False", v1alpha1.ReasonNotFollowing)
	})
	env.create(drain)
	env.eventually("a Failover that a user creates is cancelled for the same reason", func() bool {
		if err := env.api.Get(t.Context(), client.ObjectKeyFromObject(drain), drain); err != nil {
			t.Fatal(err)
		}
		c := meta.FindStatusCondition(drain.Status.Conditions, v1alpha1.ConditionProcessing)
		return c != nil && c.Reason == v1alpha1.ReasonCancelled && strings.Contains(c.Message, "doesn't select rollcall.dev/accepting")
	})
	env.reportFromZones(pods[0], wire.ProbeHung, "a", "b")
	env.eventually("the pod is Overloaded", func() bool { return *env.getPresence("web").Status.Counts.Overloaded == 1 })
	env.consistently("there is no new Failover, because the clients would reconnect to the same pod", time.Second, func() bool { return len(env.listFailovers()) == 2 })
}

// If something that all pods need is down, they hang together, but aren't detected together.
func TestNoClientsAreMovedWhileAllPodsHang(t *testing.T) {
	env := newTestEnv(t, 0)
	var pods []*fakeServer
	for i := range 6 {
		node := fmt.Sprintf("far-%d", i)
		pods = append(pods, env.createServicePod(fmt.Sprintf("web-%d", i), node))
		env.reportFromZones(pods[i], wire.ProbeOK, agentZones...)
		env.reportFromSeverer(node, 1, pods[i], wire.ProbeOK, 100)
	}
	env.createServiceWithAcceptingLabel()
	env.createWebPresence(func(p *v1alpha1.FailoverPolicy) {
		p.Restart = &v1alpha1.RestartPolicy{After: metav1.Duration{Duration: 10 * time.Second}}
	})
	c, _ := env.startController("one")
	env.waitUntilReady(c)
	env.eventually("all pods are Alive", func() bool {
		return areAllMembersAlive(env.getPresence("web"))
	})
	for _, observer := range []string{"a", "b"} {
		for _, pod := range pods {
			env.reportFromZones(pod, wire.ProbeHung, observer)
		}
	}
	env.eventually("failover is stopped", func() bool {
		return hasCondition(env.getPresence("web"), v1alpha1.ConditionFrozen, "True", v1alpha1.ReasonTooManyLost)
	})
	if all := env.listFailovers(); len(all) > 0 {
		t.Errorf("there are Failovers: %+v", all)
	}
}

// Eviction is the last resort. A PodDisruptionBudget can prevent it for a while.
func TestAPodThatStaysOverloadedIsEvicted(t *testing.T) {
	env := newTestEnv(t, 0)
	var pods []*fakeServer
	for i := range 3 {
		pods = append(pods, env.createServicePod(fmt.Sprintf("web-%d", i), fmt.Sprintf("far-%d", i)))
		env.reportFromZones(pods[i], wire.ProbeOK, agentZones...)
		env.reportFromSeverer(fmt.Sprintf("far-%d", i), 1, pods[i], wire.ProbeOK, 0)
	}
	env.createServiceWithAcceptingLabel()
	env.createWebPresence(func(p *v1alpha1.FailoverPolicy) {
		p.Restart = &v1alpha1.RestartPolicy{After: metav1.Duration{Duration: 10 * time.Second}}
	})
	budget := &policyv1.PodDisruptionBudget{
		Namespace: env.namespace, Name: "web",
		Spec: policyv1.PodDisruptionBudgetSpec{Selector: &metav1.LabelSelector{MatchLabels: map[string]string{"app": "web"}}},
	}
	env.create(budget) // Without a controller for budgets, the budget allows no eviction.
	c, _ := env.startController("one")
	env.waitUntilReady(c)
	env.reportFromZones(pods[1], wire.ProbeHung, "a", "b")
	env.eventually("the pod is out of service and has no connections", func() bool {
		all := env.listFailovers()
		return len(all) == 1 && failover.ProcessingReason(&all[0]) == v1alpha1.ReasonMoved
	})
	evicted := func(i int) bool {
		var pod corev1.Pod
		if err := env.api.Get(t.Context(), client.ObjectKeyFromObject(pods[i].pod), &pod); err != nil {
			t.Fatal(err)
		}
		return pod.DeletionTimestamp != nil
	}
	env.consistently("the budget prevents the eviction", 12*time.Second, func() bool { return !evicted(1) })
	if err := env.api.Delete(t.Context(), budget); err != nil {
		t.Fatal(err)
	}
	env.eventually("the pod is evicted", func() bool { return evicted(1) })
	var pod corev1.Pod
	if err := env.api.Get(t.Context(), client.ObjectKeyFromObject(pods[1].pod), &pod); err != nil || *pod.DeletionGracePeriodSeconds != 30 {
		t.Errorf("the evicted pod has %v s until it ends, want 30 s (%v)", pod.DeletionGracePeriodSeconds, err)
	}
	if evicted(0) || evicted(2) {
		t.Error("healthy pods are evicted, too")
	}
}

func TestNoClientsAreMovedWithoutAServiceThatSelectsTheLabel(t *testing.T) {
	env := newTestEnv(t, 3)
	var pods []*fakeServer
	for i := range 3 {
		pods = append(pods, env.createServicePod(fmt.Sprintf("web-%d", i), "far"))
	}
	for _, s := range pods {
		env.reportFromZones(s, wire.ProbeOK, agentZones...)
	}
	env.createWebPresence()
	c, _ := env.startController("one")
	env.waitUntilReady(c)
	env.eventually("all pods are Alive", func() bool {
		p := env.getPresence("web")
		return areAllMembersAlive(p) && p.Status.Counts.Alive == 3
	})
	env.reportFromZones(pods[1], wire.ProbeHung, "a", "b")
	env.eventually("the hung pod is Overloaded", func() bool {
		p := env.getPresence("web")
		return hasCondition(p, v1alpha1.ConditionHealthy, "False", v1alpha1.ReasonOverloaded) && *p.Status.Counts.Overloaded == 1 &&
			len(p.Status.NotAlive) == 1 && p.Status.NotAlive[0].Name == "web-1"
	})
	env.consistently("no clients are moved, because they would reconnect to the same pod", time.Second, func() bool { return len(env.listFailovers()) == 0 })
	env.reportFromZones(pods[1], wire.ProbeOK, "a", "b")
	env.eventually("all pods are Alive again", func() bool {
		p := env.getPresence("web")
		return hasCondition(p, v1alpha1.ConditionHealthy, "Unknown", v1alpha1.ReasonCannotAct) && p.Status.Counts.Alive == 3
	})

	// From here on, one severer reports, and only for the third pod.
	if p := env.getPresence("web"); !hasCondition(p, v1alpha1.ConditionKernelAsked, "False", v1alpha1.ReasonNoSeverer) || p.Status.Counts.Connections != nil {
		t.Errorf("without a severer, the status is %+v", p.Status)
	}
	env.reportFromSeverer("far", 1, pods[2], wire.ProbeOK, 7)
	env.eventually("the connections of the third pod are counted", func() bool {
		n := env.getPresence("web").Status.Counts.Connections
		return n != nil && *n == 7
	})
	env.reportFromZones(pods[2], wire.ProbeHung, "a")
	env.reportFromZones(pods[2], wire.ProbePacketLoss, "b") // If most observers got answers, the severer's report would not count.
	env.eventually("the report of one observer makes the pod only Suspect", func() bool {
		p := env.getPresence("web")
		return p.Status.Counts.Suspect == 1 && len(p.Status.NotAlive) == 1 && p.Status.NotAlive[0].State == "Suspect"
	})
	env.reportFromSeverer("far", 2, pods[2], wire.ProbeInputUnread, 7)
	env.eventually("together with the severer's report, the pod is Overloaded", func() bool {
		p := env.getPresence("web")
		return *p.Status.Counts.Overloaded == 1 && strings.Contains(p.Status.NotAlive[0].Message, "its kernel says that 9 bytes are unread")
	})
}
