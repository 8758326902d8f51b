package adoption

import (
	"flag"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

var rewriteGolden = flag.Bool("rewrite", false, "write the plans into testdata")

// formatPlan returns everything that the user reads about a plan.
func formatPlan(p Plan, err error) string {
	if err != nil {
		return "refused: " + err.Error() + "\n"
	}
	var b strings.Builder
	for _, n := range p.Notes {
		b.WriteString("note: " + n + "\n")
	}
	b.WriteString(p.Diff())
	if b.Len() == 0 {
		return "nothing\n"
	}
	return b.String()
}

func TestPlansMatchGoldenFiles(t *testing.T) {
	withLivenessProbe := func(s State, change ...func(*v1alpha1.Presence)) State {
		s = withPresence(s, v1alpha1.DivertReadinessGate, len(s.Pods))
		s.Presences[0].Spec.Servers.Failover.Mode = v1alpha1.ModeAutomatic
		s.Presences[0].Spec.Servers.Port = intstr.FromInt32(80)
		for _, f := range change {
			f(&s.Presences[0])
		}
		probe := corev1.Probe{HTTPGet: &corev1.HTTPGetAction{Path: "/live", Port: intstr.FromInt32(80)}, PeriodSeconds: 10, FailureThreshold: 3}
		for i := range s.Deployments {
			s.Deployments[i].Spec.Template.Spec.Containers[0].LivenessProbe = &probe
		}
		for i := range s.Rollouts { // as in the user's manifest, without Kubernetes' defaults
			containers, _, _ := unstructured.NestedSlice(s.Rollouts[i].Object, "spec", "template", "spec", "containers")
			containers[0].(map[string]any)["ports"] = []any{map[string]any{"name": "web", "containerPort": int64(80)}}
			containers[0].(map[string]any)["livenessProbe"] = map[string]any{"initialDelaySeconds": int64(0), "httpGet": map[string]any{"path": "/live", "port": "web"}}
			_ = unstructured.SetNestedSlice(s.Rollouts[i].Object, containers, "spec", "template", "spec", "containers")
		}
		return s
	}
	replaceProbe := Options{ReplaceLivenessProbe: true}
	withRestart := func(p *v1alpha1.Presence) {
		p.Spec.Servers.Failover.Restart = &v1alpha1.RestartPolicy{After: metav1.Duration{Duration: 30 * time.Second}}
	}
	addGatewayPod := func(s *State) {
		s.Pods = append(s.Pods, newPod("gw-y", map[string]string{"app": "gw"}, controllerRefs("DaemonSet", "gw")))
	}
	labelledOff := func(s *State) { s.Pods[0].Labels[acceptingLabelKey] = labelValueFalse }
	for _, tt := range []struct {
		name   string
		o      Options
		state  State
		change func(*State)
	}{
		{"a-liveness-probe", replaceProbe, withLivenessProbe(deploymentState()), nil},
		{"a-liveness-probe-with-restart-set", replaceProbe, withLivenessProbe(deploymentState(), withRestart), nil},
		{"a-liveness-probe-and-no-permission", replaceProbe, withLivenessProbe(deploymentState(), withRestart, func(p *v1alpha1.Presence) { p.Status.Reason = v1alpha1.ReasonMayNotEvict }), nil},
		{"a-liveness-probe-and-another-problem", replaceProbe, withLivenessProbe(deploymentState(), withRestart, func(p *v1alpha1.Presence) { p.Status.Reason = "NotGated" }), nil},
		{"a-liveness-probe-and-no-controller", replaceProbe, withLivenessProbe(deploymentState(), withRestart, func(p *v1alpha1.Presence) { p.Generation = 2 }), nil},
		{"a-liveness-probe-in-mode-advise", replaceProbe, withLivenessProbe(deploymentState(), func(p *v1alpha1.Presence) { p.Spec.Servers.Failover.Mode = v1alpha1.ModeAdvise }), nil},
		{"a-liveness-probe-and-a-derived-presence", replaceProbe, withLivenessProbe(deploymentState(), func(p *v1alpha1.Presence) {
			p.Labels, p.Spec.Servers.Service = map[string]string{v1alpha1.DerivedLabel: "true"}, "web"
		}), nil},
		{"a-liveness-probe-and-the-mode-of-a-label", replaceProbe, withLivenessProbe(deploymentState(), func(p *v1alpha1.Presence) {
			p.Status.FromService = &v1alpha1.ServiceSettings{LabelSettings: &runtime.RawExtension{Raw: []byte(`{"failover": {"mode": "Automatic"}}`)}}
		}), nil},
		{"a-liveness-probe-without-a-presence", replaceProbe, deploymentState(), nil},
		{"a-liveness-probe-of-one-pod", replaceProbe, withLivenessProbe(deploymentState()), func(s *State) { s.Pods = s.Pods[:1] }},
		{"a-liveness-probe-with-divert-none", replaceProbe, withLivenessProbe(deploymentState(), func(p *v1alpha1.Presence) { p.Spec.Servers.Failover.Divert = v1alpha1.DivertNone }), nil},
		{"a-liveness-probe-on-another-port", replaceProbe, withLivenessProbe(deploymentState(), func(p *v1alpha1.Presence) { p.Spec.Servers.Probe.Port = new(intstr.FromInt32(9000)) }), nil},
		{"a-liveness-probe-of-a-rollout", replaceProbe, withLivenessProbe(rolloutState(t, false)), nil},
		{"a-liveness-probe-of-a-rollout-restored", Options{ReplaceLivenessProbe: true, Undo: true}, withLivenessProbe(rolloutState(t, false), withRestart), func(s *State) {
			template := s.Rollouts[0].Object["spec"].(map[string]any)["template"].(map[string]any)
			delete(template["spec"].(map[string]any)["containers"].([]any)[0].(map[string]any), "livenessProbe")
			_ = unstructured.SetNestedField(template, `{"container":"main","probe":{"httpGet":{"path":"/live","port":"web"}}}`, "metadata", "annotations", SavedLivenessProbeAnnotation)
			s.Presences[0].Annotations = map[string]string{RestartAfterAnnotation: "30s"}
		}},
		{"a-liveness-probe-of-an-unknown-container", replaceProbe, withLivenessProbe(deploymentState()), func(s *State) {
			spec := &s.Deployments[0].Spec.Template.Spec
			spec.Containers = append(spec.Containers, corev1.Container{Name: "proxy"})
			s.Presences[0].Spec.Servers.Port = intstr.FromString("web")
		}},
		{"no-liveness-probe", replaceProbe, withLivenessProbe(statefulSetState("OnDelete")), nil},
		{"a-deployment", Options{}, deploymentState(), nil},
		{"a-deployment-undone", Options{Undo: true}, afterAdoption(deploymentState()), nil},
		{"a-deployment-done-already", Options{}, afterAdoption(deploymentState()), nil},
		{"a-deployment-never-adopted-undone", Options{Undo: true}, deploymentState(), nil},
		{"a-deployment-left-in-the-middle", Options{}, deploymentState(), func(s *State) {
			s.Deployments[0].Spec.Paused, s.Deployments[0].Labels = true, map[string]string{PausedByAdoptionLabel: labelValueTrue}
			s.ReplicaSets[1].Spec.Template.Labels[acceptingLabelKey] = labelValueTrue
		}},
		{"a-deployment-left-in-the-middle-undone", Options{Undo: true}, deploymentState(), func(s *State) {
			s.Deployments[0].Spec.Paused, s.Deployments[0].Labels = true, map[string]string{PausedByAdoptionLabel: labelValueTrue}
			s.ReplicaSets[1].Spec.Template.Labels[acceptingLabelKey] = labelValueTrue
		}},
		{"a-deployment-that-a-person-paused", Options{}, deploymentState(), func(s *State) { s.Deployments[0].Spec.Paused = true }},
		{"a-deployment-that-another-makes", Options{}, deploymentState(), func(s *State) {
			s.Deployments[0].OwnerReferences = controllerRefs("Shop", "shop")
		}},
		{"a-rollout", Options{}, rolloutState(t, false), nil},
		{"a-rollout-undone", Options{Undo: true}, rolloutState(t, false), func(s *State) {
			*s = afterAdoption(*s)
			_ = unstructured.SetNestedField(s.Rollouts[0].Object, labelValueTrue, "spec", "template", "metadata", "labels", acceptingLabelKey)
		}},
		{"a-rollout-of-a-deployment", Options{}, rolloutState(t, true), nil},
		{"a-statefulset-ondelete", Options{}, statefulSetState("OnDelete"), nil},
		{"a-statefulset-restarted", Options{AllowRestart: true}, statefulSetState("RollingUpdate"), nil},
		{"a-statefulset-undone", Options{AllowRestart: true, Undo: true}, afterAdoption(statefulSetState("RollingUpdate")), nil},
		{"a-daemonset-ondelete", Options{}, daemonSetState("OnDelete"), nil},
		{"a-daemonset-restarted", Options{AllowRestart: true}, daemonSetState("RollingUpdate"), addGatewayPod},
		{"a-replicaset-alone", Options{}, deploymentState(), func(s *State) {
			s.Deployments, s.ReplicaSets[1].OwnerReferences = nil, nil
		}},
		{"a-pod-alone", Options{}, deploymentState(), func(s *State) { s.Pods, s.Pods[0].OwnerReferences = s.Pods[:1], nil }},
		{"a-pod-out-of-service", Options{}, deploymentState(), labelledOff},
		{"a-pod-out-of-service-undone", Options{Undo: true}, afterAdoption(deploymentState()), labelledOff},
		{"a-pod-of-another-kind-with-the-label", Options{}, deploymentState(), func(s *State) {
			s.Pods, s.Pods[0].OwnerReferences = s.Pods[:1], controllerRefs("Job", "batch")
			s.Pods[0].Labels[acceptingLabelKey] = labelValueTrue
		}},
		{"another-service-leads-there", Options{}, deploymentState(), func(s *State) {
			headless := newService("web-headless", map[string]string{"app": "web"})
			headless.Spec.ClusterIP = corev1.ClusterIPNone
			s.NamespaceServices = append(s.NamespaceServices, newService("web-internal", map[string]string{"app": "web"}), headless)
		}},
		{"another-service-follows-undone", Options{Undo: true}, afterAdoption(deploymentState()), func(s *State) {
			s.NamespaceServices = append(s.NamespaceServices, newService("web-internal", map[string]string{"app": "web", acceptingLabelKey: labelValueTrue}))
		}},
		{"no-pods-undone", Options{Undo: true}, afterAdoption(deploymentState()), func(s *State) { s.Pods = nil }},
		{"a-presence-that-leads-nobody-past", Options{}, withPresence(daemonSetState("OnDelete"), v1alpha1.DivertNone, 0), nil},
		{"a-presence-that-uses-endpointslices", Options{}, withPresence(deploymentState(), v1alpha1.DivertEndpointSlice, 0), nil},
		{"a-presence-that-goes-by-labels", Options{}, withPresence(daemonSetState("OnDelete"), v1alpha1.DivertLabel, 0), nil},
		{"pods-with-the-readiness-gate", Options{}, withPresence(deploymentState(), v1alpha1.DivertReadinessGate, 2), nil},
		{"pods-that-got-the-readiness-gate", Options{}, withPresence(deploymentState(), "", 2), nil},
		{"pods-that-get-the-readiness-gate", Options{}, withPresence(daemonSetState("OnDelete"), "", 0), nil},
		{"pods-with-the-readiness-gate-undone", Options{Undo: true}, withPresence(afterAdoption(daemonSetState("OnDelete")), v1alpha1.DivertReadinessGate, 1), nil},
		{"a-presence-that-is-not-honoured", Options{}, withPresence(daemonSetState("OnDelete"), v1alpha1.DivertReadinessGate, 0), func(s *State) {
			s.Presences[0].Status.Conditions = []metav1.Condition{{Type: v1alpha1.ConditionAccepted, Status: metav1.ConditionFalse}}
		}},
		{"a-straggler", Options{}, afterAdoption(deploymentState()), func(s *State) { delete(s.Pods[1].Labels, acceptingLabelKey) }},
		{"pods-that-have-ended-are-none", Options{}, afterAdoption(deploymentState()), func(s *State) {
			delete(s.Pods[1].Labels, acceptingLabelKey)
			s.Pods[1].Status.Phase = corev1.PodFailed
		}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			if tt.change != nil {
				tt.change(&tt.state)
			}
			got := formatPlan(NewPlan(tt.state, tt.o))
			path := filepath.Join("testdata", tt.name+".txt")
			if *rewriteGolden {
				if err := os.WriteFile(path, []byte(got), 0o644); err != nil {
					t.Fatal(err)
				}
			}
			want, err := os.ReadFile(path)
			if err != nil {
				t.Fatal(err)
			}
			if d := cmp.Diff(string(want), got); d != "" {
				t.Errorf("%s (-rewrite renews it): %s", path, d)
			}
		})
	}
}

func TestImpossiblePlanReturnsOneLineError(t *testing.T) {
	addGatewayPod := func(s *State) {
		s.Pods = append(s.Pods, newPod("gw-y", map[string]string{"app": "gw"}, controllerRefs("DaemonSet", "gw")))
	}
	for _, tt := range []struct {
		name    string
		o       Options
		state   State
		change  func(*State)
		wantErr string
	}{
		{"a Service without pods of its own", Options{}, deploymentState(), func(s *State) { s.Service.Spec.Selector = nil }, "has no spec.selector"},
		{"a Service of type ExternalName", Options{}, deploymentState(), func(s *State) {
			s.Service.Spec.Type, s.Service.Spec.ExternalName = corev1.ServiceTypeExternalName, "web.example"
		}, "adopt the Service that selects the pods"},
		{"a Service that selects the label alone", Options{Undo: true}, deploymentState(), func(s *State) {
			s.Service.Spec.Selector = map[string]string{acceptingLabelKey: labelValueTrue}
		}, "add another label of its pods"},
		{"a Service that selects pods out of service", Options{}, deploymentState(), func(s *State) { s.Service.Spec.Selector[acceptingLabelKey] = labelValueFalse }, "kubectl edit service web -n shop"},
		{"no pods", Options{}, deploymentState(), func(s *State) { s.Pods = nil }, "start its pods"},
		{"all pods out of service", Options{}, deploymentState(), func(s *State) {
			for i := range s.Pods {
				s.Pods[i].Labels[acceptingLabelKey] = labelValueFalse
			}
		}, "would have no endpoints"},
		{"all that are ready out of service", Options{}, deploymentState(), func(s *State) {
			s.Pods[0].Labels[acceptingLabelKey] = labelValueFalse
			s.Pods[1].Status.Conditions = nil
		}, "would have no endpoints"},
		{"a value that means nothing", Options{}, deploymentState(), func(s *State) { s.Pods[1].Labels[acceptingLabelKey] = "yes" }, "kubectl label pod web-1-b -n shop rollcall.dev/accepting-"},
		{"undone while a pod is out of service", Options{Undo: true}, afterAdoption(deploymentState()), func(s *State) { s.Pods[1].Labels[acceptingLabelKey] = labelValueFalse }, "delete the Failover or the pod"},
		{"a template that makes pods out of service", Options{}, deploymentState(), func(s *State) {
			s.Deployments[0].Spec.Template.Labels[acceptingLabelKey] = labelValueFalse
		}, `Set it to "true", or remove it`},
		{"a Deployment in the middle of a rollout", Options{}, deploymentState(), func(s *State) { s.ReplicaSets[0].Spec.Replicas = new(int32(1)) }, "kubectl rollout status deployment/web -n shop"},
		{"a Deployment whose rollout has not begun", Options{}, deploymentState(), func(s *State) {
			s.Deployments[0].Spec.Template.Spec.Containers[0].Image = "web:3"
		}, "is being rolled out"},
		{"a template with the label, and not all pods are of it", Options{}, deploymentState(), func(s *State) {
			s.Deployments[0].Spec.Template.Labels[acceptingLabelKey] = labelValueTrue
		}, "is being rolled out"},
		{"a Deployment that a user paused with changes", Options{}, deploymentState(), func(s *State) {
			s.Deployments[0].Spec.Paused = true
			s.Deployments[0].Spec.Template.Spec.Containers[0].Image = "web:3"
		}, "Resume it"},
		{"an older revision that Kubernetes would go back to", Options{}, deploymentState(), func(s *State) {
			s.ReplicaSets[0].Spec.Template.Spec.Containers[0].Image = "web:2"
			s.ReplicaSets[0].Spec.Template.Labels[acceptingLabelKey] = labelValueTrue
		}, "kubectl delete replicaset web-0 -n shop"},
		{"a Rollout that is being rolled out", Options{}, rolloutState(t, false), func(s *State) {
			_ = unstructured.SetNestedField(s.Rollouts[0].Object, "later", "status", "currentPodHash")
		}, "kubectl argo rollouts status web -n shop"},
		{"a Rollout whose pods restart", Options{}, rolloutState(t, false), func(s *State) {
			_ = unstructured.SetNestedMap(s.Rollouts[0].Object, map[string]any{}, "spec", "strategy", "canary", "antiAffinity")
		}, "has spec.strategy.canary.antiAffinity"},
		{"a Rollout beside the Deployment that it refers to", Options{}, rolloutState(t, true), func(s *State) {
			extra := s.ReplicaSets[1]
			extra.UID, extra.OwnerReferences = "uid of web-beside", controllerRefs("Deployment", "web")
			s.ReplicaSets = append(s.ReplicaSets, extra)
		}, "kubectl scale deployment.apps/web -n shop --replicas=0"},
		{"a StatefulSet that would be restarted", Options{}, statefulSetState("RollingUpdate"), nil, "Add --restart"},
		{"a StatefulSet with a partition", Options{AllowRestart: true}, statefulSetState("RollingUpdate"), func(s *State) {
			s.StatefulSets[0].Spec.UpdateStrategy.RollingUpdate = partitionedUpdate(1)
		}, "partition 1"},
		{"a StatefulSet in the middle of a rollout", Options{}, statefulSetState("RollingUpdate"), func(s *State) {
			s.StatefulSets[0].Spec.Template.Labels[acceptingLabelKey] = labelValueTrue
			s.StatefulSets[0].Status.UpdateRevision = "db-2"
		}, "kubectl rollout status statefulset/db -n shop"},
		{"a DaemonSet that would be restarted", Options{}, daemonSetState("RollingUpdate"), addGatewayPod, "Add --restart"},
		{"a DaemonSet whose only pod would be restarted", Options{AllowRestart: true}, daemonSetState("RollingUpdate"), nil, "service/gw would have no endpoints meanwhile"},
		{"a DaemonSet whose pods would all be restarted at once", Options{AllowRestart: true}, daemonSetState("RollingUpdate"), func(s *State) {
			addGatewayPod(s)
			s.DaemonSets[0].Spec.UpdateStrategy.RollingUpdate = &appsv1.RollingUpdateDaemonSet{MaxUnavailable: new(intstr.FromString("100%"))}
		}, "service/gw would have no endpoints meanwhile"},
		{"a StatefulSet whose only ready pod would be restarted", Options{AllowRestart: true}, statefulSetState("RollingUpdate"), func(s *State) { s.Pods[0].Status.Conditions = nil }, "service/db would have no endpoints meanwhile"},
		{"pods that lack the readiness gate", Options{AllowRestart: true}, withPresence(deploymentState(), v1alpha1.DivertReadinessGate, 1), nil,
			"pod/web-1-b has no readiness gate. Add conditionType: rollcall.dev/accepting to spec.readinessGates in the pod template of Deployment web"},
		{"a Service that routes to pods that aren't Ready", Options{}, withPresence(deploymentState(), v1alpha1.DivertReadinessGate, 2), func(s *State) {
			s.Service.Spec.PublishNotReadyAddresses = true
		}, "Remove publishNotReadyAddresses from the Service"},
		{"a pod alone that lacks the readiness gate", Options{}, withPresence(deploymentState(), v1alpha1.DivertReadinessGate, 0), func(s *State) { s.Pods[0].OwnerReferences = nil }, "of the manifest that creates it"},
		{"pods of a StatefulSet that lack the readiness gate", Options{}, withPresence(statefulSetState("OnDelete"), v1alpha1.DivertReadinessGate, 0), nil, "of StatefulSet db"},
		{"a pod that something else makes", Options{}, deploymentState(), func(s *State) { s.Pods[0].OwnerReferences = controllerRefs("Job", "batch") }, "Job batch creates pod/web-1-a"},
		{"a ReplicaSet that something else makes", Options{}, deploymentState(), func(s *State) {
			s.ReplicaSets[1].OwnerReferences = controllerRefs("Rollout", "web-rollout")
		}, "Rollout web-rollout creates pod/web-1-a"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			if tt.change != nil {
				tt.change(&tt.state)
			}
			p, err := NewPlan(tt.state, tt.o)
			if err == nil {
				t.Fatalf("planned:\n%s", formatPlan(p, nil))
			}
			if got := err.Error(); !strings.Contains(got, tt.wantErr) || strings.Contains(got, "\n") {
				t.Errorf("%q lacks %q", got, tt.wantErr)
			}
		})
	}
}

func TestNewUnlabelledPodBlocksLastStep(t *testing.T) {
	s := deploymentState()
	plan, err := NewPlan(s, Options{})
	if err != nil {
		t.Fatal(err)
	}
	for i := range plan.Steps[:len(plan.Steps)-1] {
		applyStep(t, &s, plan.Steps[i])
	}
	left, err := NewPlan(s, Options{})
	if err != nil {
		t.Fatal(err)
	}
	if err := left.CheckPrerequisites(); err != nil || len(left.Steps) != 1 || !left.Steps[0].NeedsPrerequisiteCheck {
		t.Fatalf("after all steps but the last, got error %v and the remaining steps:\n%s", err, left.Diff())
	}
	s.Pods = append(s.Pods, newPod("web-1-c", map[string]string{"app": "web"}, s.Pods[0].OwnerReferences))
	left, err = NewPlan(s, Options{})
	if err != nil {
		t.Fatal(err)
	}
	if err := left.CheckPrerequisites(); err == nil || !strings.Contains(err.Error(), "pod/web-1-c") {
		t.Errorf("a new pod has no label, but the last step isn't refused: got error %v", err)
	}
}

func TestHeldNamesDeploymentThatFailureLeavesPaused(t *testing.T) {
	plan, err := NewPlan(deploymentState(), Options{})
	if err != nil {
		t.Fatal(err)
	}
	// The steps change the pods, pause the Deployment, change the ReplicaSets, resume the
	// Deployment, and change the Service.
	for failed, want := range []string{"", "deployment.apps/web", "deployment.apps/web", "deployment.apps/web", ""} {
		if got := plan.DeploymentLeftPaused(failed); got != want {
			t.Errorf("after a failure in step %d: %q, want %q", failed+1, got, want)
		}
	}
}

func TestManifestOfRolloutKeepsItsContainers(t *testing.T) {
	s := withPresence(rolloutState(t, false), v1alpha1.DivertReadinessGate, 2)
	containers := []any{map[string]any{"name": "main", "image": "web:2", "livenessProbe": map[string]any{"tcpSocket": map[string]any{"port": int64(80)}}}}
	if err := unstructured.SetNestedSlice(s.Rollouts[0].Object, containers, "spec", "template", "spec", "containers"); err != nil {
		t.Fatal(err)
	}
	all, notes, err := ManifestPatches(s, Options{ReplaceLivenessProbe: true})
	if err != nil || len(all) != 2 || len(notes) != 1 || !strings.Contains(notes[0], "container main in the manifest of rollout.argoproj.io/web") {
		t.Fatalf("got %v and the notes %q, error %v; want patches for the Rollout and the Presence, and a note about the probe", all, notes, err)
	}
	if list := nestedField(all[0].Patch, "spec", "template", "spec", "containers"); list != nil {
		t.Errorf("kustomize would replace all containers of the Rollout by %v", list)
	}
}

func TestManifestsThatRestoreOnlyTheProbeKeepTheLabelAndTheGate(t *testing.T) {
	for _, mode := range []v1alpha1.DivertMode{v1alpha1.DivertLabel, v1alpha1.DivertReadinessGate} {
		s := withPresence(afterAdoption(deploymentState()), mode, 0)
		s.Deployments[0].Spec.Template.Annotations = map[string]string{
			SavedLivenessProbeAnnotation: `{"container":"main","probe":{"tcpSocket":{"port":80}}}`,
		}
		all, _, err := ManifestPatches(s, Options{Undo: true, ReplaceLivenessProbe: true})
		if err != nil || len(all) != 1 {
			t.Fatalf("%s: got %v and the error %v, want one patch", mode, all, err)
		}
		container := map[string]any{"name": "main", "livenessProbe": map[string]any{"tcpSocket": map[string]any{"port": int64(80)}}}
		want := map[string]any{"spec": map[string]any{"containers": []any{container}}}
		if diff := cmp.Diff(want, nestedField(all[0].Patch, "spec", "template")); diff != "" {
			t.Errorf("%s: the patch of the pod template differs:\n%s", mode, diff)
		}
	}
}

func TestManifestsSayThatThereIsNoProbeToRestore(t *testing.T) {
	s := withPresence(afterAdoption(deploymentState()), v1alpha1.DivertLabel, 0)
	all, notes, err := ManifestPatches(s, Options{Undo: true, ReplaceLivenessProbe: true})
	if err != nil || len(all) > 0 || len(notes) != 1 || !strings.Contains(notes[0], "no replaced liveness probe for service/web") {
		t.Errorf("got %v, the notes %q and the error %v, want only a note", all, notes, err)
	}
}

func TestManifestsThatReplaceTheProbeAddNoNeedlessLabel(t *testing.T) {
	for _, mode := range []v1alpha1.DivertMode{"", v1alpha1.DivertEndpointSlice, v1alpha1.DivertNone} {
		s := withPresence(deploymentState(), mode, 0)
		s.Presences[0].Status.Conditions = []metav1.Condition{{Type: v1alpha1.ConditionDiverted, Status: metav1.ConditionTrue}}
		s.Deployments[0].Spec.Template.Spec.Containers[0].LivenessProbe = &corev1.Probe{PeriodSeconds: 10, FailureThreshold: 3}
		all, _, err := ManifestPatches(s, Options{ReplaceLivenessProbe: true})
		if err != nil || len(all) != 2 || all[1].Object.Kind.Kind != "Presence" || nestedField(all[0].Patch, "spec", "template", "metadata") != nil {
			t.Errorf("mode %q: got %v and the error %v, want patches only for the probe and the Presence", mode, all, err)
		}
	}
}

func TestManifestsReturnsObjectsToChange(t *testing.T) {
	for name, tt := range map[string]struct {
		s    State
		o    Options
		want string
	}{
		"a Deployment":                    {deploymentState(), Options{}, "deployment.apps/web service/web"},
		"an adopted Service":              {afterAdoption(deploymentState()), Options{}, "deployment.apps/web service/web"},
		"an undone adoption":              {afterAdoption(deploymentState()), Options{Undo: true}, "service/web deployment.apps/web"},
		"a StatefulSet":                   {statefulSetState("RollingUpdate"), Options{}, "statefulset.apps/db service/db"},
		"a Rollout":                       {rolloutState(t, false), Options{}, "rollout.argoproj.io/web service/web"},
		"a Rollout of a Deployment":       {rolloutState(t, true), Options{}, "deployment.apps/web service/web"},
		"a Presence with EndpointSlices":  {withPresence(deploymentState(), v1alpha1.DivertEndpointSlice, 0), Options{}, ""},
		"EndpointSlices after adoption":   {withPresence(afterAdoption(deploymentState()), v1alpha1.DivertEndpointSlice, 0), Options{}, "deployment.apps/web service/web"},
		"pods that all have the gate":     {withPresence(deploymentState(), "", 2), Options{}, ""},
		"a Presence with readiness gates": {withPresence(deploymentState(), v1alpha1.DivertReadinessGate, 0), Options{}, "deployment.apps/web"},
	} {
		all, _, err := ManifestPatches(tt.s, tt.o)
		if err != nil {
			t.Errorf("%s: %v", name, err)
		}
		var got []string
		for _, m := range all {
			got = append(got, m.Object.String())
		}
		if strings.Join(got, " ") != tt.want {
			t.Errorf("%s: %v, want %s", name, got, tt.want)
		}
	}
}
