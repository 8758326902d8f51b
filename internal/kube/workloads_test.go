package kube

import (
	"testing"

	rbacv1 "k8s.io/api/rbac/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/kubernetes"
	"sigs.k8s.io/yaml"

	"github.com/rollcall-dev/rollcall/internal/adoption"
	"github.com/rollcall-dev/rollcall/test/controlplane"
)

const (
	appAndAcceptingLabels = `{app: a, rollcall.dev/accepting: "true"}`
	podTemplate           = `{metadata: {labels: ` + appAndAcceptingLabels + `}, spec: {containers: [{name: a, image: none}]}}`
)

// createWorkload creates a workload, and returns the owner reference that its pods would have.
func createWorkload(t *testing.T, api dynamic.Interface, namespace, resource, manifest string) metav1.OwnerReference {
	t.Helper()
	o := &unstructured.Unstructured{}
	if err := yaml.Unmarshal([]byte(manifest), &o.Object); err != nil {
		t.Fatal(err)
	}
	gv, err := schema.ParseGroupVersion(o.GetAPIVersion())
	if err != nil {
		t.Fatal(err)
	}
	o.SetGenerateName("a-")
	created, err := api.Resource(gv.WithResource(resource)).Namespace(namespace).Create(t.Context(), o, metav1.CreateOptions{})
	if err != nil {
		t.Fatal(err)
	}
	return *metav1.NewControllerRef(created, gv.WithKind(o.GetKind()))
}

func TestSelectorsOfAllWorkloadKindsAreRead(t *testing.T) {
	cp := controlplane.ForTest(t)
	if err := cp.InstallCRDs("testdata"); err != nil {
		t.Fatal(err)
	}
	api, err := dynamic.NewForConfig(cp.AdminConfig())
	if err != nil {
		t.Fatal(err)
	}
	namespace := cp.CreateNamespace(t, "owners")
	restricted := newRestrictedReader(t, cp)
	admin, err := NewWorkloadReader(cp.AdminConfig())
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		name, resource, manifest string
		selectsLabel             bool // the selector contains rollcall.dev/accepting
		forbidden                bool // the controller's default permissions aren't enough
	}{
		{"ReplicaSet", "replicasets", `{apiVersion: apps/v1, kind: ReplicaSet, spec: {selector: {matchLabels: ` + appAndAcceptingLabels + `}, template: ` + podTemplate + `}}`, true, false},
		{"StatefulSet", "statefulsets", `{apiVersion: apps/v1, kind: StatefulSet, spec: {serviceName: a, selector: {matchLabels: ` + appAndAcceptingLabels + `}, template: ` + podTemplate + `}}`, true, false},
		{"DaemonSet", "daemonsets", `{apiVersion: apps/v1, kind: DaemonSet, spec: {selector: {matchLabels: ` + appAndAcceptingLabels + `}, template: ` + podTemplate + `}}`, true, false},
		{"ReplicationController", "replicationcontrollers", `{apiVersion: v1, kind: ReplicationController, spec: {selector: ` + appAndAcceptingLabels + `, template: ` + podTemplate + `}}`, true, false},
		{"Job", "jobs", `{apiVersion: batch/v1, kind: Job, spec: {manualSelector: true, selector: {matchLabels: ` + appAndAcceptingLabels + `}, template: {metadata: {labels: ` + appAndAcceptingLabels + `}, spec: {restartPolicy: Never, containers: [{name: a, image: none}]}}}}`, true, false},
		{"Deployment", "deployments", `{apiVersion: apps/v1, kind: Deployment, spec: {selector: {matchLabels: {app: a}}, template: ` + podTemplate + `}}`, false, false},
		{"custom kind that can be scaled", "clonesets", `{apiVersion: owners.test/v1, kind: CloneSet, spec: {replicas: 1}, status: {selector: "app=a,rollcall.dev/accepting=true"}}`, true, false},
		{"custom kind with a selector", "podsetz", `{apiVersion: owners.test/v1, kind: PodSet, spec: {selector: {matchExpressions: [{key: rollcall.dev/accepting, operator: In, values: ["true"]}]}}}`, true, true},
		{"custom kind with plain labels", "podsetz", `{apiVersion: owners.test/v1, kind: PodSet, spec: {selector: ` + appAndAcceptingLabels + `}}`, true, true},
		{"custom kind without a selector", "clusters", `{apiVersion: owners.test/v1, kind: Cluster, spec: {instances: 3}}`, false, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			owner := createWorkload(t, api, namespace, c.resource, c.manifest)
			s, _, err := admin.Selector(t.Context(), namespace, owner)
			if err != nil || (s != nil && adoption.DependsOnAcceptingLabel(s)) != c.selectsLabel {
				t.Errorf("the selector is %v (error %v), want the label rollcall.dev/accepting in it: %t", s, err, c.selectsLabel)
			}
			if s, _, err := restricted.Selector(t.Context(), namespace, owner); apierrors.IsForbidden(err) != c.forbidden || !c.forbidden && (s != nil && adoption.DependsOnAcceptingLabel(s)) != c.selectsLabel {
				t.Errorf("with the controller's permissions, the selector is %v (error %v)", s, err)
			}
			owner.UID = "another"
			if s, _, err := admin.Selector(t.Context(), namespace, owner); err == nil {
				t.Errorf("got the selector %v of another object with the same name", s)
			}
		})
	}
	if s, fixed, err := restricted.Selector(t.Context(), namespace, metav1.OwnerReference{APIVersion: "v1", Kind: "Node", Name: "node-1"}); s != nil || !fixed || err != nil {
		t.Errorf("the selector of a Node is %v (fixed %t, error %v), want none", s, fixed, err)
	}
	if _, _, err := admin.Selector(t.Context(), namespace, metav1.OwnerReference{APIVersion: "owners.test/v1", Kind: "Unknown", Name: "a"}); err == nil {
		t.Error("got no error for an unknown kind")
	}
}

// newRestrictedReader returns a WorkloadReader with the permissions that the kubebuilder markers in reader.go list.
func newRestrictedReader(t *testing.T, cp *controlplane.ControlPlane) *WorkloadReader {
	t.Helper()
	kube, err := kubernetes.NewForConfig(cp.AdminConfig())
	if err != nil {
		t.Fatal(err)
	}
	role := &rbacv1.ClusterRole{Name: "owners", Rules: []rbacv1.PolicyRule{
		{APIGroups: []string{"*"}, Resources: []string{"*/scale"}, Verbs: []string{"get"}},
		{APIGroups: []string{"apps"}, Resources: []string{"daemonsets"}, Verbs: []string{"get"}},
		{APIGroups: []string{"batch"}, Resources: []string{"jobs"}, Verbs: []string{"get"}},
	}}
	if _, err := kube.RbacV1().ClusterRoles().Create(t.Context(), role, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	binding := &rbacv1.ClusterRoleBinding{
		Name: "owners", RoleRef: rbacv1.RoleRef{APIGroup: rbacv1.GroupName, Kind: "ClusterRole", Name: "owners"},
		Subjects: []rbacv1.Subject{{APIGroup: rbacv1.GroupName, Kind: rbacv1.UserKind, Name: "owners"}},
	}
	if _, err := kube.RbacV1().ClusterRoleBindings().Create(t.Context(), binding, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	config, err := cp.RESTConfig("owners")
	if err != nil {
		t.Fatal(err)
	}
	r, err := NewWorkloadReader(config)
	if err != nil {
		t.Fatal(err)
	}
	return r
}
