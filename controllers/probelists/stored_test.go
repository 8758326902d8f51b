package probelists

import (
	"strings"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"

	"github.com/rollcall-dev/rollcall/internal/pods"
	"github.com/rollcall-dev/rollcall/test/controlplane"
)

// This test uses a real API server.
func TestDamagedListsAreRepaired(t *testing.T) {
	cp := controlplane.ForTest(t)
	config := cp.AdminConfig()
	config.QPS = -1
	f := &fixture{t: t, api: kubernetes.NewForConfigOrDie(config), namespace: cp.CreateNamespace(t, "lists")}
	f.start()
	longName := strings.Repeat("node.", 50) + "abc"
	f.decide(f.group("shop", testPod{"a", "a1", "10.0.0.1", []string{"n1", longName}}))
	want := map[string]string{"n1": "a a1 10.0.0.1 0/2", pods.ProbeListName(longName): "a a1 10.0.0.1 1/2"}
	f.waitForLists("the first lists", want)

	configMaps := f.api.CoreV1().ConfigMaps(f.namespace)
	for name, patch := range map[string]string{
		"an edited list":           `{"data": {"pods.v1.json": "[]"}}`,
		"a list without its label": `{"metadata": {"labels": null}}`,
		"an immutable, empty list": `{"immutable": true, "data": null}`,
	} {
		if _, err := configMaps.Patch(t.Context(), pods.ProbeListName("n1"), types.MergePatchType, []byte(patch), metav1.PatchOptions{}); err != nil {
			t.Fatal(err)
		}
		f.waitForLists(name+" is repaired", want)
	}
	if err := configMaps.Delete(t.Context(), pods.ProbeListName("n1"), metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	f.waitForLists("a deleted list is recreated", want)
}
