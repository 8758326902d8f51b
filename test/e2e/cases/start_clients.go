package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"
)

const (
	clientsPodName   = "clients"
	ingressAddress   = "127.0.0.1:8087"
	leastConnAddress = "127.0.0.1:8088"
)

// nodeAddresses are those of clientNode and victimNode in the lab.
var nodeAddresses = map[route]string{throughNodePort: "10.77.0.11", throughVictimsNodePort: "10.77.0.12"}

// proxyAddresses are where the proxies of programs/ listen, in the clients' pod.
var proxyAddresses = map[route]string{
	throughNginx: "127.0.0.1:8081", throughHAProxy: "127.0.0.1:8082", throughStrictHAProxy: "127.0.0.1:8083", throughHAProxyToService: "127.0.0.1:8084",
	throughObservingHAProxy: "127.0.0.1:8085", throughNginxForGRPC: "127.0.0.1:8086", throughIngress: ingressAddress, throughGRPCIngress: ingressAddress,
	throughLeastConn: leastConnAddress, throughLeastConnForGRPC: leastConnAddress,
	throughHTTPRoute: ingressAddress, throughHashingNginx: "127.0.0.1:8089", throughHashingHAProxy: "127.0.0.1:8090", throughEncryptingHAProxy: "127.0.0.1:8090",
}

// podAddresses are known only to the clients that start with the fault.
var podAddresses = map[route]string{straightToVictim: "$VICTIM_IP:8080", straightToFirstPeer: "$FIRST_PEER_IP:8080", straightToSecondPeer: "$SECOND_PEER_IP:8080"}

func isOfClients(appLabel string) bool { return strings.HasPrefix(appLabel, clientsPodName) }

// startClients starts all groups, and waits until each client has had an answer.
func startClients(ctx context.Context, s *side) error {
	if len(s.spec.clients) == 0 {
		return nil
	}
	script, err := s.proxiesScript(ctx)
	if err != nil {
		return err
	}
	for i, group := range s.spec.clients {
		address, err := s.addressFor(ctx, group)
		if err != nil {
			return err
		}
		command := fmt.Sprintf("ADDRESS=%s COUNT=%d EVERY=%g\nexec %s >>\"$SCRATCH/%s\"", address, group.count, group.interval().Seconds(), group.script, logName(i))
		switch {
		case nodeAddresses[group.route] != "":
			err = s.startOutsideNodes(ctx, command)
		case group.node != "":
			err = s.startClientsPod(ctx, group.podName(), group.node, command)
		case group.startsWithFault:
			script += fmt.Sprintf("{ until [ -s %s ]; do sleep 0.1; done; read VICTIM VICTIM_IP FIRST_PEER_IP SECOND_PEER_IP OTHER_IPS <victim; sleep %g\n%s; } &\n",
				cmp.Or(group.startFile, "victim"), group.delay.Seconds(), command)
		default:
			script += "{ " + command + "; } &\n"
		}
		if err != nil {
			return err
		}
	}
	if err := s.startClientsPod(ctx, clientsPodName, clientNode, script+"wait"); err != nil {
		return err
	}
	if err := updateLeastConn(ctx, s); err != nil {
		return err
	}
	return s.waitForAnswers(ctx)
}

func (s *side) startClientsPod(ctx context.Context, name, node, script string) error {
	return s.apply(ctx, server{name: name, script: script, replicas: 1, hasNoService: true, pod: []string{"nodeName: " + node}}, "")
}

// addressOfClients returns the IP address of a group's pod.
func (s *side) addressOfClients(ctx context.Context, group clients) (string, error) {
	var list corev1.PodList
	if err := s.api.List(ctx, &list, client.InNamespace(s.namespace), client.MatchingLabels{"app": group.podName()}); err != nil || len(list.Items) != 1 {
		return "", errors.Join(err, fmt.Errorf("the clients have %d pods", len(list.Items)))
	}
	return list.Items[0].Status.PodIP, nil
}

// uses reports whether any clients take one of these routes.
func (s *side) uses(routes ...route) bool {
	return slices.ContainsFunc(s.spec.clients, func(c clients) bool { return slices.Contains(routes, c.route) })
}

// updateLeastConn tells HAProxy the present pods of web, as an ingress controller does.
func updateLeastConn(ctx context.Context, s *side) error {
	if !s.uses(throughLeastConn, throughLeastConnForGRPC) {
		return nil
	}
	pods, err := s.pods(ctx, "web")
	if err != nil {
		return err
	}
	// An old pod keeps its place, and with it the count of its open requests.
	slices.SortStableFunc(pods, func(a, b corev1.Pod) int { return a.CreationTimestamp.Compare(b.CreationTimestamp.Time) })
	var commands []string
	for i := range pods {
		commands = append(commands, fmt.Sprintf("set server web/pod%[1]d addr %[2]s; enable server web/pod%[1]d", i+1, pods[i].Status.PodIP))
	}
	return await(ctx, "HAProxy to start", startLimit, func() error {
		_, err := s.shell(ctx, "socat -t 10 - UNIX-CONNECT:"+quote(filepath.Join(s.dir, "haproxy.sock")), strings.Join(commands, "; ")+"\n")
		return err
	})
}

// proxiesScript returns the commands that start the proxies that the clients need.
func (s *side) proxiesScript(ctx context.Context) (string, error) {
	var script strings.Builder
	script.WriteString("cd \"$SCRATCH\"\n")
	if s.uses(throughNginx, throughNginxForGRPC) {
		script.WriteString(`for id in $(seq 0 99); do echo "upstream client$id { server $WEB_SERVICE_HOST:8080; keepalive 1; }"; done >upstreams.conf
cp "$PROGRAMS/nginx-proxy.conf" .
nginx -e stderr -p "$PWD" -c nginx-proxy.conf -g "pid proxy.pid;" &
`)
	}
	if s.uses(throughHAProxy, throughStrictHAProxy, throughObservingHAProxy, throughHAProxyToService) {
		pods, err := s.pods(ctx, "web")
		if err != nil {
			return "", err
		}
		for i := range pods {
			fmt.Fprintf(&script, "SERVER_%d=%s:8080 ", i, pods[i].Status.PodIP)
		}
		if s.uses(throughStrictHAProxy) {
			script.WriteString("STRICT=1 ")
		}
		if s.uses(throughObservingHAProxy) {
			script.WriteString("OBSERVE=1 ")
		}
		script.WriteString("haproxy -db -f \"$PROGRAMS/haproxy.cfg\" &\n")
	}
	if s.uses(throughLeastConn, throughLeastConnForGRPC) {
		if s.uses(throughLeastConnForGRPC) {
			script.WriteString("GRPC=1 ")
		}
		script.WriteString("haproxy -db -f \"$PROGRAMS/haproxy-leastconn.cfg\" &\n")
	}
	if s.uses(throughHashingNginx) {
		addresses, err := s.webAddresses(ctx)
		if err != nil {
			return "", err
		}
		fmt.Fprintf(&script, `printf 'server %%s;\n' %s >pods.conf
cp "$PROGRAMS/nginx-hash.conf" .
nginx -e stderr -p "$PWD" -c nginx-hash.conf -g "pid hash.pid;" &
`, strings.Join(addresses, " "))
	}
	if s.uses(throughHashingHAProxy, throughEncryptingHAProxy) {
		if s.uses(throughEncryptingHAProxy) {
			script.WriteString("TLS=1 ")
		}
		fmt.Fprintf(&script, "NAME_SERVER=%s:53 PODS=%s haproxy -db -f \"$PROGRAMS/haproxy-hash.cfg\" &\n", nameServer, s.headlessName())
	}
	traefik, err := s.traefikScript(ctx)
	return script.String() + traefik, err
}

// webAddresses returns the ip:port of each pod of web.
func (s *side) webAddresses(ctx context.Context) (addresses []string, err error) {
	pods, err := s.podsByNode(ctx, "web")
	for i := range pods {
		addresses = append(addresses, pods[i].Status.PodIP+":8080")
	}
	return addresses, err
}

func (s *side) headlessName() string {
	return fmt.Sprintf("%s.%s.svc.cluster.local", headlessService, s.namespace)
}

// addressFor returns the ip:port that a group uses. A name must come with its name server, because the pods have those
// of this machine.
func (s *side) addressFor(ctx context.Context, group clients) (string, error) {
	if address, ok := proxyAddresses[group.route]; ok {
		return address, nil
	}
	if address, ok := podAddresses[group.route]; ok {
		return address, nil
	}
	switch group.route {
	case toHeadlessService:
		return fmt.Sprintf("dns://%s/%s.:8080", nameServer, s.headlessName()), nil
	case toEachPod:
		addresses, err := s.webAddresses(ctx)
		return strings.Join(addresses, ","), err
	}
	var service corev1.Service
	if err := s.api.Get(ctx, client.ObjectKey{Namespace: s.namespaceOf(group.serverName), Name: cmp.Or(group.serverName, "web")}, &service); err != nil {
		return "", err
	}
	if address, ok := nodeAddresses[group.route]; ok {
		return fmt.Sprintf("%s:%d", address, service.Spec.Ports[0].NodePort), nil
	}
	return fmt.Sprintf("%s:%d", service.Spec.ClusterIP, cmp.Or(group.port, 8080)), nil
}

func (s *side) startOutsideNodes(ctx context.Context, script string) error {
	cmd := s.lab.CommandOutsideNodes(ctx, "/bin/sh", "-c", s.environment()+script)
	if err := cmd.Start(); err != nil {
		return err
	}
	s.atEnd(func(context.Context) error {
		_, _ = cmd.Process.Kill(), cmd.Wait() // it ends with an error, or has ended with ctx
		return nil
	})
	return nil
}

func (s *side) waitForAnswers(ctx context.Context) error {
	return await(ctx, "the clients of "+s.namespace+" to get answers", 2*time.Minute, func() error {
		var errs []error
		for i, group := range s.spec.clients {
			all, err := s.events(i)
			served := len(lastServers(all))
			errs = append(errs, err, unless(group.startsWithFault || served == group.count, "%s: %d of %d do", group.text, served, group.count))
		}
		return errors.Join(errs...)
	})
}
