package e2e

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/test/e2e/service"
)

// clientsPerLibrary is the number of clients in a library's process. Each has its own connection.
const clientsPerLibrary = 15

// clientRoute is how the clients of a library reach their server.
type clientRoute int

const (
	routeTCP          clientRoute = iota // a TCP connection from a pod
	routeNodePort                        // a TCP connection from outside the nodes
	routeOneUDPSocket                    // one UDP socket for all requests
	routeNewUDPSocket                    // a new UDP socket for each request
)

// clientLibrary is a client library or a proxy.
type clientLibrary struct {
	// name is the name of the log file. description is the library's label in the table.
	name, description string
	server            string
	route             clientRoute
}

var clientLibraries = []clientLibrary{
	{"http", "Go `net/http`", "web", routeTCP},
	{"grpc", "grpc-go", "grpc", routeTCP},
	{"ws", "Node `ws`", "chat", routeTCP},
	{"ws-idle", "Node `ws`, only listening", "chat", routeTCP},
	{"redis", "redis-py", "redis", routeTCP},
	{"psycopg", "psycopg", "postgres", routeTCP},
	{"java", "Java `HttpClient`", "web", routeTCP},
	{"nginx", "nginx, to the ClusterIP", "web", routeTCP},
	{"haproxy", "HAProxy, to the pods", "web", routeTCP},
	{"outside", "Go `net/http`, through a NodePort", "web", routeNodePort},
	{"dns", "DNS, a socket for each lookup", "dns", routeNewUDPSocket},
	{"dns-socket", "DNS, one socket", "dns", routeOneUDPSocket},
}

// restartClients replaces all clients, so that each pod gets its share of them again.
func (s *serverStack) restartClients(t *testing.T) {
	t.Helper()
	var err error
	if s.clientLogDir, err = os.MkdirTemp(s.scratchDir, "clients"); err != nil {
		t.Fatal(err)
	}
	// The script names the new directory, so the Deployment replaces its pod.
	s.deployService(t, workload{Namespace: s.namespaceName, Name: "clients", Pods: 1, Node: s.clientNode(t), Program: s.clientsScript(t)})
	s.stopNodePortClients()
	s.stopNodePortClients = s.startNodePortClients(t)
}

// clientsScript returns a shell script that runs the proxies, and a process for each library.
func (s *serverStack) clientsScript(t *testing.T) string {
	t.Helper()
	web, chat, dns := s.serviceAddress(t, "web"), s.serviceAddress(t, "chat"), s.serviceAddress(t, "dns-udp")
	webPods, err := s.servers["web"].listPods(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	var script strings.Builder
	fmt.Fprintf(&script, `cd %s
for id in $(seq 0 %d); do echo "upstream client$id { server %s; keepalive 1; }"; done >upstreams.conf
cp %s .
%s -e stderr -p "$PWD" -c nginx-proxy.conf -g "pid nginx.pid;" &
%s &
`, shellQuote(s.clientLogDir), clientsPerLibrary-1, web, s.filePath("nginx-proxy.conf"), s.executablePath("nginx"), s.haproxyCommand("haproxy-plain.cfg", webPods))
	golang, node, python := shellQuote(s.serviceBinaryPath())+" ask", s.executablePath("node")+" "+s.filePath("clients.js"), "/usr/bin/python3 "+s.filePath("clients.py")
	java := s.executablePath("java") + " -XX:-UseContainerSupport -XX:-UsePerfData -XX:+UseSerialGC -XX:TieredStopAtLevel=1 -cp " + s.filePath("")
	for name, command := range map[string]string{
		"http":       golang + " http " + web,
		"grpc":       golang + " grpc " + s.serviceAddress(t, "grpc"),
		"ws":         node + " ask " + chat,
		"ws-idle":    node + " listen " + chat,
		"redis":      python + " redis " + s.serviceAddress(t, "redis"),
		"psycopg":    python + " psycopg " + s.serviceAddress(t, "postgres"),
		"java":       java + " Clients " + web,
		"nginx":      golang + " http 127.0.0.1:8081",
		"haproxy":    golang + " http 127.0.0.1:8082",
		"dns":        golang + " dns " + dns,
		"dns-socket": golang + " dns-socket " + dns,
	} {
		fmt.Fprintf(&script, "%s %d >>%s &\n", command, clientsPerLibrary, name)
	}
	return script.String() + "wait"
}

// startNodePortClients starts the clients of the NodePort. They run until stop is called, or the test ends.
func (s *serverStack) startNodePortClients(t *testing.T) (stop func()) {
	t.Helper()
	log, err := os.Create(filepath.Join(s.clientLogDir, "outside"))
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	ctx, cancel := context.WithCancel(t.Context())
	cmd := s.faults.CommandOutsideNodes(ctx, s.serviceBinaryPath(), "ask", "http", s.serviceAddress(t, "web-outside"), fmt.Sprint(clientsPerLibrary))
	cmd.Stdout, cmd.Stderr = log, os.Stderr
	stop = func() {
		cancel()
		cmd.Wait()
	}
	t.Cleanup(stop)
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	return stop
}

// libraryRequests returns the finished requests of a library's current clients.
func (s *serverStack) libraryRequests(l clientLibrary) (service.Requests, error) {
	log, err := os.ReadFile(filepath.Join(s.clientLogDir, l.name))
	if err != nil {
		return nil, err
	}
	return service.ParseRequests(string(log))
}

// waitForClients waits until all clients get answers. It returns whether each library has clients on the node.
func (s *serverStack) waitForClients(t *testing.T, node string) (onNode bool) {
	t.Helper()
	pods, err := s.serverPodsOnNode(t.Context(), node)
	if err != nil {
		t.Fatal(err)
	}
	if err := poll(t.Context(), "the clients in "+s.namespaceName+" to get answers", time.Minute, func() (bool, error) {
		onNode = true
		for _, l := range clientLibraries {
			all, err := s.libraryRequests(l)
			recent, answered := all.Since(time.Now().Add(-clientRequestWindow)), map[int]bool{}
			for _, r := range recent.Answered() {
				answered[r.Client] = true
			}
			if len(answered) < clientsPerLibrary || len(recent.Failed()) > 0 {
				return false, errors.Join(err, fmt.Errorf("%d clients of %s get answers. Failures:\n%s", len(answered), l.name, formatRequests(recent.Failed())))
			}
			onNode = onNode && len(recent.ClientsConnectedTo(pods[l.server].Name, time.Now())) > 0
		}
		return true, nil
	}); err != nil {
		t.Fatal(err)
	}
	return onNode
}
