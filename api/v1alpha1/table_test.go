package v1alpha1_test

import (
	"os/exec"
	"regexp"
	"strings"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

// agePattern matches the last column of a table, which changes with time.
var agePattern = regexp.MustCompile(`\d+s$`)

// kubectl returns the table that kubectl prints, without ages and trailing blanks.
func (a testAPIServer) kubectl(t *testing.T, args ...string) string {
	t.Helper()
	args = append([]string{"--kubeconfig", a.controlPlane.AdminKubeconfig(), "--namespace", a.namespace}, args...)
	out, err := exec.CommandContext(t.Context(), a.controlPlane.KubectlPath(), args...).CombinedOutput()
	if err != nil {
		t.Fatalf("kubectl %s: %v\n%s", strings.Join(args, " "), err, out)
	}
	lines := strings.Split(strings.TrimSpace(string(out)), "\n")
	for i, line := range lines {
		lines[i] = strings.TrimRight(agePattern.ReplaceAllString(strings.TrimRight(line, " "), "AGE"), " ")
	}
	return strings.Join(lines, "\n")
}

func checkTable(t *testing.T, got, want string) {
	t.Helper()
	if want = strings.TrimSpace(want); got != want {
		t.Errorf("kubectl prints\n%s\nwant\n%s", got, want)
	}
}

func newCondition(kind string, status metav1.ConditionStatus, reason string) metav1.Condition {
	return metav1.Condition{Type: kind, Status: status, Reason: reason, LastTransitionTime: metav1.NewTime(time.Unix(1, 0))}
}

func (a testAPIServer) createPresence(t *testing.T, name string, spec v1alpha1.PresenceSpec, status v1alpha1.PresenceStatus) {
	t.Helper()
	p := &v1alpha1.Presence{Name: name, Namespace: a.namespace, Spec: spec}
	if err := a.Create(t.Context(), p); err != nil {
		t.Fatal(err)
	}
	p.Status = status
	if err := a.Status().Update(t.Context(), p); err != nil {
		t.Fatal(err)
	}
}

func (a testAPIServer) createFailover(t *testing.T, name string, spec v1alpha1.FailoverSpec, status v1alpha1.FailoverStatus) {
	t.Helper()
	f := &v1alpha1.Failover{Name: name, Namespace: a.namespace, Spec: spec}
	if err := a.Create(t.Context(), f); err != nil {
		t.Fatal(err)
	}
	f.Status = status
	if err := a.Status().Update(t.Context(), f); err != nil {
		t.Fatal(err)
	}
}

func TestPresenceTable(t *testing.T) {
	a := newTestAPIServer(t)
	one := int32(1)
	ready := newCondition(v1alpha1.ConditionReady, metav1.ConditionTrue, v1alpha1.ReasonJudging)
	healthy := newCondition(v1alpha1.ConditionHealthy, metav1.ConditionTrue, v1alpha1.ReasonAllAlive)
	selector := metav1.LabelSelector{MatchLabels: map[string]string{"app": "broker"}}
	a.createPresence(t, "nodes", v1alpha1.PresenceSpec{Nodes: &v1alpha1.NodesSpec{}}, v1alpha1.PresenceStatus{
		Subject: v1alpha1.SubjectNodes, Mode: string(v1alpha1.OnDeadAdvise), Reason: v1alpha1.ReasonModeAdvise,
		Counts:     v1alpha1.PresenceCounts{Members: 12, Alive: 12},
		Conditions: []metav1.Condition{ready, healthy},
	})
	a.createPresence(t, "servers", v1alpha1.PresenceSpec{Servers: &v1alpha1.ServersSpec{Selector: selector, Port: intstr.FromString("mqtt")}}, v1alpha1.PresenceStatus{
		Subject: v1alpha1.SubjectServers, Mode: string(v1alpha1.ModeAutomatic),
		Reason:     v1alpha1.ReasonOverloaded,
		Counts:     v1alpha1.PresenceCounts{Members: 3, Alive: 2, Overloaded: &one},
		Conditions: []metav1.Condition{ready, newCondition(v1alpha1.ConditionHealthy, metav1.ConditionFalse, v1alpha1.ReasonOverloaded)},
	})
	a.createPresence(t, "android", v1alpha1.PresenceSpec{Clients: &v1alpha1.ClientsSpec{}}, v1alpha1.PresenceStatus{
		Subject:    v1alpha1.SubjectClients,
		Counts:     v1alpha1.PresenceCounts{Members: 48211, Alive: 48071, Suspect: 140},
		Conditions: []metav1.Condition{ready, healthy},
	})
	a.createPresence(t, "unseen", v1alpha1.PresenceSpec{Clients: &v1alpha1.ClientsSpec{}}, v1alpha1.PresenceStatus{})
	const want = `
NAME      MODE        MEMBERS   ALIVE   HEALTHY   REASON       AGE
android               48211     48071   True                   AGE
nodes     Advise      12        12      True      ModeAdvise   AGE
servers   Automatic   3         2       False     Overloaded   AGE
unseen                                                         AGE`
	checkTable(t, a.kubectl(t, "get", "presence"), want)
	checkTable(t, a.kubectl(t, "get", "prs"), want)
	const wide = "NAME MODE MEMBERS ALIVE HEALTHY REASON AGE SUBJECT SUSPECT OVERLOADED DEAD CONNECTIONS READY HANG ROLLOUT"
	header, _, _ := strings.Cut(a.kubectl(t, "get", "presence", "--output", "wide"), "\n")
	if got := strings.Join(strings.Fields(header), " "); got != wide {
		t.Errorf("with -o wide the columns are %s, want %s", got, wide)
	}
}

func TestThePresenceTableFitsIntoATerminal(t *testing.T) {
	a := newTestAPIServer(t)
	const namespace, name, reason, age = "rollcall-system", "payment-gateway", v1alpha1.ReasonMayNotSetGates, "365d"
	a.createPresence(t, name, v1alpha1.PresenceSpec{Clients: &v1alpha1.ClientsSpec{}}, v1alpha1.PresenceStatus{
		Mode: string(v1alpha1.ModeAutomatic), Reason: reason, Counts: v1alpha1.PresenceCounts{Members: 3000, Alive: 3000},
		Conditions: []metav1.Condition{newCondition(v1alpha1.ConditionHealthy, metav1.ConditionTrue, v1alpha1.ReasonAllAlive)},
	})
	for line := range strings.Lines(a.kubectl(t, "get", "presence")) {
		line = strings.TrimSuffix(strings.TrimSpace(line), "AGE") + age
		if width := len(namespace) + 3 + len(line); width > 100 {
			t.Errorf("in namespace %s the table has %d columns:\n%s", namespace, width, line)
		}
	}
}

func TestFailoverTable(t *testing.T) {
	a := newTestAPIServer(t)
	a.createFailover(t, "servers-2-k7x", v1alpha1.FailoverSpec{Presence: "servers", Server: "server-2", Reason: v1alpha1.FailoverOverloaded}, v1alpha1.FailoverStatus{
		Receivers: 2, Moved: 16021, Pending: 12,
		Conditions: []metav1.Condition{
			newCondition(v1alpha1.ConditionProcessing, metav1.ConditionTrue, v1alpha1.ReasonMoving),
			newCondition(v1alpha1.ConditionSucceeded, metav1.ConditionUnknown, v1alpha1.ReasonMoving),
		},
	})
	a.createFailover(t, "unseen", v1alpha1.FailoverSpec{Presence: "servers", Server: "server-1"}, v1alpha1.FailoverStatus{})
	const want = `
NAME            FROM       REASON       TO    MOVED   PENDING   LOST   STATE    AGE
servers-2-k7x   server-2   Overloaded   2     16021   12        0      Moving   AGE
unseen          server-1   Drain                                                AGE`
	checkTable(t, a.kubectl(t, "get", "failovers"), want)
	checkTable(t, a.kubectl(t, "get", "fo"), want)
}

func TestRollcallCategoryListsPresencesAndFailovers(t *testing.T) {
	a := newTestAPIServer(t)
	a.createPresence(t, "android", v1alpha1.PresenceSpec{Clients: &v1alpha1.ClientsSpec{}}, v1alpha1.PresenceStatus{})
	a.createFailover(t, "drain", v1alpha1.FailoverSpec{Presence: "servers", Server: "server-2"}, v1alpha1.FailoverStatus{})
	got := a.kubectl(t, "get", "rollcall", "--output", "name")
	if want := "failover.rollcall.dev/drain\npresence.rollcall.dev/android"; got != want {
		t.Errorf("kubectl get rollcall prints %q, want %q", got, want)
	}
}
