package controllers

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/controllers/explain"
	"github.com/rollcall-dev/rollcall/internal/controller/core/failover"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

func TestMissingDefaultPresencesAreCreated(t *testing.T) {
	w := newTestEnv(t, 3)
	w.startController("one")
	w.eventually("both default Presences exist and have a status", func() bool {
		s, n := w.getPresence("servers"), w.getPresence("nodes")
		return s.Spec.Servers != nil && n.Spec.Nodes != nil &&
			hasCondition(s, v1alpha1.ConditionHealthy, "True", v1alpha1.ReasonAllAlive) && hasCondition(n, v1alpha1.ConditionAccepted, "True", v1alpha1.ReasonHonoured)
	})
	s := w.getPresence("servers")
	if s.Spec.Servers.Failover.Mode != v1alpha1.ModeAutomatic || s.Status.Mode != "Automatic" || s.Status.Subject != v1alpha1.SubjectServers {
		t.Errorf("the default Presence for servers is %+v, with the status %+v", s.Spec.Servers, s.Status)
	}
}

func TestRefusedPresencesSayWhy(t *testing.T) {
	w := newTestEnv(t, 3)
	w.createServersPresence(v1alpha1.ModeAutomatic)
	younger := w.getPresence("servers").DeepCopy()
	younger.ObjectMeta = metav1.ObjectMeta{Namespace: w.namespace, Name: "servers-too"}
	elsewhere := &v1alpha1.Presence{
		ObjectMeta: metav1.ObjectMeta{Namespace: w.controlPlane.CreateNamespace(t, "tenant"), Name: "nodes"},
		Spec:       v1alpha1.PresenceSpec{Nodes: &v1alpha1.NodesSpec{}},
	}
	w.create(younger)
	w.create(elsewhere)
	t.Cleanup(func() { _ = w.api.Delete(context.Background(), elsewhere) })
	w.startController("one")
	w.eventually("the newer of two Presences for the same servers is refused", func() bool {
		return hasCondition(w.getPresence("servers-too"), v1alpha1.ConditionAccepted, "False", v1alpha1.ReasonConflict) &&
			hasCondition(w.getPresence("servers"), v1alpha1.ConditionAccepted, "True", v1alpha1.ReasonHonoured)
	})
	w.eventually("a Presence of nodes in another namespace is refused", func() bool {
		p := w.getPresenceIn(elsewhere.Namespace, "nodes")
		return hasCondition(p, v1alpha1.ConditionAccepted, "False", v1alpha1.ReasonForeign) && p.Status.Reason == v1alpha1.ReasonForeign
	})
}

func TestThePresenceSaysThatObserversAreMissing(t *testing.T) {
	w := newTestEnv(t, 3)
	p := w.createServersPresence(v1alpha1.ModeAutomatic)
	c, _ := w.startController("one")
	w.waitUntilReady(c)
	before := client.MergeFrom(p.DeepCopy())
	p.Spec.Servers.Overload.Observers = 5
	if err := w.api.Patch(t.Context(), p, before); err != nil {
		t.Fatal(err)
	}
	w.eventually("the Presence says that it has three observers instead of five", func() bool {
		return hasCondition(w.getPresence("servers"), v1alpha1.ConditionFewObservers, "True", v1alpha1.ReasonFewNodes)
	})
}

func TestPauseStopsNewAndRunningFailovers(t *testing.T) {
	w := newTestEnv(t, 3)
	w.createServersPresence(v1alpha1.ModeAutomatic)
	c, _ := w.startController("one")
	w.waitUntilReady(c)
	w.reportFromZones(w.serversByPod["server-2"], wire.ProbeHung, "a", "b", "c")
	w.waitForDirective("server-2")
	if err := w.store.SetPause(t.Context(), record.FailoverPause{PausedBy: "ada", Reason: "a test", Since: time.Now()}); err != nil {
		t.Fatal(err)
	}
	w.waitForOutcome("server-2", v1alpha1.FailoverOverloaded, v1alpha1.ReasonCancelled)
	w.eventually("failover is stopped", func() bool {
		return hasCondition(w.getPresence("servers"), v1alpha1.ConditionFrozen, "True", v1alpha1.ReasonPaused)
	})
	w.eventually("the directive is withdrawn", func() bool { return w.currentDirective("server-2") == nil })
	w.consistently("no new Failover begins", 300*time.Millisecond, func() bool { return len(w.listFailovers()) == 1 && w.currentDirective("server-2") == nil })
	if err := w.store.ClearPause(t.Context()); err != nil {
		t.Fatal(err)
	}
	w.waitForDirective("server-2")
}

func TestClientsThatFindNoNewServerGoOffline(t *testing.T) {
	w := newTestEnv(t, 3)
	w.createServersPresence(v1alpha1.ModeAutomatic)
	w.createClientsPresence()
	c, _ := w.startController("one")
	w.waitUntilReady(c)
	dead := w.serversByPod["server-2"]
	dead.setClientCount(2)
	w.writeSessions(dead.name(), dead.record.Incarnation, "apps", "phone-1", "phone-2")
	w.eventually("the clients are counted", func() bool { return w.getPresence("apps").Status.Counts.Members == 202 })
	dead.endLease()
	w.reportFromZones(dead, wire.ProbeRefused, "a", "b", "c")
	w.waitForOutcome("server-2", v1alpha1.FailoverDead, v1alpha1.ReasonMoving)
	offline := func() int {
		n := 0
		found, err := w.store.ReadSessions(t.Context(), []record.SessionKey{
			{Namespace: w.namespace, Presence: "apps", Client: "phone-1"}, {Namespace: w.namespace, Presence: "apps", Client: "phone-2"},
		})
		if err != nil {
			t.Fatal(err)
		}
		for _, f := range found {
			if f.Current != nil && f.Current.Offline {
				n++
			}
		}
		return n
	}
	w.consistently("no client is offline while the Failover runs", 2500*time.Millisecond, func() bool { return offline() == 0 })
	w.serversByPod["server-0"].recordTakeovers(dead, 0, 2) // The Failover ends. phone-1 and phone-2 still have no new session.
	w.waitForOutcome("server-2", v1alpha1.FailoverDead, v1alpha1.ReasonMoved)
	w.eventually("the clients without a new session go offline", func() bool { return offline() == 2 })
}

func TestClientsOfServerLostWithoutLeaderGoOffline(t *testing.T) {
	w := newTestEnv(t, 3)
	w.createServersPresence(v1alpha1.ModeAutomatic)
	w.createClientsPresence()
	w.writeSessions(w.namespace+"/lost", "lost.1", "apps", "phone")
	w.startController("one")
	w.eventually("the client goes offline", func() bool {
		found, err := w.store.ReadSessions(t.Context(), []record.SessionKey{{Namespace: w.namespace, Presence: "apps", Client: "phone"}})
		return err == nil && found[0].Current != nil && found[0].Current.Offline
	})
}

func TestRecreatedPodIsNotMistakenForOldServer(t *testing.T) {
	w := newTestEnv(t, 3)
	w.createServersPresence(v1alpha1.ModeAutomatic)
	c, _ := w.startController("one")
	w.waitUntilReady(c)
	old := w.serversByPod["server-2"]
	if err := w.api.Delete(t.Context(), old.pod, deleteNow); err != nil {
		t.Fatal(err)
	}
	w.eventually("the deleted pod isn't counted any more", func() bool { return w.getPresence("servers").Status.Counts.Members == 2 })
	// A new pod with the same name is starting. Etcd still has the record of the old server.
	w.create(&corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Namespace: w.namespace, Name: "server-2", Labels: old.pod.Labels},
		Spec:       old.pod.Spec,
	})
	w.eventually("the new pod is counted", func() bool { return w.getPresence("servers").Status.Counts.Members == 3 })
	w.reportFromZones(old, wire.ProbeRefused, "a", "b", "c")
	w.consistently("there is no Failover for a pod that is starting", 500*time.Millisecond, func() bool { return len(w.listFailovers()) == 0 })
}

func TestOldFailoversAreDeleted(t *testing.T) {
	w := newTestEnv(t, 3)
	w.createServersPresence(v1alpha1.ModeAutomatic)
	c, _ := w.startController("one")
	w.waitUntilReady(c)
	for i := range failover.History + 3 {
		w.create(&v1alpha1.Failover{
			ObjectMeta: metav1.ObjectMeta{Namespace: w.namespace, Name: fmt.Sprintf("nobody-%d", i)},
			Spec:       v1alpha1.FailoverSpec{Presence: "servers", Server: "nobody"},
		})
	}
	w.eventually("only the newest Failovers remain", func() bool {
		all := w.listFailovers()
		for _, fo := range all {
			if failover.Outcome(&fo) != v1alpha1.ReasonCancelled {
				return false
			}
		}
		return len(all) == failover.History
	})
}

func TestAServerIsBackInServiceWhenItsPresenceIsDeleted(t *testing.T) {
	w := newTestEnv(t, 3)
	p := w.createServersPresence(v1alpha1.ModeAutomatic)
	c, _ := w.startController("one")
	w.waitUntilReady(c)
	w.reportFromZones(w.serversByPod["server-2"], wire.ProbeHung, "a", "b", "c")
	w.waitForDirective("server-2")
	w.eventually("the pod is out of service", func() bool { return w.acceptingLabel("server-2") == "false" })
	if err := w.api.Delete(t.Context(), p); err != nil {
		t.Fatal(err)
	}
	w.waitForOutcome("server-2", v1alpha1.FailoverOverloaded, v1alpha1.ReasonCancelled)
	w.eventually("the server is back in service", func() bool {
		return w.currentDirective("server-2") == nil && w.acceptingLabel("server-2") == "true"
	})
}

func TestTheControllerExplainsServersAndFindsClients(t *testing.T) {
	w := newTestEnv(t, 3)
	w.createServersPresence(v1alpha1.ModeAdvise)
	w.createClientsPresence()
	c, _ := w.startController("one")
	w.waitUntilReady(c)
	mux := http.NewServeMux()
	c.Handle(mux)
	ask := func(question string) (int, string) {
		answer := httptest.NewRecorder()
		mux.ServeHTTP(answer, httptest.NewRequestWithContext(t.Context(), http.MethodGet, question, http.NoBody))
		return answer.Code, answer.Body.String()
	}
	server := w.serversByPod["server-1"]
	w.reportFromZones(server, wire.ProbeHung, "a")
	w.eventually("the response explains why the server is Suspect", func() bool {
		code, body := ask(explain.JudgementPath + "?server=" + server.name())
		return code == http.StatusOK && strings.Contains(body, `"state":"Suspect"`) && strings.Contains(body, `"controller":"one"`)
	})
	w.eventually("the overview has all nodes and servers", func() bool {
		var o explain.Overview
		code, body := ask(explain.OverviewPath)
		if code != http.StatusOK || json.Unmarshal([]byte(body), &o) != nil {
			return false
		}
		nodes, states := 0, map[string]string{}
		for _, z := range o.Zones {
			nodes += z.Nodes
		}
		for _, s := range o.Servers {
			states[s.Name] = s.State
		}
		return nodes >= len(w.nodes) && len(states) == 3 && states[server.name()] == "Suspect" && o.Controller == "one"
	})
	w.writeSessions(server.name(), server.record.Incarnation, "apps", "phone-1")
	if code, body := ask(explain.SessionsPath + "?client=phone-1"); code != http.StatusOK || !strings.Contains(body, server.name()) {
		t.Errorf("the response for the client is %d %s, want the name of its server", code, body)
	}
}
