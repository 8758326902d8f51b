package pods

import (
	"fmt"
	"reflect"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/apimachinery/pkg/util/validation"
)

func TestEachNodeHasAValidNameOfItsOwn(t *testing.T) {
	long := strings.Repeat("node.", 50)
	seen := map[string]bool{}
	for _, node := range []string{"n", "ip-10-0-0-1.example", long[:237], long[:238], long + "aaa", long + "aab"} {
		name := ProbeListName(node)
		if problems := validation.IsDNS1123Subdomain(name); len(problems) > 0 || seen[name] {
			t.Errorf("node %s gets the name %s, which is taken or invalid: %v", node, name, problems)
		}
		seen[name] = true
	}
}

// Agents and controllers of different releases must agree on these texts.
func TestFormatOfVersion1IsStable(t *testing.T) {
	const text = `[{"namespace":"shop","name":"web-0","uid":"u","presence":"web","node":"n1","ip":"10.0.0.7","ports":{"http":8080},"observerIndex":1,"observerCount":3}]`
	want := []ProbeTarget{{"shop", "web-0", "u", "web", "n1", "10.0.0.7", map[string]int32{"http": 8080}, 1, 3}}
	if got, _ := EncodeProbeList(want); got != text || ProbeListName("n1") != "rollcall-probes.n1" {
		t.Errorf("got %s in %s, want %s", got, ProbeListName("n1"), text)
	}
	newer := strings.Replace(text, `"uid"`, `"later":true,"uid"`, 1)
	if got, err := DecodeProbeList(map[string]string{"pods.v1.json": newer, "pods.v2": "?"}); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("with unknown fields and keys: got %+v and error %v, want %+v", got, err, want)
	}
}

func TestDecodeRefusesDamagedLists(t *testing.T) {
	for name, data := range map[string]map[string]string{
		"only an unknown version":       {"pods.v2": "[]"},
		"no JSON":                       {ProbeListKey: "[{"},
		"a host name in place of an IP": {ProbeListKey: `[{"name":"a","uid":"u","ip":"web","observerCount":1}]`},
		"a pod without a UID":           {ProbeListKey: `[{"name":"a","ip":"10.0.0.1","observerCount":1}]`},
		"an index beyond the observers": {ProbeListKey: `[{"name":"a","uid":"u","ip":"10.0.0.1","observerIndex":1,"observerCount":1}]`},
	} {
		if got, err := DecodeProbeList(data); err == nil {
			t.Errorf("%s: got %+v, want an error", name, got)
		}
	}
}

func TestLongListFitsIntoAConfigMap(t *testing.T) {
	var all []ProbeTarget
	for i := range 20000 {
		all = append(all, ProbeTarget{Namespace: "shop", Name: fmt.Sprint("web-", i), UID: "u", IP: "10.0.0.1", ObserverCount: 1})
	}
	data, omitted := EncodeProbeList(all)
	got, err := DecodeProbeList(map[string]string{ProbeListKey: data})
	if err != nil || len(ProbeListKey)+len(data) > 1<<20 || len(got) < 5000 || len(got)+omitted != len(all) {
		t.Errorf("got %d pods in %d bytes, %d omitted and error %v, want as many as fit into 1 MiB", len(got), len(data), omitted, err)
	}
}

func TestEntryHasTheSameAddressesAsItsPod(t *testing.T) {
	spec := corev1.PodSpec{
		Containers:     []corev1.Container{{Ports: []corev1.ContainerPort{{Name: "http", ContainerPort: 80}, {ContainerPort: 81}}}},
		InitContainers: []corev1.Container{{Ports: []corev1.ContainerPort{{Name: "http", ContainerPort: 82}, {Name: "proxy", ContainerPort: 83}}}},
	}
	for _, status := range []corev1.PodStatus{
		{Phase: corev1.PodRunning, PodIP: "10.0.0.1"}, {Phase: corev1.PodRunning, PodIP: "fd00::1"},
		{Phase: corev1.PodRunning}, {Phase: corev1.PodPending, PodIP: "10.0.0.1"},
	} {
		pod := &corev1.Pod{Spec: spec, Status: status}
		entry, isReachable := ProbeTargetOf(pod, "web")
		for _, port := range []string{"http", "proxy", "missing", "9000", "0", "70000"} {
			want, wantOK := AddressOf(pod, intstr.Parse(port))
			got, ok := entry.Address(intstr.Parse(port))
			if ok = ok && isReachable; ok != wantOK || ok && got != want {
				t.Errorf("port %s of a %s pod at %q: got %q, %v, want %q, %v", port, status.Phase, status.PodIP, got, ok, want, wantOK)
			}
		}
	}
}
