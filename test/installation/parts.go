package installation

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"encoding/hex"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/rollcall-dev/rollcall/test/process"
)

// ServerName is the name of server i, and of its pod.
func ServerName(i int) string { return fmt.Sprintf("server-%d", i) }

// ControllerName is the name of controller i, and its id in the leader election.
func ControllerName(i int) string { return fmt.Sprintf("controller-%d", i) }

// AgentName is the name of agent i, and of its pod.
func AgentName(i int) string { return fmt.Sprintf("agent-%d", i+1) }

// NodeName is the name of the node on which agent i runs. Servers and controllers are
// distributed over all nodes.
func NodeName(i int) string { return fmt.Sprintf("node-%d", i+1) }

// writeCredentials writes a kubeconfig for each role, and the tokens for the heartbeat servers.
func (w *Installation) writeCredentials(ctx context.Context) (err error) {
	if err := createRBAC(ctx, w.API, filepath.Join(w.repoRoot, "config", "rbac", "roles.yaml")); err != nil {
		return err
	}
	w.kubeconfigsByRole = map[string]string{}
	for _, role := range rbacRoles {
		if w.kubeconfigsByRole[role], err = w.ControlPlane.WriteKubeconfig(role); err != nil {
			return err
		}
	}
	return w.writeTokens()
}

// clientUserName is the name under which all clients log in.
const clientUserName = "crowd"

// writeTokens writes one token file for each component and one for the clients. It also writes a file with
// all tokens, which the servers use for authentication.
func (w *Installation) writeTokens() error {
	w.allTokensFile = filepath.Join(w.Dir(), "tokens")
	var file strings.Builder
	add := func(principal, rights string) error {
		secret := rand.Text()
		fmt.Fprintf(&file, "%s %s %s\n", secret, principal, rights)
		return os.WriteFile(w.tokenFile(principal), []byte(secret), 0o600)
	}
	for i := range w.cfg.Agents {
		if err := add(NodeName(i), "connect,report"); err != nil {
			return err
		}
	}
	for i := range w.cfg.Servers {
		if err := add(ServerName(i), "connect,report"); err != nil {
			return err
		}
	}
	for i := range w.cfg.Controllers {
		if err := add(ControllerName(i), "connect,report"); err != nil {
			return err
		}
	}
	if err := add(clientUserName, "connect"); err != nil {
		return err
	}
	return os.WriteFile(w.allTokensFile, []byte(file.String()), 0o600)
}

func (w *Installation) tokenFile(principal string) string {
	return filepath.Join(w.Dir(), hex.EncodeToString([]byte(principal))+".token")
}

// ClientTokenFile is the path of the clients' token.
func (w *Installation) ClientTokenFile() string { return w.tokenFile(clientUserName) }

// ServerAddresses returns the MQTT addresses of all servers.
func (w *Installation) ServerAddresses() []string {
	var addresses []string
	for i := range w.cfg.Servers {
		addresses = append(addresses, fmt.Sprintf("%s:%d", w.network.serverIP(i), w.network.mqttPort))
	}
	return addresses
}

// StartServer starts server i. After Kill, it starts the server again in the same pod.
func (w *Installation) StartServer(ctx context.Context, i int) error {
	nodeIndex := i % w.cfg.Agents
	p := podInfo{name: ServerName(i), component: "server", node: NodeName(nodeIndex), ip: w.network.serverIP(i), portName: "mqtt", port: int32(w.network.mqttPort)}
	if err := w.ensurePod(ctx, p); err != nil {
		return err
	}
	address := fmt.Sprintf("%s:%d", p.ip, p.port)
	return w.Spawn(p.name, nil, "server", "--faults",
		"--name", p.name, "--namespace", Namespace, "--pod-uid", w.podUIDs[p.name], "--node", p.node, "--zone", w.zone(nodeIndex), "--peer-token-file", w.tokenFile(p.name),
		"--listen", address, "--advertise", address, "--capacity", strconv.Itoa(w.cfg.MaxSessionsPerServer),
		"--tokens", w.allTokensFile, "--etcd", w.cfg.EtcdEndpointFor(p.name, w.Etcd.Endpoint()), "--kubeconfig", w.kubeconfigsByRole["rollcall-server"],
		"--http", w.serverHTTPAddress(i))
}

func (w *Installation) serverHTTPAddress(i int) string {
	return fmt.Sprintf("%s:%d", w.network.serverIP(i), w.network.httpPort)
}

func (w *Installation) startAgent(ctx context.Context, i int) error {
	p := podInfo{name: AgentName(i), component: "agent", node: NodeName(i), ip: w.network.agentIP(i), portName: "gossip", port: int32(w.network.gossipPort)}
	if err := w.ensurePod(ctx, p); err != nil {
		return err
	}
	return w.Spawn(p.name, nil, "agent",
		"--node", p.node, "--zone", w.zone(i), "--namespace", Namespace, "--servers", strings.Join(w.ServerAddresses(), ","),
		"--gossip-bind", w.gossipAddress(i), "--token-file", w.tokenFile(p.node),
		"--kubeconfig", w.kubeconfigsByRole["rollcall-agent"], "--http", fmt.Sprintf("%s:%d", p.ip, w.network.httpPort))
}

func (w *Installation) gossipAddress(i int) string {
	return fmt.Sprintf("%s:%d", w.network.agentIP(i), w.network.gossipPort)
}

// ensurePod creates the pod of a component that starts for the first time.
func (w *Installation) ensurePod(ctx context.Context, p podInfo) error {
	if w.podUIDs[p.name] != "" {
		return nil
	}
	uid, err := createPod(ctx, w.API, p)
	w.podUIDs[p.name] = string(uid)
	return err
}

// StartController starts controller i.
func (w *Installation) StartController(i int) error {
	name, nodeIndex := ControllerName(i), i%w.cfg.Agents
	return w.Spawn(name, nil, "controller", "--id", name, "--namespace", Namespace,
		"--node", NodeName(nodeIndex), "--zone", w.zone(nodeIndex), "--token-file", w.tokenFile(name),
		"--etcd", w.cfg.EtcdEndpointFor(name, w.Etcd.Endpoint()), "--kubeconfig", w.kubeconfigsByRole["rollcall-controller"],
		"--http", w.controllerHTTPAddress(i))
}

func (w *Installation) controllerHTTPAddress(i int) string {
	return fmt.Sprintf("%s:%d", w.network.controllerIP(i), w.network.httpPort)
}

// StartCrowd starts clients of the Go SDK in one process, with further flags of test/crowd/cmd/crowd. It writes their events to
// stdout, or else to its log.
func (w *Installation) StartCrowd(count int, stdout io.Writer, flags ...string) error {
	binary := cmp.Or(w.cfg.CrowdPath, filepath.Join(w.repoRoot, "bin", "crowd"))
	args := []string{
		"-count", strconv.Itoa(count), "-presence", AppNamespace + "/" + AppPresence,
		"-servers", strings.Join(w.ServerAddresses(), ","), "-token-file", w.ClientTokenFile(),
	}
	return w.spawn("crowd", stdout, exec.Command(binary, append(args, flags...)...))
}

// Spawn starts the rollcall binary with args as a component with the given name. The component logs to a
// file. If stdout is nil, its standard output goes to the same file.
func (w *Installation) Spawn(name string, stdout io.Writer, args ...string) error {
	binary := w.cfg.BinaryPath
	if binary == "" {
		binary = filepath.Join(w.repoRoot, "bin", "rollcall")
	}
	if w.cfg.EditArgs != nil {
		args = w.cfg.EditArgs(args)
	}
	return w.spawn(name, stdout, exec.Command(binary, append(args, "--log-format", "text")...))
}

func (w *Installation) spawn(name string, stdout io.Writer, cmd *exec.Cmd) error {
	path := filepath.Join(w.Dir(), name+".log")
	file, err := os.OpenFile(path, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	defer file.Close()
	// Remove the ROLLCALL_ variables: the components are configured by flags, and rollcall rejects variables
	// that are meant for other programs, such as ROLLCALL_LAB.
	cmd.Env = slices.DeleteFunc(cmd.Environ(), func(v string) bool { return strings.HasPrefix(v, "ROLLCALL_") })
	cmd.Stdout, cmd.Stderr = file, file
	if stdout != nil {
		cmd.Stdout = stdout
	}
	w.closeBlackhole(name)
	p, err := w.spawner.Start(cmd)
	if err != nil {
		return fmt.Errorf("starting %s: %w (make build builds rollcall, and make demo builds the crowd)", name, err)
	}
	if w.processes[name] == nil {
		w.logFiles = append(w.logFiles, path)
	}
	w.processes[name] = p
	return nil
}

// Process returns the process of the named component, or nil if it was never started or has been killed.
func (w *Installation) Process(name string) *process.Process { return w.processes[name] }

// Kill kills the process of the named component.
func (w *Installation) Kill(name string) {
	w.processes[name].Kill()
	delete(w.processes, name)
}

// SetAnswerDelay makes server i delay every answer to its clients.
func (w *Installation) SetAnswerDelay(ctx context.Context, i int, delay time.Duration) error {
	target := fmt.Sprintf("http://%s/debug/answer-delay?delay=%s", w.serverHTTPAddress(i), url.QueryEscape(delay.String()))
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, http.MethodPut, target, nil)
	if err != nil {
		return err
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return fmt.Errorf("%s: %s", target, response.Status)
	}
	return nil
}

// ServerMetric reads a metric of server i. The name includes the labels, as in /metrics.
func (w *Installation) ServerMetric(ctx context.Context, i int, name string) (float64, error) {
	return process.ScrapeMetric(ctx, w.serverHTTPAddress(i), name)
}

// ControllerMetric reads a metric of controller i, like ServerMetric.
func (w *Installation) ControllerMetric(ctx context.Context, i int, name string) (float64, error) {
	return process.ScrapeMetric(ctx, w.controllerHTTPAddress(i), name)
}

// Kubectl runs kubectl and returns its output. If kubectl prints nothing, it returns the error text instead.
func (w *Installation) Kubectl(ctx context.Context, args ...string) string {
	out, err := exec.CommandContext(ctx, w.ControlPlane.KubectlPath(), append([]string{"--kubeconfig", w.ControlPlane.AdminKubeconfig()}, args...)...).CombinedOutput()
	if err != nil && len(out) == 0 {
		return err.Error() + "\n"
	}
	return string(out)
}

// LogTails returns the last 8 lines of each component's log.
func (w *Installation) LogTails() string {
	var b strings.Builder
	for _, path := range w.logFiles {
		raw, _ := os.ReadFile(path)
		lines := bytes.Split(bytes.TrimSpace(raw), []byte("\n"))
		fmt.Fprintf(&b, "--- %s\n%s\n", filepath.Base(path), bytes.Join(lines[max(0, len(lines)-8):], []byte("\n")))
	}
	return b.String()
}
