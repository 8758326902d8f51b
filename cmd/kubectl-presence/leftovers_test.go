package main

import (
	"context"
	"regexp"
	"slices"
	"strings"
	"testing"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"sigs.k8s.io/yaml"
)

// createFromYAML creates an object in the namespace of the pods, unless the text names another.
func (w *testEnv) createFromYAML(apiVersion, kind, fields string) *unstructured.Unstructured {
	w.t.Helper()
	o := &unstructured.Unstructured{}
	if err := yaml.Unmarshal([]byte("{apiVersion: "+apiVersion+", kind: "+kind+", "+fields+"}"), o); err != nil {
		w.t.Fatal(err)
	}
	if o.GetNamespace() == "" {
		o.SetNamespace(w.namespace)
	}
	w.create(o)
	return o
}

func TestLeftoversNameTheWorkloadsThatDependOnRollcall(t *testing.T) {
	const (
		plain  = "containers: [{name: main, image: none}]"
		probed = "containers: [{name: main, image: none, livenessProbe: {tcpSocket: {port: 80}}}]"
		gated  = plain + ", readinessGates: [{conditionType: rollcall.dev/accepting}]"
		saved  = `rollcall.dev/liveness-probe: '{"container": "main", "probe": {"tcpSocket": {"port": 80}}}'`
	)
	w := newTestEnv(t)
	workload := func(kind, name, annotations, podSpec string) {
		w.createFromYAML("apps/v1", kind, strings.ReplaceAll("metadata: {name: NAME}, spec: {selector: {matchLabels: {app: NAME}}, "+
			"template: {metadata: {labels: {app: NAME}, annotations: {"+annotations+"}}, spec: {"+podSpec+"}}}", "NAME", name))
	}
	gatedPod := func(name, ownerKind, app string) {
		w.createFromYAML("v1", "Pod", "metadata: {name: "+name+", labels: {app: "+app+"}, "+
			"ownerReferences: [{apiVersion: example.com/v1, kind: "+ownerKind+", name: "+app+", uid: a, controller: true}]}, spec: {"+gated+"}")
	}
	w.createFromYAML("rollcall.dev/v1alpha1", "Presence", "metadata: {name: restarts}, spec: {servers: {port: 80, probe: {http: {}}, "+
		"selector: {matchExpressions: [{key: app, operator: In, values: [removed, restored]}]}, failover: {mode: Automatic, restart: {after: 30s}}}}")
	w.createFromYAML("v1", "Service", "metadata: {name: own, labels: {app.kubernetes.io/name: rollcall}}, spec: {ports: [{port: 80}], selector: {rollcall.dev/accepting: 'true'}}")
	workload("Deployment", "restored", saved, probed)
	workload("Deployment", "gated-by-admission", "", plain)
	gatedPod("web-0", "ReplicaSet", "gated-by-admission")
	if got := w.runAsAdmin("leftovers"); !strings.HasSuffix(got, "Found no workload that depends on Rollcall.\nstatus 0\n") {
		t.Fatal(got)
	}

	w.createFromYAML("v1", "Service", "metadata: {name: adopted}, spec: {ports: [{port: 80}], selector: {rollcall.dev/accepting: 'true'}}")
	w.createFromYAML("v1", "Service", "metadata: {name: front}, spec: {ports: [{port: 80}], selector: {app: replaced}}")
	workload("Deployment", "replaced", saved, plain)
	workload("StatefulSet", "gated", "", gated)
	workload("DaemonSet", "removed", "", plain)
	gatedPod("db-0", "Database", "db")
	gatedPod("db-1", "Database", "db")
	got := w.runAsAdmin("leftovers")
	want := []string{"note  service/adopted", "FIX   deployment/replaced", "FIX   statefulset/gated", "FIX   daemonset/removed", "note  database/db", "status 1"}
	if !slices.Equal(regexp.MustCompile(`(?m)^(note|FIX|status) +\S+`).FindAllString(got, -1), want) || !strings.Contains(got, "adopt front -n im --undo --replace-liveness-probe") {
		t.Errorf("want %q, and the command that restores the probe:\n%s", want, got)
	}
}

func TestLeftoversUndoOnlyTheChangesOfARemovedInstallation(t *testing.T) {
	w := newTestEnv(t)
	claim := w.createFromYAML("rbac.authorization.k8s.io/v1", "ClusterRole", "metadata: {name: rollcall-default-installation, labels: {rollcall.dev/installation: other}}")
	t.Cleanup(func() { _ = w.kubeClient.Delete(context.WithoutCancel(t.Context()), claim) })
	installation := w.createFromYAML("v1", "ConfigMap", "metadata: {name: rollcall-installation, namespace: "+w.systemNamespace+"}")
	for name, label := range map[string]string{"ours": "rollcall.dev/installation: " + w.systemNamespace, "theirs": ""} {
		w.createFromYAML("rollcall.dev/v1alpha1", "Presence", "metadata: {name: "+name+", labels: {"+label+"}}, spec: {servers: {port: 80, selector: {matchLabels: {app: "+name+"}}}}")
		w.createPod(w.namespace, name, map[string]string{"app": name, "rollcall.dev/accepting": "false"})
	}
	if got := w.runAsAdmin("leftovers", "--undo") + w.runAsAdmin("leftovers"); !strings.Contains(got, "still installed") || !strings.Contains(got, "pod/ours") {
		t.Errorf("want no change while Rollcall is installed:\n%s", got)
	}
	if err := w.kubeClient.Delete(t.Context(), installation); err != nil {
		t.Fatal(err)
	}
	if got := w.runAsAdmin("leftovers", "--undo"); strings.Contains(got, "pod/ours") || !strings.Contains(got, "pod/theirs") {
		t.Errorf("want only the pod of the default installation to stay out of service:\n%s", got)
	}
}
