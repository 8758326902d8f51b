package image

import (
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/test/installation"
	"github.com/rollcall-dev/rollcall/test/process"
)

const (
	sdkClients      = 30
	clientsPresence = installation.AppNamespace + "/" + installation.AppPresence
	// waitTimeout limits each wait. It is long, because the processor is emulated.
	waitTimeout = 3 * time.Minute
)

// The heartbeat servers, the agents, the controller, the SDK's clients and the plugin are those for arm64. etcd, the API
// server and mosquitto_pub are this machine's. QEMU cuts TCP_INFO short, so the agents see no acknowledgements, and take
// the hung server for dead.
func TestProgramsForARM64MoveTheClientsOfAHungServer(t *testing.T) {
	w, ctx := newWorkspace(t), t.Context()
	rollcall := w.checkImage(t, w.makeImage(t, "ENGINE=none", "ARCH=arm64"), "arm64")
	plugin := filepath.Join(w.dir, "kubectl-presence")
	requireNoError(t, w.Build(ctx, "kubectl-presence", "linux/arm64", plugin))
	plugin = w.emulate(t, plugin, "arm64")
	w.checkVersion(t, w.run(t, plugin, "version"))
	crowd := filepath.Join(w.dir, "crowd")
	w.run(t, "env", "GOARCH=arm64", "hack/build", "crowd for arm64", "-o", crowd, "./test/crowd/cmd/crowd")
	crowd = w.emulate(t, crowd, "arm64")

	inst, err := installation.Start(ctx, installation.Config{Servers: 3, Agents: 3, Controllers: 1, MaxSessionsPerServer: 1000, BinaryPath: rollcall, CrowdPath: crowd})
	t.Cleanup(inst.Close)
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatalf("%v\nLogs:\n%s", err, inst.LogTails())
		}
	}
	must(err)
	startMosquitto(t, inst)
	must(inst.StartCrowd(sdkClients, nil, "-interval", "5s"))
	must(inst.WaitFor(ctx, "all clients to be connected", waitTimeout, func() bool { return inst.ClientCount(ctx) == sdkClients+1 }))

	hung := installation.ServerName(1)
	must(inst.Process(hung).Pause())
	var failover string
	must(inst.WaitFor(ctx, "the clients of "+hung+" to move", waitTimeout, func() bool {
		var all v1alpha1.FailoverList
		return inst.API.List(ctx, &all) == nil && slices.ContainsFunc(all.Items, func(f v1alpha1.Failover) bool {
			failover = f.Name
			return f.Spec.Server == hung && f.Status.Moved > 0 && f.Status.Pending == 0 && f.Status.Lost == 0
		})
	}))
	why := w.run(t, plugin, "why", hung, "-n", installation.Namespace, "--kubeconfig", inst.ControlPlane.AdminKubeconfig())
	if !strings.Contains(why, failover) || !strings.Contains(why, "The pod is out of service") {
		t.Errorf("the plugin doesn't report Failover %s:\n%s", failover, why)
	}
}

// startMosquitto connects a client that isn't Rollcall's to the first server.
func startMosquitto(t *testing.T, inst *installation.Installation) {
	t.Helper()
	token, err := os.ReadFile(inst.ClientTokenFile())
	requireNoError(t, err)
	host, port, err := net.SplitHostPort(inst.ServerAddresses()[0])
	requireNoError(t, err)
	spawner := process.NewSpawner()
	t.Cleanup(spawner.Close)
	cmd := exec.Command("mosquitto_pub", "-h", host, "-p", port, "-u", clientsPresence, "-P", string(token), "-i", "mosquitto", "-k", "5", "-t", "$rollcall/beat", "-l")
	_, err = cmd.StdinPipe() // it stays connected while it waits for lines
	requireNoError(t, err)
	_, err = spawner.Start(cmd)
	requireNoError(t, err)
}
