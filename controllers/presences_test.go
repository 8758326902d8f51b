package controllers

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/controllers/explain"
	"github.com/rollcall-dev/rollcall/decision/failover"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

func TestMissingDefaultPresencesAreCreated(t *testing.T) {
	env := newTestEnv(t, 3)
	env.startController("one")
	env.eventually("both default Presences exist and have a status", func() bool {
		s, n := env.getPresence("servers"), env.getPresence("nodes")
		return s.Spec.Servers != nil && n.Spec.Nodes != nil &&
			hasCondition(s, v1alpha1.ConditionHealthy, "True", v1alpha1.ReasonAllAlive) && hasCondition(n, v1alpha1.ConditionAccepted, "True", v1alpha1.ReasonHonoured)
	})
	s := env.getPresence("servers")
	if s.Spec.Servers.Failover.Mode != v1alpha1.ModeAutomatic || s.Status.Mode != "Automatic" || s.Status.Subject != v1alpha1.SubjectServers {
		t.Errorf("the default Presence for servers is %+v, with the status %+v", s.Spec.Servers, s.Status)
	}
}

func TestRefusedPresencesSayWhy(t *testing.T) {
	env := newTestEnv(t, 3)
	env.createServersPresence(v1alpha1.ModeAutomatic)
	younger := env.getPresence("servers").DeepCopy()
	younger.ObjectMeta = metav1.ObjectMeta{Namespace: env.namespace, Name: "servers-too"}
	elsewhere := &v1alpha1.Presence{
		Namespace: env.controlPlane.CreateNamespace(t, "tenant"), Name: "nodes",
		Spec: v1alpha1.PresenceSpec{Nodes: &v1alpha1.NodesSpec{}},
	}
	env.create(younger)
	env.create(elsewhere)
	t.Cleanup(func() { _ = env.api.Delete(context.Background(), elsewhere) })
	env.startController("one")
	env.eventually("the newer of two Presences for the same servers is refused", func() bool {
		return hasCondition(env.getPresence("servers-too"), v1alpha1.ConditionAccepted, "False", v1alpha1.ReasonConflict) &&
			hasCondition(env.getPresence("servers"), v1alpha1.ConditionAccepted, "True", v1alpha1.ReasonHonoured)
	})
	env.eventually("a Presence of nodes in another namespace is refused", func() bool {
		p := env.getPresenceIn(elsewhere.Namespace, "nodes")
		return hasCondition(p, v1alpha1.ConditionAccepted, "False", v1alpha1.ReasonForeign) && p.Status.Reason == v1alpha1.ReasonForeign
	})
}

func TestThePresenceSaysThatObserversAreMissing(t *testing.T) {
	env := newTestEnv(t, 3)
	p := env.createServersPresence(v1alpha1.ModeAutomatic)
	c, _ := env.startController("one")
	env.waitUntilReady(c)
	before := client.MergeFrom(p.DeepCopy())
	p.Spec.Servers.Overload.Observers = 5
	if err := env.api.Patch(t.Context(), p, before); err != nil {
		t.Fatal(err)
	}
	env.eventually("the Presence says that it has three observers instead of five", func() bool {
		return hasCondition(env.getPresence("servers"), v1alpha1.ConditionFewObservers, "True", v1alpha1.ReasonFewNodes)
	})
}

func TestPauseStopsNewAndRunningFailovers(t *testing.T) {
	env := newTestEnv(t, 3)
	env.createServersPresence(v1alpha1.ModeAutomatic)
	c, _ := env.startController("one")
	env.waitUntilReady(c)
	env.reportFromZones(env.serversByPod["server-2"], wire.ProbeHung, "a", "b", "c")
	env.waitForDirective("server-2")
	if err := env.store.SetPause(t.Context(), record.FailoverPause{PausedBy: "ada", Reason: "a test", Since: time.Now()}); err != nil {
		t.Fatal(err)
	}
	env.waitForOutcome("server-2", v1alpha1.FailoverOverloaded, v1alpha1.ReasonCancelled)
	env.eventually("failover is stopped", func() bool {
		return hasCondition(env.getPresence("servers"), v1alpha1.ConditionFrozen, "True", v1alpha1.ReasonPaused)
	})
	env.eventually("the directive is withdrawn", func() bool { return env.currentDirective("server-2") == nil })
	env.consistently("no new Failover begins", 300*time.Millisecond, func() bool { return len(env.listFailovers()) == 1 && env.currentDirective("server-2") == nil })
	if err := env.store.ClearPause(t.Context()); err != nil {
		t.Fatal(err)
	}
	env.waitForDirective("server-2")
}

func TestClientsThatFindNoNewServerGoOffline(t *testing.T) {
	env := newTestEnv(t, 2)
	dead := env.addHeartbeatServer("server-2", 0)
	env.reportFromZones(dead, wire.ProbeOK, agentZones...)
	env.createServersPresence(v1alpha1.ModeAutomatic)
	env.createClientsPresence()
	c, _ := env.startController("one")
	env.waitUntilReady(c)
	dead.setClientCount(2)
	env.writeSessions(dead.name(), dead.record.Incarnation, "apps", "phone-1", "phone-2")
	env.eventually("the clients are counted", func() bool { return env.getPresence("apps").Status.Counts.Members == 202 })
	dead.endLease()
	env.reportFromZones(dead, wire.ProbeRefused, "a", "b", "c")
	offline := func() int {
		n := 0
		found, err := env.store.ReadSessions(t.Context(), []record.SessionKey{
			{Namespace: env.namespace, Presence: "apps", Client: "phone-1"}, {Namespace: env.namespace, Presence: "apps", Client: "phone-2"},
		})
		if err != nil {
			t.Fatal(err)
		}
		for _, f := range found {
			if f.CurrentSession != nil && f.CurrentSession.Offline {
				n++
			}
		}
		return n
	}
	env.eventually("the clients without a new session go offline", func() bool { return offline() == 2 })
	if fo := env.waitForOutcome("server-2", v1alpha1.FailoverDead, v1alpha1.ReasonMoved); fo.Status.Lost != 2 || fo.Status.Pending != 0 {
		t.Errorf("the Failover has the status %+v, want 2 lost clients", fo.Status)
	}
}

func TestClientsOfServerLostWithoutLeaderGoOffline(t *testing.T) {
	env := newTestEnv(t, 3)
	env.createServersPresence(v1alpha1.ModeAutomatic)
	env.createClientsPresence()
	env.writeSessions(env.namespace+"/lost", "lost.1", "apps", "phone")
	env.startController("one")
	env.eventually("the client goes offline", func() bool {
		found, err := env.store.ReadSessions(t.Context(), []record.SessionKey{{Namespace: env.namespace, Presence: "apps", Client: "phone"}})
		return err == nil && found[0].CurrentSession != nil && found[0].CurrentSession.Offline
	})
}

func TestRecreatedPodIsNotMistakenForOldServer(t *testing.T) {
	env := newTestEnv(t, 3)
	env.createServersPresence(v1alpha1.ModeAutomatic)
	c, _ := env.startController("one")
	env.waitUntilReady(c)
	old := env.serversByPod["server-2"]
	if err := env.api.Delete(t.Context(), old.pod, deleteNow); err != nil {
		t.Fatal(err)
	}
	env.eventually("the deleted pod isn't counted any more", func() bool { return env.getPresence("servers").Status.Counts.Members == 2 })
	// A new pod with the same name is starting. Etcd still has the record of the old server.
	env.create(&corev1.Pod{
		Namespace: env.namespace, Name: "server-2", Labels: old.pod.Labels,
		Spec: old.pod.Spec,
	})
	env.eventually("the new pod is counted", func() bool { return env.getPresence("servers").Status.Counts.Members == 3 })
	env.reportFromZones(old, wire.ProbeRefused, "a", "b", "c")
	env.consistently("there is no Failover for a pod that is starting", 500*time.Millisecond, func() bool { return len(env.listFailovers()) == 0 })
}

func TestOldFailoversAreDeleted(t *testing.T) {
	env := newTestEnv(t, 3)
	env.createServersPresence(v1alpha1.ModeAutomatic)
	c, _ := env.startController("one")
	env.waitUntilReady(c)
	for i := range failover.FinishedFailoverLimit + 3 {
		env.create(&v1alpha1.Failover{
			Namespace: env.namespace, Name: fmt.Sprintf("nobody-%d", i),
			Spec: v1alpha1.FailoverSpec{Presence: "servers", Server: "nobody"},
		})
	}
	env.eventually("only the newest Failovers remain", func() bool {
		all := env.listFailovers()
		for _, fo := range all {
			if failover.ProcessingReason(&fo) != v1alpha1.ReasonCancelled {
				return false
			}
		}
		return len(all) == failover.FinishedFailoverLimit
	})
}

func TestAServerIsBackInServiceWhenItsPresenceIsDeleted(t *testing.T) {
	env := newTestEnv(t, 3)
	// Each new leader creates the default Presence again. So another Presence selects the servers here.
	standard := newServersPresence(env.namespace)
	standard.Spec.Servers.Selector.MatchLabels = map[string]string{"app.kubernetes.io/component": "none"}
	env.create(standard)
	p := env.serversPresence("custom", v1alpha1.ModeAutomatic)
	env.create(p)
	c, _ := env.startController("one")
	env.waitUntilReady(c)
	env.reportFromZones(env.serversByPod["server-2"], wire.ProbeHung, "a", "b", "c")
	env.waitForDirective("server-2")
	env.eventually("the pod is out of service", func() bool { return env.acceptingLabel("server-2") == "false" })
	if err := env.api.Delete(t.Context(), p); err != nil {
		t.Fatal(err)
	}
	env.waitForOutcome("server-2", v1alpha1.FailoverOverloaded, v1alpha1.ReasonCancelled)
	env.eventually("the server is back in service", func() bool {
		return env.currentDirective("server-2") == nil && env.acceptingLabel("server-2") == "true"
	})
}

func TestTheControllerExplainsServersAndFindsClients(t *testing.T) {
	env := newTestEnv(t, 3)
	env.createServersPresence(v1alpha1.ModeAdvise)
	env.createClientsPresence()
	c, _ := env.startController("one")
	env.waitUntilReady(c)
	routes := serveRoutes(t, c)
	ask := func(question string) (int, string) { return getFrom(t, "127.0.0.1", routes.URL+question, nil) }
	server := env.serversByPod["server-1"]
	env.reportFromZones(server, wire.ProbeHung, "a")
	env.eventually("the response explains why the server is Suspect", func() bool {
		code, body := ask(explain.JudgementPath + "?server=" + server.name())
		return code == http.StatusOK && strings.Contains(body, `"state":"Suspect"`) && strings.Contains(body, `"controller":"one"`)
	})
	env.eventually("the overview has all nodes and servers", func() bool {
		var o explain.Overview
		code, body := ask(explain.OverviewPath)
		if code != http.StatusOK || json.Unmarshal([]byte(body), &o) != nil {
			return false
		}
		nodes, states := 0, map[string]string{}
		for _, z := range o.Zones {
			nodes += z.Nodes
		}
		for _, s := range o.Pods {
			states[s.Name] = s.State
		}
		return nodes >= len(env.nodes) && len(states) == 3 && states[server.name()] == "Suspect" && o.Controller == "one"
	})
	env.writeSessions(server.name(), server.record.Incarnation, "apps", "phone-1")
	if code, body := ask(explain.SessionsPath + "?client=phone-1"); code != http.StatusOK || !strings.Contains(body, server.name()) {
		t.Errorf("the response for the client is %d %s, want the name of its server", code, body)
	}
}
