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

// route is how the clients of a library reach their server.
type route int

const (
	byTCP       route = iota // a TCP connection from a pod
	byNodePort               // a TCP connection from outside the nodes
	byOneSocket              // one UDP socket for all requests
	byNewSocket              // a new UDP socket for each request
)

// library is a client library or a proxy.
type library struct {
	// name is the name of the log, and what describes the library for the table.
	name, what string
	server     string
	route      route
}

var libraries = []library{
	{"http", "Go `net/http`", "web", byTCP},
	{"grpc", "grpc-go", "grpc", byTCP},
	{"ws", "Node `ws`", "chat", byTCP},
	{"ws-idle", "Node `ws`, only listening", "chat", byTCP},
	{"redis", "redis-py", "redis", byTCP},
	{"psycopg", "psycopg", "postgres", byTCP},
	{"java", "Java `HttpClient`", "web", byTCP},
	{"nginx", "nginx, to the ClusterIP", "web", byTCP},
	{"haproxy", "HAProxy, to the pods", "web", byTCP},
	{"outside", "Go `net/http`, through a NodePort", "web", byNodePort},
	{"dns", "DNS, a socket for each lookup", "dns", byNewSocket},
	{"dns-socket", "DNS, one socket", "dns", byOneSocket},
}

// restartClients replaces all clients, so that each pod gets its share of them again.
func (s *stack) restartClients(t *testing.T) {
	t.Helper()
	var err error
	if s.logs, err = os.MkdirTemp(s.scratch, "clients"); err != nil {
		t.Fatal(err)
	}
	// The script names the new directory, so the Deployment replaces its pod.
	s.deploy(t, workload{Namespace: s.space, Name: "clients", Pods: 1, Node: s.home(t), Program: s.clientsScript(t)})
	s.stopOutside()
	s.stopOutside = s.startOutside(t)
}

// clientsScript returns a shell script that runs the proxies, and a process for each library.
func (s *stack) clientsScript(t *testing.T) string {
	t.Helper()
	web, chat, dns := s.address(t, "web"), s.address(t, "chat"), s.address(t, "dns-udp")
	webPods, err := s.servers["web"].podsOf(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	var script strings.Builder
	fmt.Fprintf(&script, `cd %s
for id in $(seq 0 %d); do echo "upstream client$id { server %s; keepalive 1; }"; done >upstreams.conf
cp %s .
%s -e stderr -p "$PWD" -c nginx-proxy.conf -g "pid nginx.pid;" &
%s &
`, quoted(s.logs), clientsPerLibrary-1, web, s.file("nginx-proxy.conf"), s.path("nginx"), s.haproxy("haproxy-plain.cfg", webPods))
	golang, node, python := quoted(s.serviceProgram())+" ask", s.path("node")+" "+s.file("clients.js"), "/usr/bin/python3 "+s.file("clients.py")
	java := s.path("java") + " -XX:-UseContainerSupport -XX:-UsePerfData -XX:+UseSerialGC -XX:TieredStopAtLevel=1 -cp " + s.file("")
	for name, command := range map[string]string{
		"http":       golang + " http " + web,
		"grpc":       golang + " grpc " + s.address(t, "grpc"),
		"ws":         node + " ask " + chat,
		"ws-idle":    node + " listen " + chat,
		"redis":      python + " redis " + s.address(t, "redis"),
		"psycopg":    python + " psycopg " + s.address(t, "postgres"),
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

// startOutside starts the clients of the NodePort. They run until stop is called, or the test ends.
func (s *stack) startOutside(t *testing.T) (stop func()) {
	t.Helper()
	log, err := os.Create(filepath.Join(s.logs, "outside"))
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	ctx, cancel := context.WithCancel(t.Context())
	cmd := s.faults.CommandOutsideNodes(ctx, s.serviceProgram(), "ask", "http", s.address(t, "web-outside"), fmt.Sprint(clientsPerLibrary))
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

// requestsOf returns the requests of a library's current clients that have ended.
func (s *stack) requestsOf(l library) (service.Requests, error) {
	log, err := os.ReadFile(filepath.Join(s.logs, l.name))
	if err != nil {
		return nil, err
	}
	return service.ParseRequests(string(log))
}

// awaitClients waits until all clients get answers. It returns whether each library has clients on the node.
func (s *stack) awaitClients(t *testing.T, node string) (onNode bool) {
	t.Helper()
	pods, err := s.podsOn(t.Context(), node)
	if err != nil {
		t.Fatal(err)
	}
	if err := poll(t.Context(), "the clients in "+s.space+" to get answers", time.Minute, func() (bool, error) {
		onNode = true
		for _, l := range libraries {
			all, err := s.requestsOf(l)
			recent, answered := all.Since(time.Now().Add(-reconnected)), map[int]bool{}
			for _, r := range recent.Answered() {
				answered[r.Client] = true
			}
			if len(answered) < clientsPerLibrary || len(recent.Failed()) > 0 {
				return false, errors.Join(err, fmt.Errorf("%d clients of %s get answers. Failures:\n%s", len(answered), l.name, listed(recent.Failed())))
			}
			onNode = onNode && len(recent.ClientsConnectedTo(pods[l.server].Name, time.Now())) > 0
		}
		return true, nil
	}); err != nil {
		t.Fatal(err)
	}
	return onNode
}
