// Package installation runs all of Rollcall on one machine, with a real kube-apiserver and
// a real etcd. Each part is a process of its own. There is no kubelet: the package creates
// the nodes and pods in the Kubernetes API itself. The demo and the tests use it.
package installation

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"path/filepath"
	"sync"
	"time"

	"github.com/go-logr/logr"
	"k8s.io/apimachinery/pkg/runtime"
	clientgoscheme "k8s.io/client-go/kubernetes/scheme"
	"k8s.io/klog/v2"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/log"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/store"
	"github.com/rollcall-dev/rollcall/test/controlplane"
	"github.com/rollcall-dev/rollcall/test/controlplane/assets"
	"github.com/rollcall-dev/rollcall/test/process"
)

// startTimeout limits how long Start waits until all servers are alive.
const startTimeout = 3 * time.Minute

// Config sets the size of an installation.
type Config struct {
	// Servers, Agents and Controllers are the number of processes of each kind, at least one.
	// Each agent gets a node.
	Servers, Agents, Controllers int
	// MaxSessionsPerServer is the maximum number of sessions per server.
	MaxSessionsPerServer int
	// ClientsSpec is the spec of the clients' Presence.
	ClientsSpec v1alpha1.ClientsSpec
	// BinaryPath is the path of the program rollcall. Empty: bin/rollcall, which `make build` builds.
	BinaryPath string
	// CrowdPath is the path of the program test/crowd/cmd/crowd, for StartCrowd. Empty: bin/crowd, which `make demo` builds.
	CrowdPath string
	// EtcdEndpointFor returns the etcd endpoint that the named component should use, for example that of a
	// proxy. If it is nil, all components connect to etcd directly.
	EtcdEndpointFor func(part, endpoint string) string
	// EditArgs returns the arguments with which a component starts, for example to turn on TLS. args begins
	// with the subcommand. Optional.
	EditArgs func(args []string) []string
	// OnStartupStep is called at each step of the start, and OnWaiting every 3 s while WaitFor waits.
	// Both are optional.
	OnStartupStep, OnWaiting func(what string)
}

func (c *Config) validate() error {
	if c.Servers < 1 || c.Agents < 1 || c.Controllers < 1 || c.MaxSessionsPerServer < 1 {
		return errors.New("installation: Servers, Agents, Controllers and MaxSessionsPerServer are at least 1")
	}
	if c.EtcdEndpointFor == nil {
		c.EtcdEndpointFor = func(_, endpoint string) string { return endpoint }
	}
	if c.OnStartupStep == nil {
		c.OnStartupStep = func(string) {}
	}
	if c.OnWaiting == nil {
		c.OnWaiting = func(string) {}
	}
	return nil
}

// Installation is a running installation. Its methods aren't safe for concurrent use.
type Installation struct {
	// ControlPlane is the Kubernetes API server with its etcd. Etcd is the separate etcd that Rollcall uses.
	ControlPlane *controlplane.ControlPlane
	Etcd         *controlplane.Etcd
	// API is a client of the API server, and Store a client of Rollcall's etcd. Both have all permissions.
	API   client.WithWatch
	Store *store.Store

	cfg               Config
	repoRoot          string
	tempDir           *process.TempDir
	network           loopbackNetwork
	spawner           *process.Spawner
	podUIDs           map[string]string // keyed by pod name
	processes         map[string]*process.Process
	blackholes        map[string]net.Listener // keyed by the name of a component on a node that is off
	logFiles          []string
	allTokensFile     string            // the file with all credentials, for the servers
	kubeconfigsByRole map[string]string // the values are paths of files
}

// Start starts all parts, and returns when the controller reports every server as alive.
// Call Close on the result, even if Start fails.
func Start(ctx context.Context, cfg Config) (*Installation, error) {
	w := &Installation{cfg: cfg, spawner: process.NewSpawner(), podUIDs: map[string]string{}, processes: map[string]*process.Process{}, blackholes: map[string]net.Listener{}}
	if err := w.cfg.validate(); err != nil {
		return w, err
	}
	hideLibraryLogs()
	return w, w.start(ctx)
}

// hideLibraryLogs runs once, because klog's logger must not change while another installation uses it.
var hideLibraryLogs = sync.OnceFunc(func() {
	klog.SetLogger(klog.NewKlogr().V(9))
	log.SetLogger(logr.Discard())
})

func (w *Installation) start(ctx context.Context) (err error) {
	if w.repoRoot, err = assets.RepoRoot(); err != nil {
		return err
	}
	if w.tempDir, err = process.NewTempDir("", "rollcall-"); err != nil {
		return err
	}
	if w.network, err = reserveFreeNetwork(w.cfg.Servers, w.cfg.Agents, w.cfg.Controllers); err != nil {
		return err
	}
	w.cfg.OnStartupStep("starting etcd and kube-apiserver")
	if w.ControlPlane, err = controlplane.Start(ctx, controlplane.Config{ParentDir: w.Dir()}); err != nil {
		return err
	}
	if w.Etcd, err = controlplane.StartEtcd(ctx, controlplane.EtcdConfig{ParentDir: w.Dir()}); err != nil {
		return err
	}
	if err := w.createAPIAndStoreClients(ctx); err != nil {
		return err
	}
	w.cfg.OnStartupStep("installing the CRDs, and creating nodes and pods")
	if err := w.ControlPlane.InstallCRDs(filepath.Join(w.repoRoot, "config", "crd", "bases")); err != nil {
		return err
	}
	var nodes []podInfo
	for i := range w.cfg.Agents {
		nodes = append(nodes, podInfo{node: NodeName(i), ip: w.network.nodeIP(i)})
	}
	if err := w.createObjects(ctx, nodes); err != nil {
		return err
	}
	if err := w.writeCredentials(ctx); err != nil {
		return err
	}
	w.cfg.OnStartupStep("starting the heartbeat servers and the agents")
	for i := range w.cfg.Servers {
		if err := w.StartServer(ctx, i); err != nil {
			return err
		}
	}
	for i := range w.cfg.Agents {
		if err := w.startAgent(ctx, i); err != nil {
			return err
		}
	}
	// The controllers start last. A controller that starts before the agents would report most
	// servers as failed, and stop failover. It would resume failover only after the servers
	// have been alive for a while.
	w.cfg.OnStartupStep("starting the controllers")
	for i := range w.cfg.Controllers {
		if err := w.StartController(i); err != nil {
			return err
		}
	}
	return w.WaitFor(ctx, "all servers to be alive", startTimeout, func() bool { return w.HasAliveServers(ctx, w.cfg.Servers) })
}

// Dir is the directory with all logs and data. Close removes it.
func (w *Installation) Dir() string { return w.tempDir.Path() }

// createAPIAndStoreClients sets the fields API and Store.
func (w *Installation) createAPIAndStoreClients(ctx context.Context) error {
	scheme := runtime.NewScheme()
	if err := errors.Join(clientgoscheme.AddToScheme(scheme), v1alpha1.AddToScheme(scheme)); err != nil {
		return err
	}
	var err error
	if w.API, err = client.NewWithWatch(w.ControlPlane.AdminConfig(), client.Options{Scheme: scheme}); err != nil {
		return err
	}
	w.Store, err = store.Open(ctx, store.Config{Endpoints: []string{w.Etcd.Endpoint()}, Logger: slog.New(slog.DiscardHandler)})
	return err
}

// ServersPresence returns the Presence of the heartbeat servers.
func (w *Installation) ServersPresence(ctx context.Context) (*v1alpha1.Presence, error) {
	presence := &v1alpha1.Presence{}
	return presence, w.API.Get(ctx, client.ObjectKey{Namespace: Namespace, Name: "servers"}, presence)
}

// HasAliveServers reports whether the controller is ready and counts n servers as alive.
func (w *Installation) HasAliveServers(ctx context.Context, n int) bool {
	presence, err := w.ServersPresence(ctx)
	if err != nil {
		return false
	}
	ready := false
	for _, c := range presence.Status.Conditions {
		ready = ready || (c.Type == v1alpha1.ConditionReady && c.Status == "True")
	}
	return ready && presence.Status.Counts.Alive == int32(n)
}

// ClientCount returns the number of clients in the status of their Presence. The controller
// updates it at once when it changes by 1 %, and otherwise within half a minute.
func (w *Installation) ClientCount(ctx context.Context) int {
	presence := &v1alpha1.Presence{}
	if w.API.Get(ctx, client.ObjectKey{Namespace: AppNamespace, Name: AppPresence}, presence) != nil {
		return 0
	}
	return int(presence.Status.Counts.Members)
}

// WaitFor waits until done returns true. It fails after timeout, or as soon as one of the installation's
// processes exits unexpectedly.
func (w *Installation) WaitFor(ctx context.Context, what string, timeout time.Duration, done func() bool) error {
	tick := time.NewTicker(50 * time.Millisecond)
	defer tick.Stop()
	begin := time.Now()
	lastReportedAt := begin
	for !done() {
		for name, p := range w.processes {
			if !p.IsRunning() {
				return fmt.Errorf("%s has exited: %w", name, p.Err())
			}
		}
		if time.Since(begin) > timeout {
			return fmt.Errorf("waited %s for %s", timeout, what)
		}
		if time.Since(lastReportedAt) > 3*time.Second {
			lastReportedAt = time.Now()
			w.cfg.OnWaiting(what)
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

// Close kills all processes of the installation, including paused ones, and removes its directory.
func (w *Installation) Close() {
	if w.Store != nil {
		_ = w.Store.Close()
	}
	w.spawner.Close()
	for name := range w.blackholes {
		w.closeBlackhole(name)
	}
	if w.Etcd != nil {
		_ = w.Etcd.Stop()
	}
	if w.ControlPlane != nil {
		_ = w.ControlPlane.Stop()
	}
	if w.tempDir != nil {
		_ = w.tempDir.Remove()
	}
	w.network.release()
}
