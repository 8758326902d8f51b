package services

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"
)

// World describes a Service, its clients and one fault.
type World struct {
	// Seed decides everything that is random while the world runs.
	Seed        uint64
	Nodes, Pods int
	Application Application
	// Readiness and Liveness are the kubelet's probes. The twin has them too.
	Readiness, Liveness Probe
	// ProxyDelay is how long kube-proxy takes to follow a change of the endpoints.
	ProxyDelay time.Duration
	// AgentDelay is the mean time for which an agent waits for a processor, before it sends a probe and before
	// it reads the answer. It is zero on an idle machine.
	AgentDelay time.Duration
	Clients    []Clients
	Fault      Fault
	// Duration is how long the clients send requests. The run then goes on for answerGracePeriod.
	Duration time.Duration
	// Presence is spec.servers of a plain Presence as YAML, without the selector and the port. If it is empty, the
	// Service has the label rollcall.dev/mode=Automatic, and Rollcall derives the Presence with the recommended values.
	Presence string
	// SeverAfter is added to the Presence as failover.sever.after. Zero: the default.
	SeverAfter time.Duration
	// OnSlowAnswers adds "failover.onSlowAnswers: true" to the Presence, and HandsOver adds "failover.handover: HTTP".
	OnSlowAnswers, HandsOver bool
}

// The plain Presences of the worlds.
const (
	probedPresence = "{probe: {http: {path: /}}, failover: {mode: Automatic}}"
	kernelPresence = "{probe: {kernel: {}}, failover: {mode: Automatic}}"
)

// defaultDeadline is the default of failover.sever.after that the manual promises.
const defaultDeadline = 30 * time.Second

// Deadline returns how long a stall must last before Rollcall may reset a connection.
func (w World) Deadline() time.Duration { return cmp.Or(w.SeverAfter, defaultDeadline) }

// ApplicationKind is how an application divides its work.
type ApplicationKind string

// The kinds of applications.
const (
	// EventLoop has processes that each do one thing at a time, for many connections, as Node and uvicorn do.
	EventLoop ApplicationKind = "event loop"
	// SyncWorkers has processes that each accept a connection, answer one request, and close it, as gunicorn does.
	SyncWorkers ApplicationKind = "sync workers"
	// Goroutines has one process that accepts and reads at once. Its health check doesn't wait for other work.
	Goroutines ApplicationKind = "goroutines"
)

// Application is the program in each pod.
type Application struct {
	Kind ApplicationKind
	// Workers is the number of processes. For Goroutines, it is the number of requests that compute at once.
	Workers int
	// Backlog is the limit of the accept queue. As on Linux, the queue holds one connection more than that.
	Backlog int
	// HidesStatus is true if the severer can't tell an error from a good answer.
	HidesStatus bool
	// Capacity changes nothing for the clients, only what a severer can see.
	Capacity Capacity
}

// Capacity says what limits the requests that an application can work on.
type Capacity string

// The limits. With the zero value, only the application's own processes limit it, on a node with largeNodeProcessors.
const (
	// CPULimit allows one processor for each worker.
	CPULimit Capacity = "a CPU limit"
	// SmallNode is for Goroutines without a CPU limit. The node has one processor for each worker.
	SmallNode Capacity = "a small node"
	// ConnectionPool is for Goroutines that each need a connection to a database. Such a request uses a processor for only
	// 1/poolCPUDivisor of the time in which it has its connection.
	ConnectionPool Capacity = "a pool"
)

const largeNodeProcessors, poolCPUDivisor = 16, 10

// Probe is a readiness or a liveness probe of the kubelet. The zero value is no probe.
type Probe struct {
	// IsHTTP is false for a probe that only connects.
	IsHTTP           bool
	Period, Timeout  time.Duration
	FailureThreshold int
}

// httpProbe and tcpProbe have Kubernetes' defaults. labProbe is the readiness probe of the pods in the lab, the test
// cluster.
var (
	httpProbe = Probe{IsHTTP: true, Period: 10 * time.Second, Timeout: time.Second, FailureThreshold: 3}
	tcpProbe  = Probe{Period: 10 * time.Second, Timeout: time.Second, FailureThreshold: 3}
	labProbe  = Probe{Period: 2 * time.Second, Timeout: time.Second, FailureThreshold: 3}
)

// ClientKind is how a client uses connections.
type ClientKind string

// The kinds of clients.
const (
	// Fresh opens a connection for each request.
	Fresh ClientKind = "fresh"
	// KeptAlive reuses its connection. It notices that the connection has ended only when its next request fails.
	KeptAlive ClientKind = "kept-alive"
	// Pool reuses its connections, and drops an idle one as soon as it ends.
	Pool ClientKind = "pooled"
	// Channel always has a connection, as gRPC does. It sends its requests at a fixed interval.
	Channel ClientKind = "channel"
	// Stream sends one request, and then receives events. It connects again if the stream breaks.
	Stream ClientKind = "stream"
	// Asker has a WebSocket, and sends messages that get an answer. It keeps those that become due while it reconnects.
	Asker ClientKind = "asking"
	// Listener has a WebSocket on which it only receives events.
	Listener ClientKind = "listening"
	// Watch is a Listener whose stream is an HTTP answer, and no session.
	Watch ClientKind = "watching"
)

func (k ClientKind) isSession() bool { return k == Asker || k == Listener }
func (k ClientKind) isStream() bool  { return k == Stream || k == Listener || k == Watch }

// hasHeartbeat reports whether a client gives its connection up after Clients.Timeout, and reconnects.
func (k ClientKind) hasHeartbeat() bool { return k.isSession() || k == Watch }

// Clients is a group of equal clients. They repeat a request only if a GOAWAY refuses it.
type Clients struct {
	Kind  ClientKind
	Count int
	// Every is the mean time between two requests or events. Zero: a Channel sends nothing.
	Every time.Duration
	// Concurrency is how many requests a client may have open. Zero means one. At that limit, it skips requests.
	Concurrency int
	// Compute is how long a request occupies a worker. Wait is how long the request then waits, as for a database.
	// A sync worker stays occupied during Wait. The other kinds of application are free for other requests.
	Compute, Wait time.Duration
	// Varies makes both times random for each request. They are exponentially distributed, with Compute and Wait as
	// their means.
	Varies bool
	// Timeout is when a client gives a request up. Zero: never. An Asker, a Listener and a Watch need one. They
	// reconnect once an answer or an event is that late.
	Timeout time.Duration
	// HasOwnProtocol is true if nothing in the messages of an Asker shows that they expect an answer.
	HasOwnProtocol bool
	// MaxConnAge is the age after which a client doesn't reuse a connection. Zero: never.
	MaxConnAge time.Duration
	// StartsOnVictim sends a client's first connection to the pod of the Fault.
	StartsOnVictim bool
	// StartsInTurn spreads the first connections evenly over the pods.
	StartsInTurn bool
	// Limit makes the clients a tenant that is over its rate limit.
	Limit RateLimit
}

// RateLimit is how all pods refuse a part of a tenant's requests. A refusal costs no work. It is the correct answer, so
// the score doesn't count it as an error. With the zero value, the pods refuse nothing.
type RateLimit struct {
	Status int
	// Percent is the share of the requests that the pods refuse. They refuse the same requests in the twin.
	Percent int
}

// FaultKind is what goes wrong.
type FaultKind string

// The kinds of faults.
const (
	NoFault FaultKind = "no fault"
	// Stop is the signal SIGSTOP.
	Stop FaultKind = "stop"
	// Block keeps a running process from its work, as a garbage collection or an endless loop does.
	Block FaultKind = "blocked"
	// LongRequests are requests that each occupy a worker for the fault's length.
	LongRequests FaultKind = "long requests"
	// RetriedRequest occupies a worker as LongRequests do. Its client gives up after Fault.Every, and repeats it on a new
	// connection, Fault.Repeats times.
	RetriedRequest FaultKind = "retried request"
	// Deadlock makes all requests wait for a lock. The health check doesn't need the lock.
	Deadlock FaultKind = "deadlock"
	// BrokenRoute is a Deadlock for one in Fault.Size requests, as if these requests needed an exhausted pool.
	BrokenRoute FaultKind = "broken route"
	// Slow makes all computing take longer.
	Slow FaultKind = "slow"
	// Draining makes the health check say 503, while everything else works. The liveness probe still passes.
	Draining FaultKind = "503 on purpose"
	// Refusals makes the application answer all requests at once with Fault.Status. Its health check and its streams work.
	Refusals FaultKind = "quick refusals"
)

// Forever is the length of a fault that doesn't end.
const Forever = 1000 * time.Hour

// Fault happens to the first pod, the victim.
type Fault struct {
	Kind       FaultKind
	At, Length time.Duration
	// HitsOneWorker limits Stop and Block to one process.
	HitsOneWorker bool
	// HitsNode extends Slow, Deadlock and Refusals to all pods on the victim's node. The cause is then the node's
	// processor, a volume that hangs, or its DNS.
	HitsNode bool
	// Status is that of Refusals.
	Status int
	// Size depends on Kind. For LongRequests, it is the number of requests. For Slow, computing takes Size times as
	// long. For BrokenRoute, one in Size requests hangs.
	Size int
	// Repeats is how often the fault begins again, and Every is the time from one beginning to the next. Every may be
	// shorter than Length only for LongRequests and RetriedRequest.
	Repeats int
	Every   time.Duration
}

// isStall reports whether the fault keeps an application from answering at all.
func (f Fault) isStall() bool {
	return f.Kind == Stop || f.Kind == Block || f.Kind == LongRequests || f.Kind == RetriedRequest || f.Kind == Deadlock
}

// outlastsRestart reports whether the fault has its cause outside the container. A slow pod has a noisy neighbour.
func (f Fault) outlastsRestart() bool { return f.HitsNode || f.Kind == Slow }

func (f Fault) String() string {
	text := string(f.Kind)
	switch {
	case f.Kind == NoFault:
		return text
	case f.HitsOneWorker:
		text += " (one process)"
	case f.Size > 0:
		text += fmt.Sprintf(" (×%d)", f.Size)
	case f.Kind == Refusals:
		text += fmt.Sprintf(" (%d)", f.Status)
	}
	if f.HitsNode {
		text += " on a node"
	}
	if f.Length == Forever {
		return text + " for ever"
	}
	text = fmt.Sprintf("%s for %.1f s", text, f.Length.Seconds())
	if f.Repeats > 0 {
		text += fmt.Sprintf(", %d times, every %.1f s", f.Repeats+1, f.Every.Seconds())
	}
	return text
}

// Load returns the share of the workers' time that the clients ask for. Above 1, the Service is saturated.
func (w World) Load() (load float64) {
	for _, c := range w.Clients {
		if !c.Kind.isStream() && c.Every > 0 {
			load += float64(c.Count) * float64(100-c.Limit.Percent) / 100 * float64(w.Application.workerTimePerRequest(c)) / float64(c.Every)
		}
	}
	return load / float64(w.Pods*w.Application.Workers)
}

// workerTimePerRequest returns how long one request occupies a worker.
func (s Application) workerTimePerRequest(c Clients) time.Duration {
	if s.Kind == SyncWorkers {
		return c.Compute + c.Wait
	}
	return c.Compute
}

// IsLabelled reports whether Rollcall derives the Presence from a Service with the label.
func (w World) IsLabelled() bool { return w.Presence == "" }

// IsProbed reports whether agents probe the pods. Otherwise only the kernel gives evidence.
func (w World) IsProbed() bool {
	if w.IsLabelled() {
		return w.Readiness.IsHTTP
	}
	return w.Presence != kernelPresence
}

// HasLimitedTenant reports whether all pods refuse some requests, because of a rate limit.
func (w World) HasLimitedTenant() bool {
	return slices.ContainsFunc(w.Clients, func(c Clients) bool { return c.Limit.Percent > 0 })
}

// HasFewConnections reports whether each pod begins with one to three connections, which carry all requests.
func (w World) HasFewConnections() bool { return w.Clients[0].StartsInTurn }

func (w World) String() string {
	var clients []string
	for _, c := range w.Clients {
		group := fmt.Sprint(c.Count, " ", c.Kind)
		if c.HasOwnProtocol {
			group += " in their own protocol"
		}
		if c.StartsOnVictim {
			group += " on one pod"
		}
		if c.Limit.Percent > 0 {
			group += fmt.Sprintf(" (%d %% get %d)", c.Limit.Percent, c.Limit.Status)
		}
		clients = append(clients, group)
	}
	pods := fmt.Sprint(w.Pods, " pods")
	if w.Pods == 1 {
		pods = "1 pod"
	}
	text := fmt.Sprintf("%s; %s, %s ×%d, %.0f %% load; clients: %s", w.Fault,
		pods, w.Application.Kind, w.Application.Workers, 100*w.Load(), strings.Join(clients, ", "))
	if w.Application.Capacity != "" {
		text += "; " + string(w.Application.Capacity)
	}
	if !w.IsProbed() {
		text += "; probe.kernel"
	}
	if w.Liveness.Period > 0 {
		text += "; liveness probe"
	}
	if w.Application.HidesStatus {
		text += "; no status shows errors"
	}
	return text
}
