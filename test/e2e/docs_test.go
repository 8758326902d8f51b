package e2e

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/test/docs"
)

// trailingGrepPattern matches commands that end with grep. They fail if they find nothing, which is fine.
var trailingGrepPattern = regexp.MustCompile(`\| grep [^|]+\n?$`)

// TestDocs installs Rollcall, and runs the commands in the docs exactly as written. To test a single
// page, run for example: hack/e2e test '^TestDocs$/operations'
func TestDocs(t *testing.T) {
	env := requireCluster(t)
	env.installFullProfile(t, "--set", "agent.sever.enabled=true") // kubectl presence check fails without it
	env.heartbeatClients = &heartbeatClients{env: env}
	for _, namespace := range []string{"im", "shop", "rollcall-b"} {
		t.Cleanup(func() {
			ctx, cancel := cleanupContext(t)
			defer cancel()
			if _, err := env.runCommand(ctx, "", env.kubectl, "delete", "namespace", namespace, "--ignore-not-found", "--timeout=3m"); err != nil {
				t.Error(err)
			}
		})
	}
	t.Cleanup(func() { // the second installation, from docs/install.md
		ctx, cancel := cleanupContext(t)
		defer cancel()
		if _, err := env.runCommand(ctx, "", env.helm, "uninstall", releaseName, "--namespace", "rollcall-b", "--ignore-not-found"); err != nil {
			t.Error(err)
		}
	})
	if err := env.applyManifest(t.Context(), docs.PrerequisiteManifests); err != nil {
		t.Fatal(err)
	}
	blocks, err := docs.ReadCodeBlocks(env.repoRoot)
	if err != nil {
		t.Fatal(err)
	}
	prelude := "" // the shell function ctl, which several pages use
	for _, b := range blocks {
		if strings.HasPrefix(b.Code, "ctl() {") {
			prelude = b.Code
		}
	}
	ran := map[string]bool{}
	for _, p := range docs.CommandPages {
		t.Run(strings.TrimSuffix(strings.TrimPrefix(p.Path, "docs/"), ".md"), func(t *testing.T) {
			for _, commands := range p.Commands(blocks) {
				if !ran[commands] { // some commands are on several pages
					ran[commands] = true
					env.runDocCommands(t, "kubectl rollout status -n rollcall-system statefulset/rollcall-etcd --timeout 3m >/dev/null\n"+prelude, commands)
					env.checkEtcdHasNotCrashed(t)
				}
			}
			// Put drained servers back in service, but keep the Failover that the next pages expect.
			if err := env.api.DeleteAllOf(t.Context(), &v1alpha1.Failover{}, client.InNamespace(rollcallNamespace)); err != nil {
				t.Error(err)
			}
			if err := env.applyManifest(t.Context(), docs.PrerequisiteManifests); err != nil {
				t.Error(err)
			}
		})
	}
}

// checkEtcdHasNotCrashed finds the commands that succeed only because the kubelet restarts a member.
func (env *testEnv) checkEtcdHasNotCrashed(t *testing.T) {
	t.Helper()
	members, err := env.componentPods(t.Context(), "etcd")
	if err != nil {
		t.Fatal(err)
	}
	for i := range members {
		if m := &members[i]; restartCount(m) > 0 {
			log, err := env.runCommand(t.Context(), "", env.kubectl, "logs", "-n", m.Namespace, m.Name, "--previous", "--tail=5")
			if err != nil {
				t.Log(err)
			}
			t.Fatalf("%s has crashed:\n%s", m.Name, log)
		}
	}
}

// runDocCommands runs commands in the root directory of the repository.
func (env *testEnv) runDocCommands(t *testing.T, prelude, commands string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 4*time.Minute)
	defer cancel()
	script := commands
	if trailingGrepPattern.MatchString(commands) {
		script = strings.TrimSpace(commands) + " || true"
	}
	path := fmt.Sprintf("PATH=%s:%s:%s:%s", filepath.Join(env.repoRoot, "bin"), filepath.Dir(env.helm), filepath.Dir(env.kubectl), os.Getenv("PATH"))
	began := time.Now()
	var out []byte
	var err error
	for {
		cmd := exec.CommandContext(ctx, "bash", "-c", "set -e\n"+prelude+script)
		cmd.Dir, cmd.Env = env.repoRoot, append(os.Environ(), "TOKEN=secret", path)
		cmd.Env = append(cmd.Env, imageVariables...)
		out, err = cmd.CombinedOutput()
		// Retry, because etcd refuses membership changes until all members have been connected for 5 s.
		if err == nil || !strings.Contains(string(out), "etcdserver: unhealthy cluster") {
			break
		}
	}
	t.Logf("%s$ %s%s", formatSeconds(time.Since(began)), commands, out)
	if err != nil {
		t.Errorf("%v:\n%s", err, commands)
	}
}
