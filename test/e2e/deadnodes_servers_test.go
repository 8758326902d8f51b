package e2e

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"
)

// serverStack is a namespace with real servers, which have a pod on each node, and with their clients.
type serverStack struct {
	*testEnv
	hostPrograms
	namespaceName string
	// scratchDir is a directory of this machine for the servers' data and the clients' logs.
	scratchDir string
	servers    map[string]*testService
	endpoints  *endpointWatcher
	// clientLogDir has the logs of the current clients. stopNodePortClients ends the clients that run outside
	// the nodes.
	clientLogDir        string
	stopNodePortClients func()
}

// extraServicesManifest has the UDP and NodePort Services, which a workload doesn't create.
const extraServicesManifest = `
apiVersion: v1
kind: Service
metadata: {name: dns-udp, namespace: %[1]s}
spec: {selector: {app: dns}, ports: [{port: 53, targetPort: 8080, protocol: UDP}]}
---
apiVersion: v1
kind: Service
metadata: {name: web-outside, namespace: %[1]s}
spec: {type: NodePort, selector: {app: web}, ports: [{port: 8080}]}
`

// newScratchDir creates a directory for the files of pods, and removes it when the test ends.
func newScratchDir(t *testing.T, prefix string) string {
	t.Helper()
	scratchDir, err := os.MkdirTemp("", prefix) // PostgreSQL's user can't enter t.TempDir.
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(scratchDir) })
	if err := os.Chmod(scratchDir, 0o755); err != nil {
		t.Fatal(err)
	}
	return scratchDir
}

// newServerStack creates a namespace with the servers. It doesn't wait for them.
func (env *testEnv) newServerStack(t *testing.T, p hostPrograms, ns string) *serverStack {
	t.Helper()
	scratchDir := newScratchDir(t, ns)
	env.createNamespace(t, ns)
	s := &serverStack{testEnv: env, hostPrograms: p, namespaceName: ns, scratchDir: scratchDir, servers: map[string]*testService{}, stopNodePortClients: func() {}}
	s.endpoints = env.watchNodeEndpoints(t, ns)
	for name, program := range map[string]string{
		"web":      p.nodeJSCommand(0),
		"chat":     fmt.Sprintf("exec %s %s", p.executablePath("node"), p.filePath("chat.js")),
		"grpc":     fmt.Sprintf("exec %s serve -speech grpc", shellQuote(s.serviceBinaryPath())),
		"dns":      fmt.Sprintf("exec %s -conf %s", p.executablePath("coredns"), p.filePath("Corefile")),
		"redis":    p.redisCommand(scratchDir),
		"postgres": p.postgresCommand(scratchDir),
	} {
		s.servers[name] = env.deployService(t, workload{Namespace: ns, Name: name, Pods: len(env.schedulableNodes(t)), Program: program, Probes: listeningStartupProbe})
	}
	if err := env.applyManifest(t.Context(), fmt.Sprintf(extraServicesManifest, ns)); err != nil {
		t.Fatal(err)
	}
	return s
}

// serviceBinaryPath returns the path of the program service/cmd, which hack/e2e builds.
func (s *serverStack) serviceBinaryPath() string {
	return filepath.Join(s.repoRoot, "bin", "e2e-service")
}

// redisCommand returns the command for a Redis server whose setting dbfilename is the name of its pod.
func (p hostPrograms) redisCommand(scratchDir string) string {
	return fmt.Sprintf(`exec %s --port 8080 --protected-mode no --save '' --dir %s --dbfilename "$HOSTNAME"`, p.executablePath("redis-server"), shellQuote(scratchDir))
}

// postgresCommand returns the command for a PostgreSQL server that starts with a new database each time.
func (p hostPrograms) postgresCommand(scratchDir string) string {
	return postgresScript(scratchDir, `$as ./initdb --no-sync --auth trust --encoding UTF8
printf 'host %s all all trust\n' all replication >>"$PGDATA/pg_hba.conf"
printf '%s\n' max_wal_senders=20 wal_keep_size=256 >>"$PGDATA/postgresql.conf"`)
}

// postgresScript returns a script that fills $PGDATA with the commands createData, and starts PostgreSQL. The setting
// cluster_name is the name of the pod. The server uses no socket file and no POSIX shared memory, because all pods
// share /run and /dev/shm.
func postgresScript(scratchDir, createData string) string {
	return fmt.Sprintf(`set -e
cd "$(ls -d /usr/lib/postgresql/*/bin | tail -1)"
export PGDATA=%s/"$HOSTNAME"
rm -rf "$PGDATA"
install -d -m 700 -o postgres "$PGDATA"
as="setpriv --reuid postgres --regid postgres --clear-groups"
%s
exec $as ./postgres -p 8080 -h 0.0.0.0 -k '' -F -c dynamic_shared_memory_type=sysv -c cluster_name="$HOSTNAME"`, shellQuote(scratchDir), createData)
}

// serverPodsOnNode returns the servers' pods on a node, by the name of the server.
func (s *serverStack) serverPodsOnNode(ctx context.Context, node string) (map[string]*corev1.Pod, error) {
	list, err := s.kube.CoreV1().Pods(s.namespaceName).List(ctx, metav1.ListOptions{FieldSelector: "spec.nodeName=" + node})
	if err != nil {
		return nil, err
	}
	pods := map[string]*corev1.Pod{}
	for name := range s.servers {
		i := slices.IndexFunc(list.Items, func(p corev1.Pod) bool { return p.Labels["app"] == name })
		if i < 0 {
			return nil, fmt.Errorf("%s/%s has no pod on %s", s.namespaceName, name, node)
		}
		pods[name] = &list.Items[i]
	}
	return pods, nil
}

// serviceAddress returns the ip:port of a Service. For a NodePort, it is on the clients' node. The clients get no names,
// because they would look them up with this machine's name servers.
func (s *serverStack) serviceAddress(t *testing.T, name string) string {
	t.Helper()
	var svc corev1.Service
	if err := s.api.Get(t.Context(), client.ObjectKey{Namespace: s.namespaceName, Name: name}, &svc); err != nil {
		t.Fatal(err)
	}
	port := svc.Spec.Ports[0]
	if port.NodePort != 0 {
		return fmt.Sprintf("%s:%d", s.schedulableNodes(t)[0].Status.Addresses[0].Address, port.NodePort)
	}
	return fmt.Sprintf("%s:%d", svc.Spec.ClusterIP, port.Port)
}
