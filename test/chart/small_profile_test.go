package chart

import (
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"

	"github.com/rollcall-dev/rollcall/internal/store/etcdbootstrap"
	"github.com/rollcall-dev/rollcall/test/controlplane"
	"github.com/rollcall-dev/rollcall/test/testsize"
)

const smallProfile = "profile=small"

// longRunningContainers returns the containers and sidecars of a workload's pods, by name.
func longRunningContainers(t *testing.T, r renderedObjects, kind, name string) map[string]corev1.Container {
	t.Helper()
	spec := podTemplate(t, r.mustFind(t, kind, name)).Spec
	all := map[string]corev1.Container{}
	for _, c := range spec.InitContainers {
		if c.RestartPolicy != nil && *c.RestartPolicy == corev1.ContainerRestartPolicyAlways {
			all[c.Name] = c
		}
	}
	for _, c := range spec.Containers {
		all[c.Name] = c
	}
	return all
}

func TestSmallProfileRunsAllPartsInEachPod(t *testing.T) {
	t.Parallel()
	r := renderDefaults(t, "--set", smallProfile)
	var workloads []string
	for _, o := range r {
		if slices.Contains([]string{"Deployment", "StatefulSet", "DaemonSet"}, o.GetKind()) {
			workloads = append(workloads, o.GetName())
		}
		if _, claims, _ := unstructured.NestedSlice(o.Object, "spec", "volumeClaimTemplates"); claims {
			t.Errorf("%s %s needs volumes", o.GetKind(), o.GetName())
		}
	}
	slices.Sort(workloads)
	if want := []string{"rollcall-agent", "rollcall-server", "rollcall-sever"}; !slices.Equal(workloads, want) {
		t.Errorf("the workloads are %v, want %v", workloads, want)
	}
	for set, want := range map[string]float64{
		smallProfile: 3, smallProfile + ",small.replicas=1": 1, smallProfile + ",server.replicas=5": 3,
		smallProfile + ",server.advertise=$(POD_NAME).example.com:8883":                              3,
		smallProfile + ",server.perPod.type=NodePort":                                                3,
		smallProfile + ",server.perPod.type=LoadBalancer,server.perPod.host=$(POD_NAME).example.com": 3,
		// These values have an address for only one server.
		smallProfile + ",server.advertise=mqtt.example.com:8883":                                                 1,
		smallProfile + ",server.http.enabled=true,server.http.advertise=beats.example.com:443":                   1,
		smallProfile + ",server.perPod.type=LoadBalancer,server.perPod.host=mqtt.example.com":                    1,
		smallProfile + ",server.perPod.type=NodePort,server.service.type=NodePort,server.service.nodePort=31881": 1,
	} {
		servers := renderDefaults(t, "--set", set).mustFind(t, "StatefulSet", "rollcall-server")
		if got, _, _ := unstructured.NestedNumberAsFloat64(servers.Object, "spec", "replicas"); got != want {
			t.Errorf("%v: %v pods, want %v", set, got, want)
		}
	}

	containers := longRunningContainers(t, r, "StatefulSet", "rollcall-server")
	var cpu, memory resource.Quantity
	ports := map[string]string{}
	numbers := map[int32]string{}
	for name, c := range containers {
		cpu.Add(*c.Resources.Requests.Cpu())
		memory.Add(*c.Resources.Requests.Memory())
		for _, p := range c.Ports {
			if other := ports[p.Name] + numbers[p.ContainerPort]; other != "" {
				t.Errorf("%s has the port %s (%d), and so has %s", name, p.Name, p.ContainerPort, other)
			}
			ports[p.Name], numbers[p.ContainerPort] = name, name
		}
	}
	if len(containers) != 3 || cpu.Cmp(resource.MustParse("300m")) > 0 || memory.Cmp(resource.MustParse("300Mi")) > 0 {
		t.Errorf("%d containers request %v cores and %v", len(containers), &cpu, &memory)
	}
	if ports["mqtt"] != "server" || ports["controller-http"] != "controller" || ports["client"] != "etcd" {
		t.Errorf("the ports are %v", ports)
	}
}

func TestSmallProfileSpreadsItsPodsAndLetsNodesGo(t *testing.T) {
	t.Parallel()
	r := renderDefaults(t, "--set", smallProfile)
	pod := podTemplate(t, r.mustFind(t, "StatefulSet", "rollcall-server"))
	// With minDomains, pods would stay Pending on one node. With matchLabelKeys, they could share a node after an upgrade.
	if !slices.ContainsFunc(pod.Spec.TopologySpreadConstraints, func(c corev1.TopologySpreadConstraint) bool {
		return c.TopologyKey == corev1.LabelHostname && c.MaxSkew == 1 && c.WhenUnsatisfiable == corev1.DoNotSchedule && c.MinDomains == nil && len(c.MatchLabelKeys) == 0
	}) {
		t.Errorf("the pods may share a node while another has none: %+v", pod.Spec.TopologySpreadConstraints)
	}
	evictable := strings.Split(pod.Annotations["cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes"], ",")
	for _, v := range pod.Spec.Volumes {
		if (v.EmptyDir != nil || v.HostPath != nil) && !slices.Contains(evictable, v.Name) {
			t.Errorf("the volume %s keeps the cluster autoscaler from removing the node", v.Name)
		}
	}
	if n, _, _ := unstructured.NestedNumberAsFloat64(r.mustFind(t, "PodDisruptionBudget", "rollcall-server").Object, "spec", "maxUnavailable"); n != 1 {
		t.Errorf("%v pods can be evicted at once, want 1", n)
	}
}

// The preemptionPolicy of a PriorityClass can't be changed, so an upgrade must replace the class.
func TestPodsPreemptOthersOnlyIfAsked(t *testing.T) {
	testsize.RequireFull(t)
	c := newTestCluster(t)
	ns := controlplane.ForTest(t).CreateNamespace(t, "priority")
	helm := c.helmRunner(t, ns)
	for _, tt := range []struct {
		set  string
		want corev1.PreemptionPolicy
	}{
		{smallProfile + ",priorityClass.preemptionPolicy=PreemptLowerPriority", corev1.PreemptLowerPriority},
		{smallProfile, corev1.PreemptNever},
	} {
		helm("upgrade", "--install", "rollcall", requireHelm(t).ChartDir(), "--set", tt.set)
		agents, err := c.clientset.AppsV1().DaemonSets(ns).Get(t.Context(), "rollcall-agent", metav1.GetOptions{})
		if err != nil {
			t.Fatal(err)
		}
		class, err := c.clientset.SchedulingV1().PriorityClasses().Get(t.Context(), agents.Spec.Template.Spec.PriorityClassName, metav1.GetOptions{})
		if err != nil || *class.PreemptionPolicy != tt.want {
			t.Errorf("with %s, the PriorityClass is %v (%v), want %s", tt.set, class, err, tt.want)
		}
	}
}

// Volumes, ports and ServiceAccounts that pods refer to must exist, or the pods wouldn't start.
func TestPodReferencesExist(t *testing.T) {
	t.Parallel()
	for _, set := range []string{"profile=full", smallProfile, smallProfile + ",small.replicas=1", smallProfile + ",server.tls.enabled=false", smallProfile + ",etcd.endpoints={https://etcd.example.com:2379}"} {
		r := renderDefaults(t, "--set", set)
		for _, o := range r {
			template := podTemplate(t, o)
			if template == nil {
				continue
			}
			volumes := map[string]bool{}
			for _, v := range template.Spec.Volumes {
				if volumes[v.Name] {
					t.Errorf("%s: %s has two volumes %s", set, o.GetName(), v.Name)
				}
				volumes[v.Name] = true
			}
			if etcd, _, _ := unstructured.NestedSlice(o.Object, "spec", "volumeClaimTemplates"); len(etcd) > 0 {
				volumes["data"] = true
			}
			for _, c := range slices.Concat(template.Spec.InitContainers, template.Spec.Containers) {
				for _, m := range c.VolumeMounts {
					if !volumes[m.Name] {
						t.Errorf("%s: %s mounts %s, which %s lacks", set, c.Name, m.Name, o.GetName())
					}
				}
				for _, probe := range []*corev1.Probe{c.StartupProbe, c.LivenessProbe, c.ReadinessProbe} {
					if probe != nil && !slices.ContainsFunc(c.Ports, func(p corev1.ContainerPort) bool { return p.Name == probe.HTTPGet.Port.StrVal }) {
						t.Errorf("%s: %s of %s is probed at %s", set, c.Name, o.GetName(), probe.HTTPGet.Port.StrVal)
					}
				}
			}
			account := template.Spec.ServiceAccountName
			if account != "" && !r.hasObject("ServiceAccount", account) {
				t.Errorf("%s: %s needs the ServiceAccount %s", set, o.GetName(), account)
			}
		}
	}
}

// All parts in a pod share one ServiceAccount, so it needs the permissions of each.
func TestSmallProfilePodHasPermissionsOfAllComponents(t *testing.T) {
	t.Parallel()
	r := renderDefaults(t, "--set", smallProfile)
	account := podTemplate(t, r.mustFind(t, "StatefulSet", "rollcall-server")).Spec.ServiceAccountName
	for _, part := range []string{"controller", "server", "deriver"} {
		subjects, _, _ := unstructured.NestedSlice(r.mustFind(t, "ClusterRoleBinding", "rollcall-"+part+"."+releaseNamespace).Object, "subjects")
		if len(subjects) != 1 || subjects[0].(map[string]any)["name"] != account {
			t.Errorf("the permissions of the %s go to %v, want its ServiceAccount %s", part, subjects, account)
		}
	}
}

// The command rollcall etcd can read the settings that the chart writes.
func TestEtcdMemberSettingsAreReadable(t *testing.T) {
	t.Parallel()
	for set, members := range map[string]int{smallProfile: 3, smallProfile + ",small.replicas=1": 1} {
		spec := podTemplate(t, renderDefaults(t, "--set", set).mustFind(t, "StatefulSet", "rollcall-server")).Spec
		i := slices.IndexFunc(spec.InitContainers, func(c corev1.Container) bool { return c.Name == "etcd-member" })
		if i < 0 {
			t.Fatalf("%s: no init container prepares etcd", set)
		}
		args := spec.InitContainers[i].Args
		settings, err := etcdbootstrap.ParseSettings(strings.ReplaceAll(flagValue(t, args, "settings"), "$(POD_NAME)", "rollcall-server-0"))
		if err != nil {
			t.Fatalf("%s: %v", set, err)
		}
		if len(settings.PeerURLs) != members || settings.CertFile == "" || strings.Count(flagValue(t, args, "client-urls"), "=https://rollcall-server-") != members {
			t.Errorf("%s: %+v %v", set, settings, args)
		}
		etcd := spec.InitContainers[i+1]
		if etcd.Name != "etcd" || !slices.Contains(etcd.Args, "--config-file="+flagValue(t, args, "out")) {
			t.Errorf("%s: %s is started with %v", set, etcd.Name, etcd.Args)
		}
	}
}

func TestSmallProfileAppliesComponentValues(t *testing.T) {
	t.Parallel()
	r := renderDefaults(t, "--values", writeValuesFile(t, `
profile: small
image: {repository: example.com/rollcall, tag: v1}
server: {extraFlags: {gc-percent: 50}, podAnnotations: {team: im}, nodeSelector: {disk: fast}, priorityClassName: high}
controller: {extraFlags: {log-level: debug}}
etcd: {image: {repository: example.com/etcd, tag: v3.6.1}, quota: 1Gi}
small: {resources: {controller: {limits: {memory: 1Gi}}}}
`))
	containers := longRunningContainers(t, r, "StatefulSet", "rollcall-server")
	if c := containers["server"]; c.Image != "example.com/rollcall:v1" || flagValue(t, c.Args, "gc-percent") != "50" {
		t.Errorf("The server is %s %v", c.Image, c.Args)
	}
	if c := containers["controller"]; c.Image != "example.com/rollcall:v1" || !slices.Contains(c.Args, "--log-level=debug") || c.Resources.Limits.Memory().String() != "1Gi" {
		t.Errorf("The controller is %s %v %v", c.Image, c.Args, c.Resources)
	}
	if c := containers["etcd"]; c.Image != "example.com/etcd:v3.6.1" {
		t.Errorf("etcd is %s", c.Image)
	}
	pod := podTemplate(t, r.mustFind(t, "StatefulSet", "rollcall-server"))
	if settings := flagValue(t, pod.Spec.InitContainers[1].Args, "settings"); !strings.Contains(settings, `"quota-backend-bytes":1073741824`) {
		t.Errorf("etcd's settings are %s", settings)
	}
	if pod.Annotations["team"] != "im" || pod.Spec.NodeSelector["disk"] != "fast" || pod.Spec.PriorityClassName != "high" {
		t.Errorf("The pod is %+v", pod)
	}
}

// Without this check, etcd's pods would stay Pending without an explanation.
func TestInstallWithoutStorageClassIsRefused(t *testing.T) {
	testsize.RequireFull(t)
	c := newTestCluster(t)
	const name = "rollcall-storage"
	c.createRestrictedNamespace(t, name)
	install := installChecker(t, name, "--set", "installation.default=false,etcd.storage.className=")
	err := install()
	if err == nil || !strings.Contains(err.Error(), "--set profile=small") || !strings.Contains(err.Error(), "--set etcd.storage.className=NAME") {
		t.Errorf("Without a StorageClass: %v", err)
	}
	for _, set := range []string{smallProfile + ",agent.sever.enabled=false", "etcd.storage.className=fast", "etcd.ephemeral=true", "etcd.endpoints={https://a:2379}"} {
		if err := install("--set", set); err != nil {
			t.Errorf("With %s: %v", set, err)
		}
	}
	createStorageClass := func(name, isDefault string) {
		o := &unstructured.Unstructured{Object: map[string]any{
			"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "provisioner": "example.com/disk",
			"metadata": map[string]any{"name": name, "annotations": map[string]any{"storageclass.kubernetes.io/is-default-class": isDefault}},
		}}
		if err := c.apply(t, o); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { c.deleteObject(t, o) })
	}
	createStorageClass("slow", "false")
	if err := install(); err == nil || !strings.Contains(err.Error(), "this cluster has slow") {
		t.Errorf("With a class that isn't the default: %v", err)
	}
	createStorageClass("standard", "true")
	if err := install(); err != nil {
		t.Errorf("With a default StorageClass: %v", err)
	}
}

func TestExistingVolumesNeedNoStorageClass(t *testing.T) {
	c := newTestCluster(t)
	const name = "rollcall-volumes"
	c.createRestrictedNamespace(t, name)
	volume, err := c.clientset.CoreV1().PersistentVolumes().Create(t.Context(), &corev1.PersistentVolume{
		GenerateName: "by-hand-",
		Spec: corev1.PersistentVolumeSpec{
			AccessModes: []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOnce}, Capacity: corev1.ResourceList{corev1.ResourceStorage: resource.MustParse("10Gi")},
			PersistentVolumeSource: corev1.PersistentVolumeSource{NFS: &corev1.NFSVolumeSource{Server: "nfs.example.com", Path: "/a"}},
		},
	}, metav1.CreateOptions{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = c.clientset.CoreV1().PersistentVolumes().Delete(t.Context(), volume.Name, metav1.DeleteOptions{})
	})
	volume.Status.Phase = corev1.VolumeAvailable
	if _, err := c.clientset.CoreV1().PersistentVolumes().UpdateStatus(t.Context(), volume, metav1.UpdateOptions{}); err != nil {
		t.Fatal(err)
	}
	if err := installChecker(t, name, "--set", "installation.default=false,etcd.storage.className=")(); err != nil {
		t.Error(err)
	}
}
