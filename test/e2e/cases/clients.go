package main

import (
	"cmp"
	"fmt"
	"strings"
	"time"
)

// clients is a group of clients of the same kind.
type clients struct {
	// text names the kind in the tables.
	text string
	// script starts the group. It gets $ADDRESS, $COUNT and $EVERY, in seconds.
	script string
	count  int
	// every is the mean time between two requests of a client. The default is a second.
	every time.Duration
	// serverName is the server that they use. The default is web, on port 8080.
	serverName string
	port       int
	route      route
	// node gives the group a pod on that node. The other groups share a pod on clientNode.
	node string
	// mustKeepPod is true if no other pod than its own may answer a client.
	mustKeepPod bool
	// isScraper is true if the clients aren't users. The score of their side leaves them out.
	isScraper bool
	// ownLimit is how soon the clients must be served again, if a timer of their own makes that later than for others.
	ownLimit time.Duration
	// keepsConnection is true if each client has one connection for all its requests.
	keepsConnection bool
	// isStream is true if the server sends without being asked.
	isStream bool
	// isSlow is true if the requests are meant to take long. Their waits aren't scored.
	isSlow bool
	// startsWithFault is true for clients that need to know the victim. They get $VICTIM and $VICTIM_IP.
	startsWithFault bool
	// startFile makes such clients wait until a step of the fault has written that file.
	startFile string
	// delay is how long after the fault's start these clients begin.
	delay time.Duration
}

// route is how clients reach their server. The zero value is the Service's cluster IP.
type route int

const (
	// These are from outside the nodes, to clientNode and to victimNode.
	throughNodePort route = iota + 1
	throughVictimsNodePort
	// throughNginx leads to the Service. The next three connect straight to the pods.
	throughNginx
	throughHAProxy
	throughStrictHAProxy
	throughObservingHAProxy
	throughHAProxyToService
	throughNginxForGRPC
	// These lead through an HAProxy that gives each request to the pod with the fewest open ones.
	throughLeastConn
	throughLeastConnForGRPC
	// These lead through Traefik, which follows an Ingress.
	throughIngress
	throughGRPCIngress
	// throughHTTPRoute leads through Traefik too, which then follows the Gateway API.
	throughHTTPRoute
	// These lead through a proxy that chooses the pod by the path. nginx has a fixed list of the pods, and HAProxy
	// resolves the headless Service again and again.
	throughHashingNginx
	throughHashingHAProxy
	// throughEncryptingHAProxy is that HAProxy with TLS to the pods.
	throughEncryptingHAProxy
	// toHeadlessService is for gRPC clients, which resolve that Service themselves.
	toHeadlessService
	// toEachPod gives the clients the addresses of all pods.
	toEachPod
	// The last three routes let a case choose the pod that a Service would choose by chance: see standsInForService.
	straightToVictim
	// The peers are the pods without a fault.
	straightToFirstPeer
	straightToSecondPeer
)

func (c clients) interval() time.Duration { return cmp.Or(c.every, time.Second) }

func (c clients) each(interval time.Duration) clients { c.every = interval; return c }
func (c clients) of(serverName string) clients        { c.serverName = serverName; return c }
func (c clients) within(limit time.Duration) clients  { c.ownLimit = limit; return c }
func (c clients) after(delay time.Duration) clients   { c.delay = delay; return c }
func (c clients) onPort(port int) clients             { c.port = port; return c }

func (c clients) keepingPods() clients { c.mustKeepPod = true; return c }

func (c clients) on(node string) clients {
	c.node, c.text = node, c.text+" from "+node
	return c
}

// podName is the name of the clients' Deployment.
func (c clients) podName() string {
	if c.node == "" {
		return clientsPodName
	}
	return clientsPodName + "-" + c.node
}

// standsInForService reports whether the clients call a pod by its address only because the case needs their requests there.
func (c clients) standsInForService() bool { return podAddresses[c.route] != "" }

func (c clients) through(r route, text string) clients {
	c.route, c.text = r, c.text+" through "+text
	return c
}

// withoutPresence tells a group from one of the same kind that uses web.
func (c clients) withoutPresence() clients { c.text += " without a Presence"; return c }

// withFlags adds flags of `service ask`.
func (c clients) withFlags(flags string) clients { c.script += " " + flags; return c }

// endingAfter ends the program of the clients, as the end of their pod does.
func (c clients) endingAfter(d time.Duration) clients {
	c.script = fmt.Sprintf("timeout -s KILL %g %s", d.Seconds(), c.script)
	return c
}

func goClients(text, kind string, count int) clients {
	return clients{text: text, count: count, script: `"$PROGRAMS/service" ask -address "$ADDRESS" -count "$COUNT" -every "${EVERY}s" -kind ` + kind}
}

func (c clients) keeping() clients   { c.keepsConnection = true; return c }
func (c clients) streaming() clients { c.keepsConnection, c.isStream = true, true; return c }

func keptAlive(count int) clients { return goClients("kept-alive POSTs", "post", count).keeping() }
func fresh(count int) clients     { return goClients("POSTs on new connections", "fresh", count) }
func events(count int) clients    { return goClients("streams of events", "events", count).streaming() }
func netHTTP(count int) clients   { return goClients("Go `net/http`", "http", count).keeping() }
func grpcGo(count int) clients    { return goClients("grpc-go", "grpc", count).keeping() }
func dns(count int) clients       { return goClients("DNS, a socket for each lookup", "dns", count) }
func dnsSocket(count int) clients { return goClients("DNS, one socket", "dns-socket", count) }

// streamedPOSTs imitate the clients of a language model.
func streamedPOSTs(count int) clients {
	return goClients("POSTs with a streamed answer", "streamed-post", count).streaming()
}

// keyed clients each have a path of their own, such as a key or a user's name.
func keyed(count int) clients { return keptAlive(count).withFlags("-path '/keys/{id}'") }

// scrapers call each of three pods by its address, with Prometheus's headers and its default timeout.
func scrapers() clients {
	c := goClients("an imitation of Prometheus", "scrape -timeout 10s", 3).keeping().keepingPods()
	c.route, c.isScraper, c.isSlow = toEachPod, true, true
	return c
}

// writers send records that the server doesn't confirm. They need a Node server that serves port 9092.
func writers(count int) clients {
	return goClients("unconfirmed writes", "write", count).streaming().onPort(9092).each(200 * time.Millisecond)
}

// reports are requests that occupy a Python worker for 3 s.
func reports(count int) clients {
	c := goClients("POSTs of 3 s", "fresh -path /block/3", count).each(12 * time.Second)
	c.isSlow = true
	return c
}

// longRequests reach the victim when the fault begins. Each occupies a Python worker for the given time.
func longRequests(count int, duration time.Duration) clients {
	c := goClients(fmt.Sprintf("one POST of %.0f s", duration.Seconds()), fmt.Sprintf("fresh -path /block/%g -every 0s", duration.Seconds()), count)
	c.route, c.isSlow, c.startsWithFault = straightToVictim, true, true
	return c
}

// blockingRequest blocks a Python worker for good. Its client makes three attempts of 5 s. They use its pool of
// connections to the victim, and then new connections to retryAddresses in turn.
func blockingRequest(pool int, retryAddresses ...string) clients {
	flags := fmt.Sprintf(`retry -path /block/3600 -every 0s -timeout 5s -attempts 3 -pool %d -retry-addresses "%s"`, pool, strings.Join(retryAddresses, ","))
	c := goClients("one POST, sent three times", flags, 1).onlyTo(straightToVictim)
	c.isSlow = true
	return c
}

// conversion is a request that a Node victim answers after 35 s. It doesn't block the event loop.
func conversion() clients {
	c := goClients("one POST of 35 s", "fresh -path /convert -every 0s", 1).onlyTo(straightToVictim)
	c.isSlow = true
	return c
}

// onlyTo lets the clients use one pod, from the start of the fault on.
func (c clients) onlyTo(pod route) clients {
	c.route, c.startsWithFault = pod, true
	return c
}

// oneAfterAnother returns copies of a group that starts with the fault.
func (c clients) oneAfterAnother(copies int, gap time.Duration) (all []clients) {
	for i := range time.Duration(copies) {
		all = append(all, c)
		all[i].delay += i * gap
	}
	return all
}

func webSockets(count int) clients {
	return clients{text: "Node `ws`", count: count, script: `node "$PROGRAMS/clients.js" ask "$ADDRESS" "$COUNT" "$EVERY"`}.keeping()
}

func listeningWebSockets(count int) clients {
	return clients{text: "Node `ws`, only listening", count: count, script: `node "$PROGRAMS/clients.js" listen "$ADDRESS" "$COUNT" "$EVERY"`}.streaming()
}

func javaHTTP(count int) clients {
	const java = "java -XX:-UseContainerSupport -XX:-UsePerfData -XX:+UseSerialGC -XX:TieredStopAtLevel=1"
	return clients{text: "Java `HttpClient`", count: count, script: java + ` -cp "$PROGRAMS" Clients "$ADDRESS" "$COUNT"`}.keeping()
}

// python returns clients of a library that programs/clients.py knows.
func python(library string, count int) clients {
	return clients{text: "Python " + library, count: count, script: `/usr/bin/python3 "$PROGRAMS/clients.py" ` + library + ` "$ADDRESS" "$COUNT" "$EVERY"`}.keeping()
}

// pythonPools returns clients that share the pools of a library.
func pythonPools(library string, count int) clients {
	return clients{text: "pools of Python " + library, count: count, script: `/usr/bin/python3 "$PROGRAMS/pools.py" ` + library + ` "$ADDRESS" "$COUNT" "$EVERY"`}
}

// slowNeighbours upload slowly or poll, on a working server next to the victim. Rollcall must not take them for stuck.
func slowNeighbours(library string) clients {
	return clients{text: "slow requests", script: `/usr/bin/python3 "$PROGRAMS/slow.py" ` + library + ` "$ADDRESS" "$VICTIM"`, isSlow: true, startsWithFault: true}.keeping()
}
