package controllers

import (
	"bytes"
	"context"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/rest"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/yaml"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/store"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// failableNode is a node that can fail and recover. Its agent sends heartbeats to server-0, and the agents of
// the three zones observe it.
type failableNode struct {
	env             *testEnv
	name            string
	sessionRevision int64 // revision of the agent's session in etcd
}

func (env *testEnv) addFailableNode() *failableNode {
	env.t.Helper()
	m := &failableNode{env: env, name: env.namespace + "-mortal"}
	node := &corev1.Node{Name: m.name, Labels: map[string]string{corev1.LabelTopologyZone: "d"},
		Spec: corev1.NodeSpec{Taints: []corev1.Taint{{Key: "someone.example/else", Effect: corev1.TaintEffectNoSchedule}}}}
	env.create(node)
	env.t.Cleanup(func() { _ = env.api.Delete(context.Background(), node) })
	m.writeAgentSession(true)
	return m
}

// writeAgentSession writes the agent's session into etcd, as server-0 would.
func (m *failableNode) writeAgentSession(online bool) {
	m.env.t.Helper()
	s := m.env.serversByPod["server-0"]
	write := store.SessionWrite{
		Key:     record.SessionKey{Namespace: m.env.namespace, Presence: "nodes", Client: m.name + ":0"},
		Session: record.Session{Server: s.name(), Incarnation: s.record.Incarnation, Since: time.Now().UnixMilli(), HeartbeatIntervalMillis: 1000, Offline: !online},
	}
	write.Revision = m.sessionRevision
	if online {
		bucket, err := m.env.store.NewLeaseBucket(m.env.t.Context(), s.name(), s.record.Incarnation)
		if err != nil {
			m.env.t.Fatal(err)
		}
		write.Bucket = bucket.ID
	}
	done, err := m.env.store.WriteSessions(m.env.t.Context(), []store.SessionWrite{write})
	if err != nil || !done[0].Written {
		m.env.t.Fatalf("%v: %+v", err, done)
	}
	m.sessionRevision = done[0].Revision
}

// reportNodeState makes the agents of the three zones report the state of this node.
func (m *failableNode) reportNodeState(state wire.NodeState) {
	m.env.t.Helper()
	for _, zone := range agentZones {
		r := m.env.reportsByNode[m.env.namespace+"-"+zone]
		m.env.reportSeq++
		r.Seq, r.NodeSuspicions = m.env.reportSeq, map[string]wire.Suspicion{m.name: {State: state, Since: time.Now()}}
		m.env.reportsByNode[r.Node] = r
		if err := m.env.store.PutAgentReport(m.env.t.Context(), r); err != nil {
			m.env.t.Fatal(err)
		}
	}
}

func (m *failableNode) fail()   { m.reportNodeState(wire.NodeDead); m.writeAgentSession(false) }
func (m *failableNode) revive() { m.reportNodeState(wire.NodeAlive); m.writeAgentSession(true) }

func (m *failableNode) getNode() *corev1.Node {
	m.env.t.Helper()
	n := &corev1.Node{}
	if err := m.env.api.Get(m.env.t.Context(), types.NamespacedName{Name: m.name}, n); err != nil {
		m.env.t.Fatal(err)
	}
	return n
}

// isForeignTaint matches a taint that isn't Rollcall's, and must stay.
func isForeignTaint(t corev1.Taint) bool { return t.Key == "someone.example/else" }

func (m *failableNode) isTainted() bool {
	return slices.ContainsFunc(m.getNode().Spec.Taints, func(t corev1.Taint) bool {
		return t.Key == v1alpha1.UnreachableTaint && t.Effect == corev1.TaintEffectNoExecute && t.Value == ""
	})
}

// createNodesPresence creates the Presence of nodes. With the given mode, the controller acts as soon as a
// node is Dead.
func (env *testEnv) createNodesPresence(mode v1alpha1.OnDeadMode) *v1alpha1.Presence {
	env.t.Helper()
	p := &v1alpha1.Presence{
		Namespace: env.namespace, Name: "nodes",
		Spec: v1alpha1.PresenceSpec{Nodes: &v1alpha1.NodesSpec{OnDead: v1alpha1.OnDeadPolicy{Mode: mode, After: &metav1.Duration{}}}},
	}
	env.create(p)
	return p
}

// createReplicaSetPod creates a pod that belongs to a ReplicaSet, optionally in the state Ready.
func (env *testEnv) createReplicaSetPod(name, node string, ready bool) *corev1.Pod {
	env.t.Helper()
	p := &corev1.Pod{
		Namespace: env.namespace, Name: name, OwnerReferences: []metav1.OwnerReference{
			{APIVersion: "apps/v1", Kind: "ReplicaSet", Name: "web", UID: "web-of-" + types.UID(env.namespace), Controller: new(true)},
		},
		Spec: corev1.PodSpec{NodeName: node, Containers: []corev1.Container{{Name: "web", Image: "none"}}},
	}
	env.create(p)
	if ready {
		p.Status.Conditions = []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue, LastTransitionTime: metav1.Now()}}
		if err := env.api.Status().Update(env.t.Context(), p); err != nil {
			env.t.Fatal(err)
		}
	}
	return p
}

func TestADeadNodeIsTaintedUntilItIsBack(t *testing.T) {
	env := newTestEnv(t, 3)
	env.createServersPresence(v1alpha1.ModeAdvise)
	env.createNodesPresence(v1alpha1.OnDeadTaint)
	m := env.addFailableNode()
	old := env.createReplicaSetPod("web-1", m.name, true)
	one, stop := env.startController("one")
	env.waitUntilReady(one)
	env.eventually("the node is Alive", func() bool { return one.loop.loadLatestJudgement().NodeJudgement.Verdicts[m.name].State == "Alive" })

	m.fail()
	env.eventually("the node is tainted", m.isTainted)
	n := m.getNode()
	if !slices.ContainsFunc(n.Spec.Taints, isForeignTaint) || n.Annotations[v1alpha1.TaintedByAnnotation] != env.namespace {
		t.Errorf("the node has the taints %+v and the annotations %v", n.Spec.Taints, n.Annotations)
	}
	evacuation := func() *v1alpha1.Evacuation {
		for _, e := range env.getPresence("nodes").Status.Evacuations {
			if e.Node == m.name {
				return &e
			}
		}
		return nil
	}
	env.eventually("the status has the evacuation of the node", func() bool {
		e := evacuation()
		return e != nil && e.Pods == 0 && e.UntaintedAt == nil && env.getPresence("nodes").Status.Mode == "Taint"
	})
	// Delete and recreate the pod, as Kubernetes would because of the taint.
	if err := env.api.Delete(t.Context(), old); err != nil {
		t.Fatal(err)
	}
	env.eventually("the status says that the pod has no replacement yet", func() bool {
		e := evacuation()
		return e != nil && e.Pods == 1 && e.Elsewhere == 0 && e.Took == nil && strings.Contains(e.Message, env.namespace+"/web-1 (ReplicaSet)")
	})
	env.createReplicaSetPod("web-2", env.namespace+"-a", true)
	env.eventually("the status says how long the replacement took", func() bool {
		e := evacuation()
		return e != nil && e.Elsewhere == 1 && e.Took != nil && e.Took.Duration > 0 && e.Message == ""
	})
	took := *evacuation().Took
	t.Logf("the pod was replaced %v after the taint", took.Duration)

	// A new leader continues from the status of the Presence.
	stop()
	two, _ := env.startController("two")
	env.waitUntilReady(two)
	env.eventually("the new controller leads", two.Leading)
	env.consistently("the taint stays while the node is dead", time.Second, m.isTainted)
	m.revive()
	env.eventually("the taint is removed", func() bool { return !m.isTainted() })
	n = m.getNode()
	if _, ours := n.Annotations[v1alpha1.TaintedByAnnotation]; ours || !slices.ContainsFunc(n.Spec.Taints, isForeignTaint) {
		t.Errorf("the node still has the taints %+v and the annotations %v", n.Spec.Taints, n.Annotations)
	}
	env.eventually("the status keeps the evacuation", func() bool {
		e := evacuation()
		return e != nil && e.UntaintedAt != nil && e.Took != nil && *e.Took == took
	})
}

func TestATaintThatAUserSetStays(t *testing.T) {
	env := newTestEnv(t, 3)
	env.createServersPresence(v1alpha1.ModeAdvise)
	p := env.createNodesPresence(v1alpha1.OnDeadTaint)
	m := env.addFailableNode()
	n := m.getNode()
	n.Spec.Taints = append(n.Spec.Taints, corev1.Taint{Key: v1alpha1.UnreachableTaint, Effect: corev1.TaintEffectNoExecute})
	// The annotation of an earlier taint remains, because a user removed only the taint.
	n.Annotations = map[string]string{v1alpha1.TaintedByAnnotation: env.namespace}
	if err := env.api.Update(t.Context(), n); err != nil {
		t.Fatal(err)
	}
	c, _ := env.startController("one")
	env.waitUntilReady(c)
	env.eventually("the node is Alive", func() bool { return c.loop.loadLatestJudgement().NodeJudgement.Verdicts[m.name].State == "Alive" })
	env.eventually("the annotation is removed", func() bool { return m.getNode().Annotations[v1alpha1.TaintedByAnnotation] == "" })
	env.consistently("the taint stays", time.Second, m.isTainted)
	// Replace the user's taint by one of Rollcall. It is removed when the mode changes to Advise.
	n = m.getNode()
	n.Spec.Taints = slices.DeleteFunc(n.Spec.Taints, func(t corev1.Taint) bool { return t.Key == v1alpha1.UnreachableTaint })
	if err := env.api.Update(t.Context(), n); err != nil {
		t.Fatal(err)
	}
	m.fail()
	env.eventually("the node is tainted", m.isTainted)
	change := client.MergeFrom(p.DeepCopy())
	p.Spec.Nodes.OnDead.Mode = v1alpha1.OnDeadAdvise
	if err := env.api.Patch(t.Context(), p, change); err != nil {
		t.Fatal(err)
	}
	env.eventually("the taint is removed, although the node is Dead", func() bool { return !m.isTainted() })
}

func TestMissingTaintPermissionIsReported(t *testing.T) {
	env := newTestEnv(t, 3)
	env.createServersPresence(v1alpha1.ModeAdvise)
	env.createNodesPresence(v1alpha1.OnDeadTaint)
	m := env.addFailableNode()
	c, _ := env.startControllerAs("one", env.configWithRoles("rollcall-controller"))
	env.waitUntilReady(c)
	m.fail()
	env.eventually("the node is Dead", func() bool { return env.getPresence("nodes").Status.Counts.Dead == 1 })
	env.eventually("the Presence says which Helm value to set", func() bool {
		for _, c := range env.getPresence("nodes").Status.Conditions {
			if c.Type == v1alpha1.ConditionFrozen && strings.Contains(c.Message, "Set the Helm value controller.taintNodes=true") {
				return true
			}
		}
		return false
	})
	if m.isTainted() {
		t.Error("the node is tainted, although the controller has no permission for it")
	}
}

// configWithRoles returns the config of a new user who has the given roles of config/rbac.
func (env *testEnv) configWithRoles(roles ...string) *rest.Config {
	env.t.Helper()
	raw, err := os.ReadFile("../config/rbac/roles.yaml")
	if err != nil {
		env.t.Fatal(err)
	}
	user := strings.Join(roles, "+") + "-of-" + env.namespace
	combined := &rbacv1.ClusterRole{Name: user}
	for document := range bytes.SplitSeq(raw, []byte("\n---\n")) {
		var role rbacv1.ClusterRole
		if err := yaml.Unmarshal(document, &role); err != nil {
			env.t.Fatal(err)
		}
		if slices.Contains(roles, role.Name) {
			combined.Rules = append(combined.Rules, role.Rules...)
		}
	}
	for _, o := range []client.Object{combined, &rbacv1.ClusterRoleBinding{
		Name:     user,
		RoleRef:  rbacv1.RoleRef{APIGroup: rbacv1.GroupName, Kind: "ClusterRole", Name: user},
		Subjects: []rbacv1.Subject{{APIGroup: rbacv1.GroupName, Kind: rbacv1.UserKind, Name: user}},
	}} {
		env.create(o)
		env.t.Cleanup(func() { _ = env.api.Delete(context.Background(), o) })
	}
	config := env.controlPlane.AdminConfig()
	config.Impersonate = rest.ImpersonationConfig{UserName: user, Groups: []string{"system:authenticated"}}
	return config
}
