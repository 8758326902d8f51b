package e2e

import (
	"context"
	"fmt"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"
)

// helmImageArgs returns helm's arguments for the flag -image.
func helmImageArgs(t *testing.T) []string {
	t.Helper()
	if *rollcallImage == "" {
		return nil
	}
	i := strings.LastIndex(*rollcallImage, ":")
	if i < 0 {
		t.Fatalf("-image is %q: write repository:tag", *rollcallImage)
	}
	return []string{"--set", "image.repository=" + (*rollcallImage)[:i], "--set-string", "image.tag=" + (*rollcallImage)[i+1:]}
}

// helmArgsFromFlags returns helm's arguments for the flags -image and -set.
func helmArgsFromFlags(t *testing.T) []string {
	t.Helper()
	if *extraHelmValues == "" {
		return helmImageArgs(t)
	}
	return append(helmImageArgs(t), "--set", *extraHelmValues)
}

// testInvalidInstallsFail installs the chart with wrong values. Helm must fail with a message that says what to
// change.
func (env *testEnv) testInvalidInstallsFail(t *testing.T) {
	chart := filepath.Join(env.repoRoot, "charts", "rollcall")
	for _, c := range []struct {
		name string
		args []string
		want string
	}{
		{"no server at all", []string{"--namespace", "elsewhere", "--set", "server.replicas=0"}, "at '/server/replicas': minimum: got 0, want 1"},
		{"a misspelt value", []string{"--namespace", "elsewhere", "--set", "server.replica=3"}, "additional properties 'replica' not allowed"},
		{"etcd members that can't agree", []string{"--namespace", "elsewhere", "--set", "etcd.members=2"}, "value must be one of 1, 3, 5"},
		{"etcd of two kinds", []string{"--namespace", "elsewhere", "--set", "etcd.ephemeral=true,etcd.endpoints={https://etcd.example.com:2379}"}, "give only one of the two"},
		{"a volume too small", []string{"--namespace", "elsewhere", "--set", "etcd.storage.size=1Gi"}, "make it a fifth larger than the quota at least"},
		{"one address for all servers", []string{"--namespace", "elsewhere", "--set", "profile=full,server.advertise=mqtt.example.com:8883"}, "it must lead to one of them"},
		{"cert-manager where there is none", []string{"--namespace", "elsewhere", "--set", "certificates.provider=certManager"}, "install cert-manager first"},
		{"a second installation in the namespace", []string{"--namespace", rollcallNamespace, "--set", "crds.enabled=false"}, "a namespace holds one"},
		{"a second default installation", []string{"--namespace", "elsewhere"}, "set installation.default=false and crds.enabled=false"},
		{"CRDs that are another's", []string{"--namespace", "elsewhere", "--set", "installation.default=false"}, "set crds.enabled=false to share them"},
	} {
		t.Run(strings.ReplaceAll(c.name, " ", "-"), func(t *testing.T) {
			out, err := env.runCommand(t.Context(), "", env.helm, append([]string{"install", "another", chart, "--create-namespace", "--wait=hookOnly"}, c.args...)...)
			if err == nil {
				_, _ = env.runCommand(t.Context(), "", env.helm, append([]string{"uninstall", "another"}, c.args[:2]...)...)
				t.Fatalf("helm install did not fail:\n%s", out)
			}
			if !strings.Contains(out, c.want) {
				t.Errorf("helm install printed\n%s\nwant %q", out, c.want)
			}
			left, err := env.runCommand(t.Context(), "", env.kubectl, "get", "all,secrets,serviceaccounts", "--all-namespaces", "--selector=app.kubernetes.io/instance=another", "--output=name")
			if err != nil || strings.TrimSpace(left) != "" && !strings.Contains(left, "No resources found") {
				t.Errorf("the failed installation left these objects: %q (error: %v)", left, err)
			}
		})
	}
	t.Run("nodes-for-a-tenant", func(t *testing.T) {
		err := env.applyManifest(t.Context(), `{"apiVersion":"rollcall.dev/v1alpha1","kind":"Presence","metadata":{"name":"nodes","namespace":"`+clientsNamespace+`"},"spec":{"nodes":{}}}`)
		if err == nil || !strings.Contains(err.Error(), "spec.nodes is for the namespace of a Rollcall installation only") {
			t.Errorf("creating a Presence of nodes in a tenant's namespace must fail, but the error is: %v", err)
		}
	})
}

// uninstallChart uninstalls the chart, and checks that only the documented objects remain.
func (env *testEnv) uninstallChart(t *testing.T) {
	ctx, cancel := cleanupContext(t)
	defer cancel()
	began := time.Now()
	out, err := env.runCommand(ctx, "", env.helm, "uninstall", releaseName, "--namespace", rollcallNamespace, "--wait", "--timeout", "4m")
	if err != nil {
		t.Errorf("helm uninstall: %v", err)
		return
	}
	t.Logf("helm uninstall took %s\n%s", formatSeconds(time.Since(began)), out)
	for _, crd := range []string{"presences.rollcall.dev", "failovers.rollcall.dev"} {
		if !strings.Contains(out, crd) {
			t.Errorf("helm uninstall must print that it keeps the CRD %s, but prints: %s", crd, out)
		}
	}
	var left []string
	if err := poll(ctx, "everything to be gone", 2*time.Minute, func() (bool, error) {
		var err error
		left, err = env.leftoverObjects(ctx)
		return err == nil && len(left) == 0, err
	}); err != nil || len(left) > 0 {
		t.Errorf("helm uninstall left these objects: %q (error: %v)", left, err)
	}
	const claims = 3
	volumes := "--selector=app.kubernetes.io/instance=" + releaseName + ",app.kubernetes.io/component=etcd"
	if out, err := env.runCommand(ctx, "", env.kubectl, "get", "pvc", "--namespace", rollcallNamespace, volumes, "--output=name"); err != nil || strings.Count(out, "persistentvolumeclaim/") != claims {
		t.Errorf("helm uninstall must keep etcd's %d volumes, but these remain: %q (error: %v)", claims, out, err)
	}
	// Remove the remaining objects with the commands of docs/install.md.
	for _, args := range [][]string{
		{"delete", "pvc", "--namespace", rollcallNamespace, volumes, "--timeout=1m"},
		{"delete", "crd", "presences.rollcall.dev", "failovers.rollcall.dev", "--timeout=1m"},
		{"delete", "namespace", rollcallNamespace, "--timeout=2m"},
	} {
		if _, err := env.runCommand(ctx, "", env.kubectl, args...); err != nil {
			t.Error(err)
		}
	}
}

// allowedLeftoverPattern matches objects that may remain after an uninstall: those that are documented, and
// those that every namespace has.
var allowedLeftoverPattern = regexp.MustCompile(`^(configmap/kube-root-ca.crt|serviceaccount/default|persistentvolumeclaim/data-.*|(presence|failover).rollcall.dev/.*` +
	`|customresourcedefinition.apiextensions.k8s.io/.*|apiservice.apiregistration.k8s.io/.*|namespace/.*|event.*)$`)

// leftoverObjects lists objects that should be deleted: all in Rollcall's namespace, and cluster-scoped ones with
// the name of the release. It omits those that may stay.
func (env *testEnv) leftoverObjects(ctx context.Context) ([]string, error) {
	var left []string
	for _, namespaced := range []bool{true, false} {
		kinds, err := env.runCommand(ctx, "", env.kubectl, "api-resources", "--verbs=list,delete", "--output=name", fmt.Sprintf("--namespaced=%t", namespaced))
		if err != nil {
			return nil, err
		}
		args := []string{"get", strings.Join(strings.Fields(kinds), ","), "--output=name", "--ignore-not-found"}
		if namespaced {
			args = append(args, "--namespace", rollcallNamespace)
		}
		out, err := env.runCommand(ctx, "", env.kubectl, args...)
		if err != nil {
			return nil, err
		}
		for name := range strings.Lines(out) {
			name = strings.TrimSpace(name)
			if name == "" || strings.HasPrefix(name, "Warning:") {
				continue // a warning about a deprecated kind
			}
			if !allowedLeftoverPattern.MatchString(name) && (namespaced || strings.Contains(name, releaseName)) {
				left = append(left, name)
			}
		}
	}
	return left, nil
}
