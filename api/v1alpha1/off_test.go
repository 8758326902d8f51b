package v1alpha1_test

import (
	"encoding/json"
	"os"
	"os/exec"
	"strings"
	"testing"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"sigs.k8s.io/controller-runtime/pkg/client"

	ac "github.com/rollcall-dev/rollcall/api/applyconfiguration/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

// modeOffManifests sets every mode that can be Off to Off, without quotes.
const modeOffManifests = `
apiVersion: rollcall.dev/v1alpha1
kind: Presence
metadata: {name: servers}
spec: {servers: {selector: {matchLabels: {a: b}}, port: mqtt, failover: {mode: Off, sever: {mode: Off}}}}
---
apiVersion: rollcall.dev/v1alpha1
kind: Presence
metadata: {name: nodes}
spec: {nodes: {onDead: {mode: Off}}}
`

func TestModeOffNeedsNoQuotesInYAML(t *testing.T) {
	a := newTestAPIServer(t)
	home := t.TempDir() // for kubectl's discovery cache
	run := func(input string, args ...string) (string, error) {
		cmd := exec.CommandContext(t.Context(), a.controlPlane.KubectlPath(), append(args, "--kubeconfig", a.controlPlane.AdminKubeconfig(), "-n", a.namespace)...)
		cmd.Stdin = strings.NewReader(input)
		cmd.Env = append(os.Environ(), "HOME="+home)
		out, err := cmd.CombinedOutput()
		return string(out), err
	}
	for _, text := range []string{modeOffManifests, strings.ReplaceAll(modeOffManifests, "Off", `"Off"`), strings.ReplaceAll(modeOffManifests, "Off", "off")} {
		for _, args := range [][]string{{"apply", "-f", "-"}, {"apply", "--server-side", "--force-conflicts", "-f", "-"}} {
			if out, err := run(text, args...); err != nil {
				t.Fatalf("kubectl %v: %s", args, out)
			}
			var servers, nodes v1alpha1.Presence
			requireNoError(t, a.Get(t.Context(), client.ObjectKey{Namespace: a.namespace, Name: "servers"}, &servers))
			requireNoError(t, a.Get(t.Context(), client.ObjectKey{Namespace: a.namespace, Name: "nodes"}, &nodes))
			if f := servers.Spec.Servers.Failover; f.Mode != v1alpha1.ModeOff || f.Sever.Mode != v1alpha1.SeverOff || nodes.Spec.Nodes.OnDead.Mode != v1alpha1.OnDeadOff {
				t.Errorf("%v: read as %q, %q and %q", args, f.Mode, f.Sever.Mode, nodes.Spec.Nodes.OnDead.Mode)
			}
		}
	}
	for _, field := range []string{"spec.servers.failover.mode", "spec.servers.failover.sever.mode", "spec.nodes.onDead.mode"} {
		out, err := run("", "explain", "presence."+field)
		if err != nil || !strings.Contains(out, "Off") || !strings.Contains(out, "DESCRIPTION:") {
			t.Errorf("kubectl explain %s: %v\n%s", field, err, out)
		}
	}
}

func TestApplyReplacesModeFalseWithOff(t *testing.T) {
	a := newTestAPIServer(t)
	o := a.newObject(t, "Presence", "servers", `servers: {selector: {matchLabels: {a: b}}, port: mqtt, failover: {mode: false}}`)
	requireNoError(t, a.Create(t.Context(), o))
	requireNoError(t, a.Apply(t.Context(), ac.Presence("servers", a.namespace).WithSpec(ac.PresenceSpec().WithServers(
		ac.ServersSpec().WithFailover(ac.FailoverPolicy().WithMode(v1alpha1.ModeOff)))), client.FieldOwner("test"), client.ForceOwnership))
	requireNoError(t, a.Get(t.Context(), client.ObjectKeyFromObject(o), o))
	if mode, _, _ := unstructured.NestedFieldNoCopy(o.Object, "spec", "servers", "failover", "mode"); mode != "Off" {
		t.Errorf("it is stored as %v", mode)
	}
}

func TestFailoverModeIsReadFromJSON(t *testing.T) {
	for _, c := range []struct {
		json string
		want v1alpha1.FailoverMode
		err  string
	}{
		{`{"mode": false}`, v1alpha1.ModeOff, ""},
		{`{"mode": "Off"}`, v1alpha1.ModeOff, ""},
		{`{"mode": "Automatic"}`, v1alpha1.ModeAutomatic, ""},
		{`{"mode": null}`, "", ""},
		{`{}`, "", ""},
		{`{"mode": true}`, "", `a mode is a word such as "Off", and not true`},
		{`{"mode": 0}`, "", "and not 0"},
	} {
		var p v1alpha1.FailoverPolicy
		err := json.Unmarshal([]byte(c.json), &p)
		if p.Mode != c.want || (err != nil) != (c.err != "") || err != nil && !strings.Contains(err.Error(), c.err) {
			t.Errorf("%s is read as %q, %v", c.json, p.Mode, err)
		}
		var o map[string]any
		requireNoError(t, json.Unmarshal([]byte(c.json), &o))
		var q v1alpha1.FailoverPolicy
		if err := runtime.DefaultUnstructuredConverter.FromUnstructured(o, &q); (err != nil) != (c.err != "") || q.Mode != c.want {
			t.Errorf("%s is converted to %q, %v", c.json, q.Mode, err)
		}
	}
}
