package chart

import (
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/selection"
)

const allWorkloadsValues = "agent.sever.enabled=true,agent.gossip.hostNetwork=true,certificates.provider=job"

// OpenShift's constraint restricted-v2 accepts only user and group IDs in the range of the namespace.
func TestOpenShiftAssignsUserIDs(t *testing.T) {
	t.Parallel()
	for _, args := range [][]string{
		{"--api-versions", "security.openshift.io/v1"}, {"--set", "openshift=true"},
	} {
		r := renderChart(t, append(args, "--set", allWorkloadsValues)...)
		for _, o := range r {
			template := podTemplate(t, o)
			if template == nil || o.GetName() == "rollcall-sever" {
				continue
			}
			if s := template.Spec.SecurityContext; s.RunAsUser != nil || s.RunAsGroup != nil || s.FSGroup != nil || !*s.RunAsNonRoot {
				t.Errorf("with %v, pods of %s %s run as %+v", args, o.GetKind(), o.GetName(), s)
			}
			for _, c := range slices.Concat(template.Spec.InitContainers, template.Spec.Containers) {
				if c.SecurityContext.RunAsUser != nil || c.SecurityContext.RunAsGroup != nil {
					t.Errorf("with %v, container %s of %s runs as %+v", args, c.Name, o.GetName(), c.SecurityContext)
				}
			}
		}
		r.mustFind(t, "RoleBinding", "rollcall-agent-host-network")
		constraint := r.mustFind(t, "SecurityContextConstraints", "rollcall-sever."+releaseNamespace)
		severer := podTemplate(t, r.mustFind(t, "DaemonSet", "rollcall-sever")).Spec
		capabilities, _, _ := unstructured.NestedStringSlice(constraint.Object, "allowedCapabilities")
		for _, c := range severer.Containers[0].SecurityContext.Capabilities.Add {
			if !slices.Contains(capabilities, string(c)) {
				t.Errorf("the severer's constraint lacks %s", c)
			}
		}
		volumes, _, _ := unstructured.NestedStringSlice(constraint.Object, "volumes")
		for _, v := range severer.Volumes {
			if kind := map[bool]string{v.HostPath != nil: "hostPath", v.Secret != nil: "secret", v.Projected != nil: "projected"}[true]; !slices.Contains(volumes, kind) {
				t.Errorf("the severer's constraint refuses its volume %s", v.Name)
			}
		}
	}
	for _, o := range renderChart(t, "--api-versions", "security.openshift.io/v1", "--set", "openshift=false") {
		if template := podTemplate(t, o); template != nil && *template.Spec.SecurityContext.RunAsUser != 65532 || o.GetKind() == "SecurityContextConstraints" {
			t.Errorf("with openshift=false, %s %s is for OpenShift", o.GetKind(), o.GetName())
		}
	}
}

func TestImageRegistryAppliesToAllImages(t *testing.T) {
	const digest = "sha256:0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef"
	out, err := serverDryRunner(t, "mirrored")("--set", allWorkloadsValues+",installation.default=false,image.registry=registry.example:5000/mirror,image.repository=ghcr.io/rollcall-dev/rollcall,image.pullSecrets[0].name=login",
		"--set", "etcd.image.digest="+digest)
	if err != nil {
		t.Fatal(err)
	}
	images := map[string]bool{}
	for _, o := range parseManifests(t, out) {
		template := podTemplate(t, o)
		if template == nil {
			continue
		}
		if secrets := template.Spec.ImagePullSecrets; len(secrets) != 1 || secrets[0].Name != "login" {
			t.Errorf("%s %s has the pull secrets %v", o.GetKind(), o.GetName(), secrets)
		}
		for _, c := range slices.Concat(template.Spec.InitContainers, template.Spec.Containers) {
			images[c.Image] = true
		}
	}
	for image := range images {
		if !strings.HasPrefix(image, "registry.example:5000/mirror/rollcall-dev/rollcall:") && image != "registry.example:5000/mirror/etcd-development/etcd@"+digest {
			t.Errorf("got image %s, want all from the mirror", image)
		}
	}
	if len(images) != 2 {
		t.Errorf("got images %v", images)
	}
	for repository, want := range map[string]string{
		"rollcall-dev/rollcall": "r.example/rollcall-dev/rollcall:v1", "localhost/rollcall": "r.example/rollcall:v1", "a:5000/b/c": "r.example/b/c:v1",
	} {
		r := renderChart(t, "--set", "image.registry=r.example/,image.tag=v1,image.repository="+repository)
		if got := podTemplate(t, r.mustFind(t, "DaemonSet", "rollcall-agent")).Spec.Containers[0].Image; got != want {
			t.Errorf("%s becomes %s, want %s", repository, got, want)
		}
	}
}

// All images exist for amd64 and arm64, so no pod may require one of them.
func TestPodsRunOnEveryArchitecture(t *testing.T) {
	t.Parallel()
	for _, o := range renderChart(t, "--set", allWorkloadsValues) {
		template := podTemplate(t, o)
		if template == nil {
			continue
		}
		for _, label := range []string{corev1.LabelArchStable, "beta.kubernetes.io/arch"} {
			if _, required := template.Spec.NodeSelector[label]; required {
				t.Errorf("%s %s needs nodes with the label %s", o.GetKind(), o.GetName(), label)
			}
		}
	}
}

func TestAgentsAvoidVirtualNodes(t *testing.T) {
	t.Parallel()
	r := renderChart(t, "--set", "agent.sever.enabled=true,agent.nodeSelector.pool=web")
	for _, name := range []string{"rollcall-agent", "rollcall-sever"} {
		pod := podTemplate(t, r.mustFind(t, "DaemonSet", name)).Spec
		for _, tt := range []struct {
			name   string
			labels map[string]string
			runs   bool
		}{
			{"an ordinary node", nil, true},
			{"a node of another type", map[string]string{"type": "gpu"}, true},
			{"Fargate", map[string]string{"eks.amazonaws.com/compute-type": "fargate"}, false},
			{"EC2", map[string]string{"eks.amazonaws.com/compute-type": "ec2"}, true},
			{"a virtual node", map[string]string{"type": "virtual-kubelet"}, false},
			{"a node that the user leaves out", map[string]string{"pool": "batch"}, false},
		} {
			node := labels.Merge(labels.Set{"pool": "web", corev1.LabelOSStable: "linux"}, tt.labels)
			if runs := nodeSelectorOf(t, pod).Matches(node); runs != tt.runs {
				t.Errorf("%s runs on %s: %t, want %t", name, tt.name, runs, tt.runs)
			}
		}
	}
	customized := renderChart(t, "--set", "agent.affinity.podAntiAffinity.x=y").mustFind(t, "DaemonSet", "rollcall-agent")
	if affinity, _, _ := unstructured.NestedMap(customized.Object, "spec", "template", "spec", "affinity"); len(affinity) != 1 || affinity["podAntiAffinity"] == nil {
		t.Errorf("with agent.affinity set, got %v, want only this", affinity)
	}
}

// nodeSelectorOf returns the label selector for nodes on which a pod can run. It supports only the
// operator NotIn.
func nodeSelectorOf(t *testing.T, pod corev1.PodSpec) labels.Selector {
	t.Helper()
	all := labels.SelectorFromSet(pod.NodeSelector)
	for _, term := range pod.Affinity.NodeAffinity.RequiredDuringSchedulingIgnoredDuringExecution.NodeSelectorTerms {
		for _, e := range term.MatchExpressions {
			r, err := labels.NewRequirement(e.Key, map[corev1.NodeSelectorOperator]selection.Operator{corev1.NodeSelectorOpNotIn: selection.NotIn}[e.Operator], e.Values)
			if err != nil {
				t.Fatal(err)
			}
			all = all.Add(*r)
		}
	}
	return all
}
