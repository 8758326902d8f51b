package main

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/intstr"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/protection"
	"github.com/rollcall-dev/rollcall/plugin/plugintest"
	"github.com/rollcall-dev/rollcall/plugin/report"
	"github.com/rollcall-dev/rollcall/test/harness"
)

func (w *testEnv) createServiceOf(name, app string, labels map[string]string) {
	w.t.Helper()
	s := &corev1.Service{Namespace: w.namespace, Name: name, Labels: labels, Spec: corev1.ServiceSpec{Ports: []corev1.ServicePort{{Port: 8080}}}}
	if app != "" {
		s.Spec.Selector = map[string]string{"app": app}
	}
	w.create(s)
}

// createProtectedService creates a Service, its pods and its derived Presence. With 0 pods, it has one, but no status.protection.
func (w *testEnv) createProtectedService(name string, pods int, onlyWith string) {
	w.t.Helper()
	labels := map[string]string{"app": name}
	w.createServiceOf(name, name, nil)
	for i := range max(pods, 1) {
		w.createPod(w.namespace, name+"-"+string(rune('0'+i)), labels)
	}
	p := plugintest.ServicePresence(name+".derived", v1alpha1.ModeAutomatic)
	if p.Namespace = w.namespace; onlyWith != "" {
		p.Spec.Servers.Failover.Mode = v1alpha1.ModeAdvise
	}
	status := p.Status
	w.create(p)
	status.ObservedGeneration = p.Generation
	status.FromService = &v1alpha1.ServiceSettings{Service: name, Selector: labels, Port: intstr.FromInt32(8080), Probe: v1alpha1.ProbeSpec{Kernel: &v1alpha1.KernelProbe{}}}
	if pods > 0 {
		status.Protection = new(protection.Describe(protection.Facts{
			Settings:  &v1alpha1.ServersSpec{Failover: v1alpha1.FailoverPolicy{Handover: v1alpha1.HandoverHTTP}, FollowEndpoints: &v1alpha1.FollowEndpointsPolicy{}},
			IsDerived: true, OnlyWith: onlyWith, Pods: pods, HasReadinessProbe: true, IsProbed: true, AddedDelay: 5 * time.Second,
		}))
	}
	p.Status = status
	w.updateStatus(p)
}

func TestCheckReportsOnANamespaceToAViewer(t *testing.T) {
	const withLabel = "the label " + v1alpha1.ModeLabel + "=Automatic and new pods"
	w := newTestEnv(t)
	viewer := w.createViewer()
	var b strings.Builder
	check := func(args ...string) (stdout string) {
		status, stdout, stderr := w.runCommand(viewer, append([]string{"check"}, args...)...)
		b.WriteString(strings.TrimSpace("$ kubectl presence check -n im "+strings.Join(args, " ")) + "\n" + stdout + stderr + "status " + string(rune('0'+status)) + "\n")
		return stdout
	}
	harness.Eventually(t, "the roles are in effect", func() bool { b.Reset(); return check() != "" })

	w.createProtectedService("web", 3, "")
	w.createProtectedService("cart", 2, "")
	w.createProtectedService("search", 3, withLabel)
	w.createProtectedService("mailer", 1, withLabel)
	w.createProtectedService("starting", 0, "")
	w.createServiceOf("web-metrics", "web", nil)
	w.createServiceOf("external", "", nil)
	w.createServiceOf("idle", "idle", nil)
	w.createPod(w.namespace, "legacy-0", map[string]string{"app": "legacy"})
	w.createServiceOf("legacy", "legacy", map[string]string{v1alpha1.ModeLabel: "Off"})
	w.createServiceOf("legacy-admin", "legacy", nil)
	w.createPod(w.namespace, "unwatched-0", map[string]string{"app": "unwatched"})
	w.createServiceOf("unwatched", "unwatched", nil)
	for _, args := range []string{"", "-o wide", "svc/mailer", "web -o yaml", "nginx", "a b", "-o name"} {
		check(strings.Fields(args)...)
	}
	plugintest.CheckGolden(t, "check", b.String())

	var r report.Protections
	w.requireNoError(json.Unmarshal([]byte(check("-o", "json")), &r))
	if len(r.Services) != 11 || len(r.Warnings) > 0 {
		t.Errorf("got %+v, want each Service and no warning", r)
	}
	w.requireNoError(w.kubeClient.Patch(t.Context(), &corev1.Service{Namespace: w.namespace, Name: "search"},
		client.RawPatch(types.MergePatchType, []byte(`{"metadata": {"labels": {"rollcall.dev/mode": "Automatic"}}}`))))
	if text := check(); !strings.Contains(text, "Service search has the label, but its Presence only advises") {
		t.Errorf("no warning about a label without effect:\n%s", text)
	}
	if all := w.runAsAdmin("check"); !strings.Contains(all, "No controller runs") {
		t.Errorf("an administrator gets no warning that the statuses are out of date:\n%s", all)
	}
}

func TestCheckStillProvesTheInstallationInItsOwnNamespace(t *testing.T) {
	w := newTestEnv(t)
	for _, args := range [][]string{{}, {"-n", w.systemNamespace}} {
		var out strings.Builder
		args = append(args, "check", "--kubeconfig", w.controlPlane.AdminKubeconfig(), "--system-namespace", w.systemNamespace)
		if status := run(t.Context(), args, newPlugin(&out, &out)); status != exitFailed || !strings.HasPrefix(out.String(), "FAIL  installed") {
			t.Errorf("%v: status %d without an installation:\n%s", args, status, &out)
		}
		if status := run(t.Context(), append(args, "-o", "json"), newPlugin(&out, &out)); status != exitUsage {
			t.Errorf("%v -o json: status %d", args, status)
		}
	}
}
