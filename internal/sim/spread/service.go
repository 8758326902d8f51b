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
	// step is the resolution of the simulation.
	step = 100 * time.Millisecond
	// backWithin is how long a client takes to reconnect, at most.
	backWithin = time.Second
	// startsIn is how long a new pod takes to be ready.
	startsIn = 5 * time.Second
	// even is the highest number of connections of a pod that still counts as even, relative to the mean.
	even = 1.1
)

// service is the pods of a Service and their clients.
type service struct {
	now     time.Duration
	random  *rand.Rand
	pods    []*pod
	made    int // number of pods so far
	clients []client
	coming  map[time.Duration][]int // clients that reconnect, by time
	sticky  bool                    // something in front of the Service sends clients back to the same pod
	by      balancer
	out     Outcome
	// changed is when a pod was last added or deleted.
	changed time.Duration
}

// pod is a pod that exists.
type pod struct {
	name     string
	node     int
	revision int
	ready    time.Duration // when the pod becomes ready
	clients  []int
}

// client is a long-lived connection, and the client that opens it again.
type client struct {
	pod    *pod // nil while it reconnects
	last   *pod
	place  int // index in pod.clients
	opened time.Duration
	closed time.Duration // when a balancer last closed its connection
	times  int           // how often balancers have closed its connection
}

// balancer closes connections to even them.
type balancer interface {
	// act is called in each step.
	act(s *service)
}

// Outcome is the result of one run.
type Outcome struct {
	// Even is the time from the last change of the pods until no pod had more than 1.1 times the mean. Below
	// 0: some pod always had more.
	Even time.Duration
	// Closed is how many connections were closed to even them. Most is the highest number of them for one
	// client.
	Closed, Most int
	// Twice is how many connections were closed less than ten minutes after the client's previous one was
	// closed.
	Twice int
}

func (o Outcome) String() string {
	if o.Even < 0 {
		return fmt.Sprintf("never, %d closed", o.Closed)
	}
	return fmt.Sprintf("%v, %d closed", o.Even.Round(time.Second), o.Closed)
}

func newService(pods, clients int, seed uint64, by func(*service) balancer) *service {
	s := &service{random: rand.New(rand.NewPCG(seed, 0)), coming: map[time.Duration][]int{}, clients: make([]client, clients), out: Outcome{Even: -1}}
	for range pods {
		s.add(1).ready = 0
	}
	for i := range s.clients {
		s.clients[i].closed = -time.Hour
		s.connect(i)
	}
	s.by = by(s)
	return s
}

// add starts a pod.
func (s *service) add(revision int) *pod {
	p := &pod{name: fmt.Sprint("web-", s.made), node: s.made % nodes, revision: revision, ready: s.now + startsIn}
	s.made++
	s.pods, s.changed = append(s.pods, p), s.now
	return p
}

// remove deletes a pod. Its clients reconnect.
func (s *service) remove(p *pod) {
	s.pods, s.changed = slices.DeleteFunc(s.pods, func(o *pod) bool { return o == p }), s.now
	for len(p.clients) > 0 {
		s.disconnect(p.clients[0])
	}
}

// connect opens a client's connection to a random pod.
func (s *service) connect(i int) {
	var ready []*pod
	for _, p := range s.pods {
		if p.ready <= s.now {
			ready = append(ready, p)
		}
	}
	p, c := ready[s.random.IntN(len(ready))], &s.clients[i]
	if s.sticky && slices.Contains(ready, c.last) {
		p = c.last
	}
	c.pod, c.last, c.place, c.opened = p, p, len(p.clients), s.now
	p.clients = append(p.clients, i)
}

// disconnect ends a client's connection. The client soon opens another one.
func (s *service) disconnect(i int) {
	c := &s.clients[i]
	all := c.pod.clients
	last := all[len(all)-1]
	all[c.place], s.clients[last].place = last, c.place
	c.pod.clients, c.pod = all[:len(all)-1], nil
	at := s.now + step + time.Duration(s.random.Int64N(int64(backWithin))).Truncate(step)
	s.coming[at] = append(s.coming[at], i)
}

// closes is called by a balancer to close a client's connection.
func (s *service) closes(i int) {
	c := &s.clients[i]
	if s.now-c.closed < 10*time.Minute {
		s.out.Twice++
	}
	c.closed = s.now
	c.times++
	s.out.Closed++
	s.out.Most = max(s.out.Most, c.times)
	s.disconnect(i)
}

// run continues until the given time.
func (s *service) run(until time.Duration) {
	for ; s.now < until; s.now += step {
		for _, i := range s.coming[s.now] {
			s.connect(i)
		}
		delete(s.coming, s.now)
		s.by.act(s)
		if s.out.Even < 0 && s.isEven() {
			s.out.Even = s.now - s.changed
		}
	}
}

func (s *service) isEven() bool {
	connected := 0
	for _, p := range s.pods {
		connected += len(p.clients)
	}
	if connected*100 < len(s.clients)*99 { // the others are about to reconnect
		return false
	}
	most := even * float64(len(s.clients)) / float64(len(s.pods))
	return !slices.ContainsFunc(s.pods, func(p *pod) bool { return p.ready > s.now || float64(len(p.clients)) > most })
}
