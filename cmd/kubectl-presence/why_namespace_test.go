package main

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/plugin/plugintest"
	"github.com/rollcall-dev/rollcall/plugin/report"
	"github.com/rollcall-dev/rollcall/test/harness"
)

// createTroubledPod creates a pod, and the Presence of its Service.
func (w *testEnv) createTroubledPod(service string, t v1alpha1.TroubledPod) {
	w.t.Helper()
	labels := map[string]string{"app": service}
	w.createPod(w.namespace, t.Name, labels)
	p := w.createPresence(service, labels)
	p.Status = plugintest.ServicePresence(service, v1alpha1.ModeAutomatic).Status
	t.Since = w.ago(time.Minute)
	p.Status.TroubledPods = []v1alpha1.TroubledPod{t}
	w.updateStatus(p)
}

func TestWhyNamesACulpritInAnotherNamespaceOnlyToItsViewers(t *testing.T) {
	shop, bank := newTestEnv(t), newTestEnv(t)
	bank.createTroubledPod("pay", v1alpha1.TroubledPod{Name: "secret-0", Symptom: v1alpha1.SymptomHangs, Message: "This evidence is secret"})
	shop.createTroubledPod("web", v1alpha1.TroubledPod{
		Name: "web-0", Symptom: v1alpha1.SymptomSlow, WaitsFor: &v1alpha1.Callee{Namespace: bank.namespace, Presence: "pay", Service: "pay"},
	})
	viewer := shop.createViewer()
	why := func(args ...string) string {
		_, stdout, _ := shop.runCommand(viewer, append([]string{"why"}, args...)...)
		return stdout
	}
	firstLine := func(args ...string) string {
		line, _, _ := strings.Cut(why(args...), "\n")
		return line
	}
	harness.Eventually(t, "the roles are in effect", func() bool { return why() != "" && why("web-0") != "" })
	for _, args := range [][]string{{}, {"web-0"}} {
		if line := firstLine(args...); !strings.Contains(line, "Service pay in namespace") {
			t.Errorf("why %v doesn't name the Service: %s", args, line)
		}
		if all := why(args...) + why(append(args, "-o", "yaml")...); strings.Contains(all, "secret") || strings.Contains(strings.ToLower(all), ": hangs") {
			t.Errorf("why %v tells about the pods of another namespace:\n%s", args, all)
		}
	}
	if text := why(); !strings.Contains(text, "Ask the owners of namespace") {
		t.Errorf("the report doesn't say whom to ask:\n%s", text)
	}

	bank.createViewer()
	harness.Eventually(t, "the user may view both namespaces", func() bool { return strings.Contains(firstLine(), "Pod secret-0 of Service pay") })
	if line := firstLine("web-0"); !strings.Contains(line, "because pod secret-0 of Service pay") {
		t.Errorf("the first line doesn't name the culprit: %s", line)
	}
	var r report.Diagnosis
	shop.requireNoError(json.Unmarshal([]byte(why("-o", "json")), &r))
	if len(r.Faults) != 1 || r.Faults[0].Culprit.Pod != "secret-0" || len(r.Faults[0].Callers) != 1 || len(r.Warnings) > 0 {
		t.Errorf("got %+v, want one fault with one caller", r)
	}
	if all := shop.runAsAdmin("why", "-A", "-o", "yaml"); !strings.Contains(all, "pod: secret-0") || !strings.Contains(all, "There is no controller pod") {
		t.Errorf("want the culprit, and a warning that no controller runs:\n%s", all)
	}
}
