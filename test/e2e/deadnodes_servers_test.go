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

// stack is a namespace with real servers, which have a pod on each node, and with their clients.
type stack struct {
	*world
	programs
	space string
	// scratch is a directory of this machine for the servers' data and the clients' logs.
	scratch   string
	servers   map[string]*served
	endpoints *endpointWatch
	// logs is the directory with the logs of the current clients. stopOutside ends those outside the nodes.
	logs        string
	stopOutside func()
}

// moreServices are the Services that a workload doesn't have.
const moreServices = `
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

// newStack creates a namespace with the servers. It doesn't wait for them.
func (w *world) newStack(t *testing.T, p programs, space string) *stack {
	t.Helper()
	scratch, err := os.MkdirTemp("", space) // PostgreSQL's user can't enter t.TempDir.
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(scratch) })
	if err := os.Chmod(scratch, 0o755); err != nil {
		t.Fatal(err)
	}
	w.space(t, space)
	s := &stack{world: w, programs: p, space: space, scratch: scratch, servers: map[string]*served{}, stopOutside: func() {}}
	s.endpoints = w.watchEndpoints(t, space)
	for name, program := range map[string]string{
		"web":      p.node(0),
		"chat":     fmt.Sprintf("exec %s %s", p.path("node"), p.file("chat.js")),
		"grpc":     fmt.Sprintf("exec %s serve -speech grpc", quoted(s.serviceProgram())),
		"dns":      fmt.Sprintf("exec %s -conf %s", p.path("coredns"), p.file("Corefile")),
		"redis":    p.redis(scratch),
		"postgres": p.postgres(scratch),
	} {
		s.servers[name] = w.deploy(t, workload{Namespace: space, Name: name, Pods: len(w.nodes(t)), Program: program, Probes: startsListening})
	}
	if err := w.apply(t.Context(), fmt.Sprintf(moreServices, space)); err != nil {
		t.Fatal(err)
	}
	return s
}

// serviceProgram returns the path of the program service/cmd, which hack/e2e builds.
func (s *stack) serviceProgram() string { return filepath.Join(s.root, "bin", "e2e-service") }

// redis returns a server whose setting dbfilename is the name of its pod.
func (p programs) redis(scratch string) string {
	return fmt.Sprintf(`exec %s --port 8080 --protected-mode no --save '' --dir %s --dbfilename "$HOSTNAME"`, p.path("redis-server"), quoted(scratch))
}

// postgres returns a server whose setting cluster_name is the name of its pod. It starts with a new database each time.
// It uses no socket file and no POSIX shared memory, because all pods share /run and /dev/shm.
func (p programs) postgres(scratch string) string {
	return fmt.Sprintf(`set -e
cd "$(ls -d /usr/lib/postgresql/*/bin | tail -1)"
export PGDATA=%s/"$HOSTNAME"
rm -rf "$PGDATA"
install -d -o postgres "$PGDATA"
as="setpriv --reuid postgres --regid postgres --clear-groups"
$as ./initdb --no-sync --auth trust --encoding UTF8
echo 'host all all all trust' >>"$PGDATA/pg_hba.conf"
exec $as ./postgres -p 8080 -h 0.0.0.0 -k '' -F -c dynamic_shared_memory_type=sysv -c cluster_name="$HOSTNAME"`, quoted(scratch))
}

// podsOn returns the servers' pods on a node, by the name of the server.
func (s *stack) podsOn(ctx context.Context, node string) (map[string]*corev1.Pod, error) {
	list, err := s.kube.CoreV1().Pods(s.space).List(ctx, metav1.ListOptions{FieldSelector: "spec.nodeName=" + node})
	if err != nil {
		return nil, err
	}
	pods := map[string]*corev1.Pod{}
	for name := range s.servers {
		i := slices.IndexFunc(list.Items, func(p corev1.Pod) bool { return p.Labels["app"] == name })
		if i < 0 {
			return nil, fmt.Errorf("%s/%s has no pod on %s", s.space, name, node)
		}
		pods[name] = &list.Items[i]
	}
	return pods, nil
}

// address returns the ip:port of a Service. For a NodePort, it is on the clients' node. The clients get no names,
// because they would look them up with this machine's name servers.
func (s *stack) address(t *testing.T, name string) string {
	t.Helper()
	var svc corev1.Service
	if err := s.api.Get(t.Context(), client.ObjectKey{Namespace: s.space, Name: name}, &svc); err != nil {
		t.Fatal(err)
	}
	port := svc.Spec.Ports[0]
	if port.NodePort != 0 {
		return fmt.Sprintf("%s:%d", s.nodes(t)[0].Status.Addresses[0].Address, port.NodePort)
	}
	return fmt.Sprintf("%s:%d", svc.Spec.ClusterIP, port.Port)
}
