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

func TestBindsFindsSelectorsThatLosePodsOutOfService(t *testing.T) {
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
		"!rollcall.dev/accepting":                           false, // doesn't match any pod with the label: see forbids
		"rollcall.dev/accepting=yes":                        false,
		"app=web,rollcall.dev/accepting,tier notin (front)": false,
	} {
		selector, err := labels.Parse(text)
		if err != nil {
			t.Fatal(err)
		}
		if got := Binds(selector); got != want {
			t.Errorf("%q: %v", text, got)
		}
		if got := forbids(selector); got != strings.HasPrefix(text, "!") && got != strings.Contains(text, "notin (true)") {
			t.Errorf("selector %q stops selecting a pod that gets the label: %v", text, got)
		}
	}
	if Binds(labels.Nothing()) {
		t.Error("a selector that picks nothing loses a pod")
	}
}

// commonly returns a selector with the labels that kustomize's commonLabels adds.
func commonly(app string) *metav1.LabelSelector {
	return &metav1.LabelSelector{MatchLabels: map[string]string{"app": app, key: on}}
}

func TestAWorkloadThatWouldLoseItsPodsIsRefused(t *testing.T) {
	made := func(kind string, b Binding) func(*State) {
		return func(s *State) {
			for i := range s.Pods {
				s.Pods[i].OwnerReferences = by(kind, "maker")
			}
			s.Bindings = map[types.UID]Binding{"uid of maker": b}
		}
	}
	for _, tt := range []struct {
		name   string
		state  State
		change func(*State)
		says   []string
	}{
		{"Deployment", shop(), func(s *State) {
			s.Deployments[0].Spec.Selector, s.ReplicaSets[1].Spec.Selector = commonly("web"), commonly("web")
		}, []string{"deployment.apps/web selects its pods by the label", "kubectl delete deployment.apps/web -n shop --cascade=orphan", "kubectl rollout restart deployment.apps/web -n shop"}},
		{"ReplicaSet that an older Deployment has left", shop(), func(s *State) {
			s.ReplicaSets[1].Spec.Selector = commonly("web")
		}, []string{"replicaset.apps/web-1 selects its pods by the label", "kubectl rollout restart deployment.apps/web -n shop"}},
		{"ReplicaSet alone", shop(), func(s *State) {
			s.Deployments, s.ReplicaSets[1].OwnerReferences, s.ReplicaSets[1].Spec.Selector = nil, nil, commonly("web")
		}, []string{"kubectl delete replicaset.apps/web-1 -n shop --cascade=orphan"}},
		{"StatefulSet", database("OnDelete"), func(s *State) { s.StatefulSets[0].Spec.Selector = commonly("db") }, []string{"kubectl delete statefulset.apps/db -n shop --cascade=orphan"}},
		{"DaemonSet", gateway("OnDelete"), func(s *State) { s.DaemonSets[0].Spec.Selector = commonly("gw") }, []string{"kubectl delete daemonset.apps/gw -n shop --cascade=orphan"}},
		{"ReplicationController", shop(), made("ReplicationController", Binding{Selector: selectorOf(commonly("web"))}), []string{"kubectl edit replicationcontroller/maker -n shop"}},
		{"Job", shop(), made("Job", Binding{Selector: selectorOf(commonly("web"))}), []string{"job/maker selects its pods by the label"}},
		{"custom workload", shop(), made("CloneSet", Binding{Selector: selectorOf(commonly("web"))}), []string{"cloneset/maker selects its pods by the label"}},
		{"selector that no pod with the label fits", database("OnDelete"), func(s *State) {
			s.StatefulSets[0].Spec.Selector = &metav1.LabelSelector{MatchExpressions: []metav1.LabelSelectorRequirement{{Key: key, Operator: metav1.LabelSelectorOpDoesNotExist}}}
		}, []string{"statefulset.apps/db selects its pods by the label"}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			tt.change(&tt.state)
			if tt.state.StatefulSets == nil || tt.state.StatefulSets[0].Spec.Selector.MatchLabels != nil {
				for i := range tt.state.Pods {
					tt.state.Pods[i].Labels[key] = on
				}
			}
			p, err := New(tt.state, Options{Restart: true})
			if err == nil {
				t.Fatalf("planned:\n%s", words(p, nil))
			}
			for _, says := range append(tt.says, "failover.divert to ReadinessGate") {
				if !strings.Contains(err.Error(), says) {
					t.Errorf("%q lacks %q", err, says)
				}
			}
		})
	}
}

func TestNoteNamesWorkloadWithUnreadableSelector(t *testing.T) {
	s := shop()
	for i := range s.Pods {
		s.Pods[i].OwnerReferences, s.Pods[i].Labels[key] = by("CloneSet", "maker"), on
	}
	s.Bindings = map[types.UID]Binding{"uid of maker": {Unread: "no permission"}}
	p, err := New(s, Options{})
	if said := strings.Join(p.Notes, "\n"); err != nil || strings.Count(said, "The selector of CloneSet maker can't be read: no permission. Make sure") != 1 {
		t.Errorf("%v, %q", err, said)
	}
}

func TestUndoKeepsLabelThatWorkloadSelects(t *testing.T) {
	s := adopted(database("OnDelete"))
	s.StatefulSets[0].Spec.Selector = commonly("db")
	p, err := New(s, Options{Undo: true})
	if err != nil {
		t.Fatal(err)
	}
	if len(p.Steps) != 1 || p.Steps[0].Changes[0].Object.Kind.Kind != "Service" || len(p.Notes) != 1 {
		t.Errorf("planned:\n%s", words(p, nil))
	}
}

func TestPodsAreLabelledFirstIfServiceSelectsLabel(t *testing.T) {
	unlabelled := func(s State) State {
		s.Service.Spec.Selector[key] = on
		return s
	}
	for _, tt := range []struct {
		name   string
		state  State
		change func(*State)
		note   string
	}{
		{"of a Deployment", unlabelled(shop()), func(*State) {}, ""},
		{"of a Deployment in the middle of a rollout", unlabelled(shop()), func(s *State) { s.ReplicaSets[0].Spec.Replicas = new(int32(1)) }, "is being rolled out"},
		{"of a StatefulSet whose pods would be restarted", unlabelled(database("RollingUpdate")), func(*State) {}, "Add --restart"},
		{"of a workload that can't be changed", unlabelled(shop()), func(s *State) {
			for i := range s.Pods {
				s.Pods[i].OwnerReferences = by("CloneSet", "web")
			}
		}, "CloneSet web creates pod/web-1-a"},
		{"while pods are taken out of service by their readiness", diverting(unlabelled(gateway("OnDelete")), "ReadinessGate", 1), func(*State) {}, ""},
	} {
		t.Run(tt.name, func(t *testing.T) {
			tt.change(&tt.state)
			p, err := New(tt.state, Options{})
			if err != nil {
				t.Fatal(err)
			}
			if len(p.Steps) == 0 || len(p.Steps[0].Changes) != len(tt.state.Pods) || p.Steps[0].Changes[0].Object.Kind.Kind != "Pod" {
				t.Errorf("the pods aren't labelled first:\n%s", words(p, nil))
			}
			if said := strings.Join(p.Notes, "\n"); !strings.Contains(said, tt.note) {
				t.Errorf("%q lacks %q", said, tt.note)
			}
		})
	}
}

// The pods of a StatefulSet have DNS names in its headless Service.
func headless(s State) State {
	s.Service.Spec.ClusterIP, s.Services[0].Spec.ClusterIP = corev1.ClusterIPNone, corev1.ClusterIPNone
	for i := range s.Pods {
		s.Pods[i].Spec.Hostname, s.Pods[i].Spec.Subdomain = s.Pods[i].Name, "db"
	}
	return s
}

func TestDroppingPodDNSNamesNeedsOption(t *testing.T) {
	s := headless(database("OnDelete"))
	if _, err := New(s, Options{}); err == nil || !strings.Contains(err.Error(), "db-0.db") || !strings.Contains(err.Error(), "--drop-pod-names") {
		t.Errorf("got error %v", err)
	}
	if p, err := New(s, Options{DropPodNames: true}); err != nil || len(p.Steps) == 0 || !strings.Contains(strings.Join(p.Notes, ""), "db-0.db") {
		t.Errorf("%v, %s", err, words(p, nil))
	}
	// This Service doesn't give the pods DNS names.
	all := service("db-all", map[string]string{"app": "db"})
	all.Spec.ClusterIP = corev1.ClusterIPNone
	s.Services = append(s.Services, all)
	s.Service = all
	p, err := New(s, Options{})
	if err != nil || len(p.Steps) == 0 || !strings.Contains(strings.Join(p.Notes, ""), "Headless Service db gives these pods their DNS names") {
		t.Errorf("%v, %s", err, words(p, nil))
	}
}

func TestNotesNameOtherObjectsThatSelectLabel(t *testing.T) {
	s := shop()
	s.Budgets = []policyv1.PodDisruptionBudget{
		{ObjectMeta: meta("budget"), Spec: policyv1.PodDisruptionBudgetSpec{Selector: commonly("web")}},
		{ObjectMeta: meta("harmless-budget"), Spec: policyv1.PodDisruptionBudgetSpec{Selector: &metav1.LabelSelector{MatchLabels: map[string]string{"app": "web"}}}},
		{ObjectMeta: meta("others-budget"), Spec: policyv1.PodDisruptionBudgetSpec{Selector: commonly("db")}},
	}
	s.Policies = []networkingv1.NetworkPolicy{
		{ObjectMeta: meta("isolates"), Spec: networkingv1.NetworkPolicySpec{PodSelector: *commonly("web")}},
		{ObjectMeta: meta("lets-in"), Spec: networkingv1.NetworkPolicySpec{Ingress: []networkingv1.NetworkPolicyIngressRule{{From: []networkingv1.NetworkPolicyPeer{{PodSelector: commonly("web")}, {}}}}}},
		{ObjectMeta: meta("harmless-policy")},
	}
	s.Pods[0].Spec.TopologySpreadConstraints = []corev1.TopologySpreadConstraint{{LabelSelector: commonly("web")}, {}}
	p, err := New(s, Options{})
	if err != nil {
		t.Fatal(err)
	}
	said := strings.Join(p.Notes, "\n")
	for _, part := range []string{"PodDisruptionBudget budget selects", "NetworkPolicy isolates selects", "NetworkPolicy lets-in allows", "topology spread constraints of pod web-1-a"} {
		if !strings.Contains(said, part) {
			t.Errorf("%q lacks %q", said, part)
		}
	}
	if strings.Contains(said, "harmless") || strings.Contains(said, "others") {
		t.Errorf("got a note about an object that doesn't select the label: %q", said)
	}
}

// The examples must not change a Service. If its selector had the label, it would lose its
// endpoints until the pods have the label.
func TestExampleServicesDoNotSelectLabel(t *testing.T) {
	files, err := filepath.Glob("../../../docs/examples/*/*.yaml")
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
				continue // not a Presence
			}
			if _, selects := s.Spec.Selector[key]; s.Kind == "Service" && selects {
				t.Errorf("%s: Service %s selects %s", file, s.Name, key)
			}
		}
	}
}
