package main

import (
	"bytes"
	"strings"
	"testing"

	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

func TestCommandsUseInstallationOfPresence(t *testing.T) {
	w := newTestEnv(t)
	w.createPod(w.namespace, "server-2", map[string]string{"app": "broker"})
	p := w.createPresence("servers", map[string]string{"app": "broker"})
	before := client.MergeFrom(p.DeepCopy())
	p.Labels = map[string]string{v1alpha1.InstallationLabel: w.systemNamespace}
	if err := w.kubeClient.Patch(t.Context(), p, before); err != nil {
		t.Fatal(err)
	}
	ask := func(args ...string) string {
		var out, errs bytes.Buffer
		run(t.Context(), append(args, "--kubeconfig", w.controlPlane.AdminKubeconfig(), "-n", w.namespace), newPlugin(&out, &errs))
		return out.String() + errs.String()
	}
	want := "here is no controller pod in namespace " + w.systemNamespace
	for _, args := range [][]string{{"why", "server-2"}, {"who", "phone-1", "--presence", "servers"}} {
		if output := ask(args...); !strings.Contains(output, want) {
			t.Errorf("%v: %s", args, output)
		}
	}
	if output := ask("why", "server-2", "--system-namespace", "mine"); !strings.Contains(output, "here is no controller pod in namespace mine") {
		t.Errorf("with --system-namespace: got %s", output)
	}
	if output := ask("drain", "server-2"); !strings.Contains(output, "created") {
		t.Fatal(output)
	}
	var all v1alpha1.FailoverList
	if err := w.kubeClient.List(t.Context(), &all, client.InNamespace(w.namespace)); err != nil {
		t.Fatal(err)
	}
	if len(all.Items) != 1 || v1alpha1.InstallationOf(&all.Items[0]) != w.systemNamespace {
		t.Errorf("the Failover does not name its installation: %+v", all.Items)
	}
}
