package e2e

import (
	"context"
	"path/filepath"
	"testing"
	"time"

	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

// TestFaults installs Rollcall, connects clients, makes one fault after the other, and uninstalls
// Rollcall.
func TestFaults(t *testing.T) {
	env := requireCluster(t)
	env.installFullProfile(t, "--set", "server.http.enabled=true")
	t.Run("strangers-read-nothing", env.testStrangersReadNothing)
	t.Run("owner-runs-top", env.testOwnerRunsTop)
	env.startClientsAndWatchers(t)
	env.lookups = env.newLookupBackEnd(t)
	for _, c := range []struct {
		name   string
		isMain bool
		fault  func(*testing.T, *faultScenario)
	}{
		{"a server is stopped", true, testServerStopped},
		{"a server is killed", true, testServerKilled},
		{"a server is starved by its CPU quota", false, testServerCPUStarved},
		{"the leader is killed in the middle of a failover", true, testLeaderKilled},
		{"etcd loses one member, then all", true, testEtcdLost},
		{"the API server is stopped", false, testAPIServerPaused},
		{"servers are upgraded with 1000 clients", false, testServersUpgraded},
		{"a node is unplugged, then plugged in again", false, testNodeUnplugged},
		{"a node is split from the others", false, testNodePartitioned},
		{"30 % of the packets to a node are lost", false, testPacketLoss},
		{"a node is powered off", false, testNodePoweredOff},
		{"a node is powered off, and tainted", false, testNodeTainted},
		{"a node is powered off together with its agent's server", false, testNodeDiesWithAgentsServer},
		{"an agent is stopped where port 10250 is closed", false, testAgentStopped},
	} {
		if t.Context().Err() == nil && (c.isMain || !*onlyMainFaults) {
			env.runScenario(t, c.name, c.fault)
		}
	}
	if t.Context().Err() == nil && !*onlyMainFaults {
		env.heartbeatClients.deletePods(t)
		env.runScenario(t, "a server is stopped, with severing", testServerStoppedWithSevering)
	}
	t.Run("what-cannot-be-is-refused", env.testInvalidInstallsFail)
	env.report.publish(t)
}

// startClientsAndWatchers starts the clients, and starts to record what happens in the cluster.
func (env *testEnv) startClientsAndWatchers(t *testing.T) {
	t.Helper()
	if *crowdImage == "" {
		t.Fatal("-crowd must name an image that the cluster can pull, with the program of test/crowd/cmd/crowd as its entry point")
	}
	watchCtx, stop := context.WithCancel(context.WithoutCancel(t.Context()))
	t.Cleanup(stop)
	env.timeline = startTimeline(watchCtx, env)
	env.heartbeatClients = &heartbeatClients{env: env}
	if err := env.waitUntilAllReady(t.Context()); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { env.deleteClientsNamespace(t) })
	var err error
	if env.sessions, err = env.watchSessions(t.Context()); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(env.sessions.close) // Close the session watcher before the clients stop, because then they go offline.
	pods := []clientPod{sdkPod(sdkPodName, sdkClientCount), mosquittoPod(mosquittoPodName, mosquittoClientCount, mosquittoKeepAliveSeconds)}
	if *serviceImage != "" {
		pods = append(pods, idlePod())
	}
	if err := env.heartbeatClients.startPods(t.Context(), env.clientNode(t), pods...); err != nil {
		t.Fatal(err)
	}
	if err := env.waitUntilAllReady(t.Context()); err != nil {
		t.Fatal(err)
	}
	t.Logf("%d clients are running", env.heartbeatClients.wantOnline)
}

// updateFailoverPolicy changes the failover policy of the heartbeat servers.
func (env *testEnv) updateFailoverPolicy(ctx context.Context, change func(*v1alpha1.FailoverPolicy)) error {
	var p v1alpha1.Presence
	if err := env.api.Get(ctx, client.ObjectKey{Namespace: rollcallNamespace, Name: "servers"}, &p); err != nil {
		return err
	}
	old := p.DeepCopy()
	change(&p.Spec.Servers.Failover)
	return env.api.Patch(ctx, &p, client.MergeFrom(old))
}

func (env *testEnv) deleteClientsNamespace(t *testing.T) {
	if *keepOnFailure && t.Failed() {
		return
	}
	ctx, cancel := cleanupContext(t)
	defer cancel()
	if _, err := env.runCommand(ctx, "", env.kubectl, "delete", "namespace", clientsNamespace, "--ignore-not-found", "--timeout=3m"); err != nil {
		t.Error(err)
	}
}

// installedImage returns Rollcall's image, as the servers run it.
func (env *testEnv) installedImage(t *testing.T) string {
	t.Helper()
	return env.getRollcallPod(t, releaseName+"-server-0").Spec.Containers[0].Image
}

// fullProfileValues give each part pods of its own. The tests of heartbeat servers need no severer and no Presences of Services.
const fullProfileValues = "profile=full,agent.sever.enabled=false,agent.sever.handover=false,controller.watchServices=false"

// installFullProfile installs the chart with fullProfileValues and records how long it takes. When the test
// ends, it uninstalls the chart. values, and the flags -image and -set, take precedence.
func (env *testEnv) installFullProfile(t *testing.T, values ...string) {
	t.Helper()
	began := time.Now()
	values = append([]string{"--set", fullProfileValues}, values...)
	took := env.installChart(t, values...)
	t.Logf("helm install with the values %q took %s. Everything was Ready after %s", values, formatSeconds(took), formatSeconds(time.Since(began)))
	if out, err := env.runCommand(t.Context(), "", env.helm, "test", releaseName, "--namespace", rollcallNamespace); err != nil {
		t.Errorf("helm test: %v\n%s", err, out)
	}
	table, err := env.runCommand(t.Context(), "", env.kubectl, "get", "presence", "--all-namespaces")
	if err != nil {
		t.Error(err)
	}
	t.Logf("kubectl get presence -A\n%s", table)
}

// installChart installs the chart and waits until everything is Ready. When the test ends, it
// uninstalls the chart. values are arguments for helm, such as "--set", "a=b". It returns how long
// helm took. With the flag -installed, it only waits for Rollcall's pods.
func (env *testEnv) installChart(t *testing.T, values ...string) time.Duration {
	t.Helper()
	t.Cleanup(func() { env.spawner.Close() })
	if *useExistingInstall {
		if err := poll(t.Context(), "the pods of the existing installation to be Ready", time.Minute, func() (bool, error) {
			err := env.checkPodsReady(t.Context())
			return err == nil, err
		}); err != nil {
			t.Fatal(err)
		}
		return 0
	}
	args := []string{
		"install", releaseName, filepath.Join(env.repoRoot, "charts", "rollcall"), "--namespace", rollcallNamespace, "--create-namespace", "--wait", "--timeout", "5m",
	}
	args = append(append(args, values...), helmArgsFromFlags(t)...)
	began := time.Now()
	out, err := env.runCommand(t.Context(), "", env.helm, args...)
	if err != nil {
		t.Fatal(err)
	}
	took := time.Since(began)
	t.Logf("%s: helm %v\n%s", formatSeconds(took), args, out)
	t.Cleanup(func() {
		if *keepOnFailure && t.Failed() {
			return
		}
		env.uninstallChart(t)
	})
	if err := env.waitUntilAllReady(t.Context()); err != nil {
		t.Fatal(err)
	}
	return took
}
