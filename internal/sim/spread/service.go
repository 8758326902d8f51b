// Package spread simulates long-lived connections to the pods of a Service. It compares ways to even them
// after a scale-up or a rollout: servers.rebalance of Rollcall, the maximum age of connections in gRPC
// servers, and doing nothing.
//
// In all runs, there are the same clients and the same Service, which sends each new connection to a random
// pod. Rollcall's decisions are made by the real code, package core. The severers and the Kubernetes API
// are models.
package spread

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"time"
)

const (
	// timeStep is the resolution of the simulation.
	timeStep = 100 * time.Millisecond
	// maxReconnectDelay is how long a client takes to reconnect, at most.
	maxReconnectDelay = time.Second
	// podStartupTime is how long a new pod takes to be ready.
	podStartupTime = 5 * time.Second
	// maxBalancedLoadRatio is the highest ratio of a pod's connections to the mean at which the load still
	// counts as balanced.
	maxBalancedLoadRatio = 1.1
)

// simService is the pods of a Service and their clients.
type simService struct {
	now                time.Duration
	random             *rand.Rand
	pods               []*simPod
	podsCreated        int
	clients            []simClient
	reconnectsByTime   map[time.Duration][]int // clients that reconnect, by time
	hasSessionAffinity bool                    // something in front of the Service sends clients back to the same pod
	// requestInterval is the time between two requests of a client. Zero: the connections are idle.
	requestInterval time.Duration
	balancer        connBalancer
	outcome         Outcome
	// podsChangedAt is when a pod was last added or deleted.
	podsChangedAt time.Duration
}

type simPod struct {
	name          string
	node          int
	revision      int
	readyAt       time.Duration
	clients       []int
	sampler       simSampler
	getsNoClients bool // the Service never picks the pod, as with routing that keeps traffic in a zone
}

// simClient is a client that keeps one long-lived connection, and reconnects when the connection closes.
type simClient struct {
	pod          *simPod // nil while the client reconnects
	lastPod      *simPod
	indexInPod   int
	openedAt     time.Duration
	lastClosedAt time.Duration // when a balancer last closed the client's connection
	closeCount   int           // how often balancers have closed the client's connection
}

// connBalancer closes connections to spread them evenly over the pods.
type connBalancer interface {
	// tick is called once per timeStep.
	tick(s *simService)
}

// Outcome is the result of one run.
type Outcome struct {
	// TimeToBalance is the time from the last change of the pods until every pod had at most 1.1 times the
	// mean number of connections. It is negative if that never happened.
	TimeToBalance time.Duration
	// ClosedConnections is how many connections the balancer closed. MaxClosesPerClient is the highest number
	// of them for one client.
	ClosedConnections, MaxClosesPerClient int
	// ClosesWithinTenMinutes is the number of times that a client's connection was closed less than ten
	// minutes after its previous connection was closed.
	ClosesWithinTenMinutes int
}

func (o Outcome) String() string {
	if o.TimeToBalance < 0 {
		return fmt.Sprintf("never, %d closed", o.ClosedConnections)
	}
	return fmt.Sprintf("%v, %d closed", o.TimeToBalance.Round(time.Second), o.ClosedConnections)
}

func newSimService(pods, clients int, seed uint64, newBalancer func(*simService) connBalancer) *simService {
	s := &simService{random: rand.New(rand.NewPCG(seed, 0)), reconnectsByTime: map[time.Duration][]int{}, clients: make([]simClient, clients), outcome: Outcome{TimeToBalance: -1}}
	for range pods {
		s.addPod(1).readyAt = 0
	}
	for i := range s.clients {
		s.clients[i].lastClosedAt = -time.Hour
		s.connect(i)
	}
	s.balancer = newBalancer(s)
	return s
}

// addPod starts a pod.
func (s *simService) addPod(revision int) *simPod {
	p := &simPod{name: fmt.Sprint("web-", s.podsCreated), node: s.podsCreated % nodeCount, revision: revision, readyAt: s.now + podStartupTime}
	s.podsCreated++
	s.pods, s.podsChangedAt = append(s.pods, p), s.now
	return p
}

// removePod deletes a pod. Its clients reconnect.
func (s *simService) removePod(p *simPod) {
	s.pods, s.podsChangedAt = slices.DeleteFunc(s.pods, func(o *simPod) bool { return o == p }), s.now
	for len(p.clients) > 0 {
		s.disconnect(p.clients[0])
	}
}

// connect opens a client's connection to a random pod.
func (s *simService) connect(i int) {
	var ready []*simPod
	for _, p := range s.pods {
		if p.readyAt <= s.now && !p.getsNoClients {
			ready = append(ready, p)
		}
	}
	p, c := ready[s.random.IntN(len(ready))], &s.clients[i]
	if s.hasSessionAffinity && slices.Contains(ready, c.lastPod) {
		p = c.lastPod
	}
	c.pod, c.lastPod, c.indexInPod, c.openedAt = p, p, len(p.clients), s.now
	p.clients = append(p.clients, i)
}

// disconnect ends a client's connection. The client soon opens another one.
func (s *simService) disconnect(i int) {
	c := &s.clients[i]
	all := c.pod.clients
	last := all[len(all)-1]
	all[c.indexInPod], s.clients[last].indexInPod = last, c.indexInPod
	c.pod.clients, c.pod = all[:len(all)-1], nil
	at := s.now + timeStep + time.Duration(s.random.Int64N(int64(maxReconnectDelay))).Truncate(timeStep)
	s.reconnectsByTime[at] = append(s.reconnectsByTime[at], i)
}

// closeConnection is called by a balancer to close a client's connection.
func (s *simService) closeConnection(i int) {
	c := &s.clients[i]
	if s.now-c.lastClosedAt < 10*time.Minute {
		s.outcome.ClosesWithinTenMinutes++
	}
	c.lastClosedAt = s.now
	c.closeCount++
	s.outcome.ClosedConnections++
	s.outcome.MaxClosesPerClient = max(s.outcome.MaxClosesPerClient, c.closeCount)
	s.disconnect(i)
}

// runUntil runs the simulation until the given time.
func (s *simService) runUntil(until time.Duration) {
	for ; s.now < until; s.now += timeStep {
		for _, i := range s.reconnectsByTime[s.now] {
			s.connect(i)
		}
		delete(s.reconnectsByTime, s.now)
		s.balancer.tick(s)
		if s.outcome.TimeToBalance < 0 && s.isLoadBalanced() {
			s.outcome.TimeToBalance = s.now - s.podsChangedAt
		}
	}
}

func (s *simService) isLoadBalanced() bool {
	connected := 0
	for _, p := range s.pods {
		connected += len(p.clients)
	}
	if connected*100 < len(s.clients)*99 { // too many clients are still reconnecting
		return false
	}
	most := maxBalancedLoadRatio * float64(len(s.clients)) / float64(len(s.pods))
	return !slices.ContainsFunc(s.pods, func(p *simPod) bool { return p.readyAt > s.now || float64(len(p.clients)) > most })
}
