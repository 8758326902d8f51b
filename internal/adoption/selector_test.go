package adoption

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	policyv1 "k8s.io/api/policy/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/yaml"
)

func TestFindsSelectorsThatDependOnAcceptingLabel(t *testing.T) {
	for text, want := range map[string]bool{
		"":                                                  false,
		"app=web":                                           false,
		"app=web,rollcall.dev/accepting=true":               true,
		"rollcall.dev/accepting!=false":                     true,
		"rollcall.dev/accepting=false":                      true,
		"rollcall.dev/accepting in (true,yes)":              true,
		"rollcall.dev/accepting in (true,false)":            false,
		"rollcall.dev/accepting notin (true)":               true,
		"rollcall.dev/accepting":                            false, // the label exists with both values
		"!rollcall.dev/accepting":                           false, // doesn't match any pod with the label: see excludesAcceptingLabel
		"rollcall.dev/accepting=yes":                        false,
		"app=web,rollcall.dev/accepting,tier notin (front)": false,
	} {
		selector, err := labels.Parse(text)
		if err != nil {
			t.Fatal(err)
		}
		if got := DependsOnAcceptingLabel(selector); got != want {
			t.Errorf("%q: %v", text, got)
		}
		if got := excludesAcceptingLabel(selector); got != strings.HasPrefix(text, "!") && got != strings.Contains(text, "notin (true)") {
			t.Errorf("selector %q stops selecting a pod that gets the label: %v", text, got)
		}
	}
	if DependsOnAcceptingLabel(labels.Nothing()) {
		t.Error("a selector that picks nothing loses a pod")
	}
}

// selectorWithLabel returns a selector with the labels that kustomize's commonLabels adds.
func selectorWithLabel(app string) *metav1.LabelSelector {
	return &metav1.LabelSelector{MatchLabels: map[string]string{"app": app, acceptingLabelKey: labelValueTrue}}
}

func TestAWorkloadThatWouldLoseItsPodsIsRefused(t *testing.T) {
	ownedBy := func(kind string, b WorkloadSelector) func(*State) {
		return func(s *State) {
			for i := range s.Pods {
				s.Pods[i].OwnerReferences = controllerRefs(kind, "maker")
			}
			s.OtherWorkloadSelectors = map[types.UID]WorkloadSelector{"uid of maker": b}
		}
	}
	for _, tt := range []struct {
		name    string
		state   State
		change  func(*State)
		wantErr []string
	}{
		{"Deployment", deploymentState(), func(s *State) {
			s.Deployments[0].Spec.Selector, s.ReplicaSets[1].Spec.Selector = selectorWithLabel("web"), selectorWithLabel("web")
		}, []string{"deployment.apps/web selects its pods by the label", "kubectl delete deployment.apps/web -n shop --cascade=orphan", "kubectl rollout restart deployment.apps/web -n shop"}},
		{"ReplicaSet that an older Deployment has left", deploymentState(), func(s *State) {
			s.ReplicaSets[1].Spec.Selector = selectorWithLabel("web")
		}, []string{"replicaset.apps/web-1 selects its pods by the label", "kubectl rollout restart deployment.apps/web -n shop"}},
		{"ReplicaSet alone", deploymentState(), func(s *State) {
			s.Deployments, s.ReplicaSets[1].OwnerReferences, s.ReplicaSets[1].Spec.Selector = nil, nil, selectorWithLabel("web")
		}, []string{"kubectl delete replicaset.apps/web-1 -n shop --cascade=orphan"}},
		{"StatefulSet", statefulSetState("OnDelete"), func(s *State) { s.StatefulSets[0].Spec.Selector = selectorWithLabel("db") }, []string{"kubectl delete statefulset.apps/db -n shop --cascade=orphan"}},
		{"DaemonSet", daemonSetState("OnDelete"), func(s *State) { s.DaemonSets[0].Spec.Selector = selectorWithLabel("gw") }, []string{"kubectl delete daemonset.apps/gw -n shop --cascade=orphan"}},
		{"ReplicationController", deploymentState(), ownedBy("ReplicationController", WorkloadSelector{Selector: parseSelector(selectorWithLabel("web"))}), []string{"kubectl edit replicationcontroller/maker -n shop"}},
		{"Job", deploymentState(), ownedBy("Job", WorkloadSelector{Selector: parseSelector(selectorWithLabel("web"))}), []string{"job/maker selects its pods by the label"}},
		{"custom workload", deploymentState(), ownedBy("CloneSet", WorkloadSelector{Selector: parseSelector(selectorWithLabel("web"))}), []string{"cloneset/maker selects its pods by the label"}},
		{"selector that no pod with the label fits", statefulSetState("OnDelete"), func(s *State) {
			s.StatefulSets[0].Spec.Selector = &metav1.LabelSelector{MatchExpressions: []metav1.LabelSelectorRequirement{{Key: acceptingLabelKey, Operator: metav1.LabelSelectorOpDoesNotExist}}}
		}, []string{"statefulset.apps/db selects its pods by the label"}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			tt.change(&tt.state)
			if tt.state.StatefulSets == nil || tt.state.StatefulSets[0].Spec.Selector.MatchLabels != nil {
				for i := range tt.state.Pods {
					tt.state.Pods[i].Labels[acceptingLabelKey] = labelValueTrue
				}
			}
			p, err := NewPlan(tt.state, Options{AllowRestart: true})
			if err == nil {
				t.Fatalf("planned:\n%s", formatPlan(p, nil))
			}
			for _, wantErr := range append(tt.wantErr, "failover.divert to ReadinessGate") {
				if !strings.Contains(err.Error(), wantErr) {
					t.Errorf("%q lacks %q", err, wantErr)
				}
			}
		})
	}
}

func TestNoteNamesWorkloadWithUnreadableSelector(t *testing.T) {
	s := deploymentState()
	for i := range s.Pods {
		s.Pods[i].OwnerReferences, s.Pods[i].Labels[acceptingLabelKey] = controllerRefs("CloneSet", "maker"), labelValueTrue
	}
	s.OtherWorkloadSelectors = map[types.UID]WorkloadSelector{"uid of maker": {ReadError: "no permission"}}
	p, err := NewPlan(s, Options{})
	if notes := strings.Join(p.Notes, "\n"); err != nil || strings.Count(notes, "The selector of CloneSet maker can't be read: no permission. Make sure") != 1 {
		t.Errorf("%v, %q", err, notes)
	}
}

func TestUndoKeepsLabelThatWorkloadSelects(t *testing.T) {
	s := afterAdoption(statefulSetState("OnDelete"))
	s.StatefulSets[0].Spec.Selector = selectorWithLabel("db")
	p, err := NewPlan(s, Options{Undo: true})
	if err != nil {
		t.Fatal(err)
	}
	if len(p.Steps) != 1 || p.Steps[0].Changes[0].Object.Kind.Kind != "Service" || len(p.Notes) != 1 {
		t.Errorf("planned:\n%s", formatPlan(p, nil))
	}
}

func TestPodsAreLabelledFirstIfServiceSelectsLabel(t *testing.T) {
	unlabelled := func(s State) State {
		s.Service.Spec.Selector[acceptingLabelKey] = labelValueTrue
		return s
	}
	for _, tt := range []struct {
		name   string
		state  State
		change func(*State)
		note   string
	}{
		{"of a Deployment", unlabelled(deploymentState()), func(*State) {}, ""},
		{"of a Deployment in the middle of a rollout", unlabelled(deploymentState()), func(s *State) { s.ReplicaSets[0].Spec.Replicas = new(int32(1)) }, "is being rolled out"},
		{"of a StatefulSet whose pods would be restarted", unlabelled(statefulSetState("RollingUpdate")), func(*State) {}, "Add --restart"},
		{"of a workload that can't be changed", unlabelled(deploymentState()), func(s *State) {
			for i := range s.Pods {
				s.Pods[i].OwnerReferences = controllerRefs("CloneSet", "web")
			}
		}, "CloneSet web creates pod/web-1-a"},
		{"while pods are taken out of service by their readiness", withPresence(unlabelled(daemonSetState("OnDelete")), "ReadinessGate", 1), func(*State) {}, ""},
	} {
		t.Run(tt.name, func(t *testing.T) {
			tt.change(&tt.state)
			p, err := NewPlan(tt.state, Options{})
			if err != nil {
				t.Fatal(err)
			}
			if len(p.Steps) == 0 || len(p.Steps[0].Changes) != len(tt.state.Pods) || p.Steps[0].Changes[0].Object.Kind.Kind != "Pod" {
				t.Errorf("the pods aren't labelled first:\n%s", formatPlan(p, nil))
			}
			if notes := strings.Join(p.Notes, "\n"); !strings.Contains(notes, tt.note) {
				t.Errorf("%q lacks %q", notes, tt.note)
			}
		})
	}
}

// withHeadlessService makes the Service headless, so that it gives the pods of a StatefulSet DNS names.
func withHeadlessService(s State) State {
	s.Service.Spec.ClusterIP, s.NamespaceServices[0].Spec.ClusterIP = corev1.ClusterIPNone, corev1.ClusterIPNone
	for i := range s.Pods {
		s.Pods[i].Spec.Hostname, s.Pods[i].Spec.Subdomain = s.Pods[i].Name, "db"
	}
	return s
}

func TestDroppingPodDNSNamesNeedsOption(t *testing.T) {
	s := withHeadlessService(statefulSetState("OnDelete"))
	if _, err := NewPlan(s, Options{}); err == nil || !strings.Contains(err.Error(), "db-0.db") || !strings.Contains(err.Error(), "--drop-pod-names") {
		t.Errorf("got error %v", err)
	}
	if p, err := NewPlan(s, Options{AllowLosingPodDNSNames: true}); err != nil || len(p.Steps) == 0 || !strings.Contains(strings.Join(p.Notes, ""), "db-0.db") {
		t.Errorf("%v, %s", err, formatPlan(p, nil))
	}
	// This Service doesn't give the pods DNS names.
	all := newService("db-all", map[string]string{"app": "db"})
	all.Spec.ClusterIP = corev1.ClusterIPNone
	s.NamespaceServices = append(s.NamespaceServices, all)
	s.Service = all
	p, err := NewPlan(s, Options{})
	if err != nil || len(p.Steps) == 0 || !strings.Contains(strings.Join(p.Notes, ""), "Headless Service db gives these pods their DNS names") {
		t.Errorf("%v, %s", err, formatPlan(p, nil))
	}
}

func TestNotesNameOtherObjectsThatSelectLabel(t *testing.T) {
	s := deploymentState()
	s.DisruptionBudgets = []policyv1.PodDisruptionBudget{
		{ObjectMeta: objectMeta("budget"), Spec: policyv1.PodDisruptionBudgetSpec{Selector: selectorWithLabel("web")}},
		{ObjectMeta: objectMeta("harmless-budget"), Spec: policyv1.PodDisruptionBudgetSpec{Selector: &metav1.LabelSelector{MatchLabels: map[string]string{"app": "web"}}}},
		{ObjectMeta: objectMeta("others-budget"), Spec: policyv1.PodDisruptionBudgetSpec{Selector: selectorWithLabel("db")}},
	}
	s.NetworkPolicies = []networkingv1.NetworkPolicy{
		{ObjectMeta: objectMeta("isolates"), Spec: networkingv1.NetworkPolicySpec{PodSelector: *selectorWithLabel("web")}},
		{ObjectMeta: objectMeta("lets-in"), Spec: networkingv1.NetworkPolicySpec{Ingress: []networkingv1.NetworkPolicyIngressRule{{From: []networkingv1.NetworkPolicyPeer{{PodSelector: selectorWithLabel("web")}, {}}}}}},
		{ObjectMeta: objectMeta("harmless-policy")},
	}
	s.Pods[0].Spec.TopologySpreadConstraints = []corev1.TopologySpreadConstraint{{LabelSelector: selectorWithLabel("web")}, {}}
	p, err := NewPlan(s, Options{})
	if err != nil {
		t.Fatal(err)
	}
	notes := strings.Join(p.Notes, "\n")
	for _, part := range []string{"PodDisruptionBudget budget selects", "NetworkPolicy isolates selects", "NetworkPolicy lets-in allows", "topology spread constraints of pod web-1-a"} {
		if !strings.Contains(notes, part) {
			t.Errorf("%q lacks %q", notes, part)
		}
	}
	if strings.Contains(notes, "harmless") || strings.Contains(notes, "others") {
		t.Errorf("got a note about an object that doesn't select the label: %q", notes)
	}
}

// The examples must not change a Service. If its selector had the label, it would lose its
// endpoints until the pods have the label.
func TestExampleServicesDoNotSelectLabel(t *testing.T) {
	files, err := filepath.Glob("../../docs/examples/*/*.yaml")
	if err != nil || len(files) == 0 {
		t.Fatalf("no examples: %v", err)
	}
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		for document := range strings.SplitSeq(string(text), "\n---\n") {
			var s corev1.Service
			if err := yaml.Unmarshal([]byte(document), &s); err != nil {
				continue // not a Service
			}
			if _, selects := s.Spec.Selector[acceptingLabelKey]; s.Kind == "Service" && selects {
				t.Errorf("%s: Service %s selects %s", file, s.Name, acceptingLabelKey)
			}
		}
	}
}
