package services

import (
	"cmp"
	"math"
	"math/rand/v2"
	"net/http"
	"time"
)

const (
	// maxRequestRate limits the requests per second in a random world, so that it runs quickly. Load comes from
	// the cost of a request instead.
	maxRequestRate = 80.0
	// A world goes on for afterFault when its fault has ended. If the fault never ends, the world goes on for afterHang
	// from the fault's beginning. afterHang is longer than longestStall.
	afterFault, afterHang = 20 * time.Second, 120 * time.Second
)

// RandomWorld returns the world of a seed. Its Service has the label. A change of this function changes all worlds, and
// so the recorded results.
func RandomWorld(seed uint64) World { return randomWorld(seed, Fault{}) }

// SlowWorld returns the Service of a RandomWorld with a pod that becomes slow, and stays so.
func SlowWorld(seed uint64) World { return randomWorld(seed, Fault{Kind: Slow, Length: Forever}) }

// FaultlessWorld returns the Service of a RandomWorld without a fault. Its load may still be too high.
func FaultlessWorld(seed uint64) World { return randomWorld(seed, Fault{Kind: NoFault}) }

// WithPlainPresence returns the world with a plain Presence in place of the label. The Presence has the mode Automatic
// and the defaults. Its agents probe quickly, except in one of four worlds, where it has probe.kernel.
func (w World) WithPlainPresence() World {
	w.Presence = oneOf(dice{newRandom(w.Seed, forWorld, 4)}, probedPresence, probedPresence, probedPresence, kernelPresence)
	return w
}

// These are the shares of workloads in percent, among 298 in the public manifests of 15 organisations.
const (
	percentWithOnePod, percentWithTwoPods     = 35, 24
	percentWithReadiness, percentWithLiveness = 81, 75
)

// randomWorld draws a world. Its fault has the Kind and the Length of given, unless these are zero.
func randomWorld(seed uint64, given Fault) World {
	d := dice{newRandom(seed, forWorld, 0)}
	w := World{
		Seed: seed, Nodes: oneOf(d, 3, 3, 4), Pods: d.pods(), Application: d.application(),
		ProxyDelay: d.duration(50*time.Millisecond, time.Second),
		AgentDelay: oneOf(d, 0, d.duration(time.Millisecond, 20*time.Millisecond)),
	}
	w.Application.Capacity = capacityOf(seed, w.Application.Kind)
	w.Readiness, w.Liveness = d.probes()
	w.Clients, w.Fault = d.clients(w), d.fault(w.Application, given)
	if f := &w.Fault; given.Kind == "" && w.Pods > w.Nodes && (f.Kind == Slow || f.Kind == Deadlock || f.Kind == Refusals) {
		f.HitsNode = d.IntN(3) > 0
	}
	if w.Fault.Kind == Refusals {
		w.Fault.Status, w.Application.HidesStatus = http.StatusUnauthorized, d.IntN(4) == 0
		if w.Fault.HitsNode {
			w.Fault.Status = http.StatusInternalServerError
		}
	}
	w.Duration = w.Fault.At + w.Fault.Length + afterFault
	if w.Fault.Length == Forever {
		w.Duration = w.Fault.At + afterHang
	} else if w.Fault.Kind == LongRequests && w.Fault.Size > w.Application.Workers {
		w.Duration += w.Fault.Length
	}
	return w
}

// RecurringWorld returns the Service of a RandomWorld with a stall that comes back, or with long requests that arrive
// one after another.
func RecurringWorld(seed uint64) World {
	w, d := RandomWorld(seed), dice{newRandom(seed, forWorld, 1)}
	for w.Fault.Length == Forever || w.Fault.HitsNode || !w.Fault.isStall() {
		w.Fault = d.fault(w.Application, Fault{})
	}
	f := &w.Fault
	f.Repeats, f.Every = 1+d.IntN(5), f.Length+d.duration(time.Second, 30*time.Second)
	if f.Kind == LongRequests {
		f.Size, f.Every = 1, d.duration(200*time.Millisecond, 2*f.Length)
	}
	w.Duration = f.At + time.Duration(f.Repeats)*max(f.Every, f.Length) + f.Length + afterFault
	return w
}

// ImpatientWorld returns a RandomWorld with clients that give up after 1 to 5 s. In half of these worlds, the fault
// is a BrokenRoute, which hits all, half or a third of the pod's requests.
func ImpatientWorld(seed uint64) World {
	w, d := RandomWorld(seed), dice{newRandom(seed, forWorld, 2)}
	timeout := d.duration(time.Second, 5*time.Second)
	for i := range w.Clients {
		if w.Clients[i].Kind == Channel { // the model can't cancel a call and keep its connection
			w.Clients[i].Kind = Pool
		}
		if w.Clients[i].Kind != Stream {
			w.Clients[i].Timeout = timeout
		}
	}
	if d.IntN(2) == 0 {
		w.Fault = Fault{Kind: BrokenRoute, Size: oneOf(d, 1, 2, 3), At: w.Fault.At, Length: w.Fault.Length}
	}
	return w
}

// RetryWorld returns a Service with two or three pods and little load. One request blocks each pod that gets it, and its
// client makes three attempts.
func RetryWorld(seed uint64) World {
	d := dice{newRandom(seed, forWorld, 5)}
	return World{
		Seed: seed, Nodes: 3, Pods: 2 + int(seed%2), Application: uvicorn, Readiness: httpProbe, Liveness: httpProbe,
		ProxyDelay: d.duration(50*time.Millisecond, time.Second), Duration: 100 * time.Second,
		Clients: []Clients{{Kind: oneOf(d, KeptAlive, Pool, Fresh), Count: 12, Every: time.Second, Compute: quickRequest, Timeout: 10 * time.Second}},
		Fault:   Fault{Kind: RetriedRequest, At: d.duration(15*time.Second, 25*time.Second), Length: Forever, Repeats: 2, Every: oneOf(d, 3*time.Second, 5*time.Second, 10*time.Second)},
	}
}

// HotWorld returns a world without a fault, in which 70 to 100 % of the clients start on one pod and keep their
// connections, as after a scale-up. They ask for 105 to 200 % of that pod's time, and at most 70 % of the Service's.
func HotWorld(seed uint64) World {
	w, d := FaultlessWorld(seed), dice{newRandom(seed, forWorld, 3)}
	for w.Application.Kind == SyncWorkers { // these keep no connection
		w.Application = d.application()
		w.Application.Capacity = capacityOf(seed, w.Application.Kind)
	}
	for w.Pods == 1 {
		w.Pods = d.pods()
	}
	others := Clients{
		Kind: oneOf(d, KeptAlive, Pool), Every: d.duration(500*time.Millisecond, 3*time.Second), Varies: oneOf(d, true, false),
		Wait: oneOf(d, 0, d.duration(5*time.Millisecond, 200*time.Millisecond)), Timeout: w.Clients[0].Timeout,
	}
	all := d.logUniform(20, maxRequestRate) * others.Every.Seconds()
	others.Count = int(0.3 * d.Float64() * all)
	hotCount := int(all) - others.Count
	onVictim := float64(hotCount) + float64(others.Count)/float64(w.Pods)
	victimLoad := d.logUniform(1.05, min(2, 0.7*float64(w.Pods)*onVictim/all))
	others.Compute = scale(others.Every, victimLoad*float64(w.Application.Workers)/onVictim)
	hot := others
	hot.Count, hot.StartsOnVictim = hotCount, true
	w.Clients, w.Duration = []Clients{hot, others}, afterHang
	return w
}

type dice struct{ *rand.Rand }

func oneOf[T any](d dice, choices ...T) T { return choices[d.IntN(len(choices))] }

// logUniform returns a number between low and high whose logarithm is evenly distributed.
func (d dice) logUniform(low, high float64) float64 { return low * math.Pow(high/low, d.Float64()) }

func (d dice) duration(low, high time.Duration) time.Duration {
	return time.Duration(d.logUniform(float64(low), float64(high))).Round(time.Millisecond)
}

func (d dice) pods() int {
	switch n := d.IntN(100); {
	case n < percentWithOnePod:
		return 1
	case n < percentWithOnePod+percentWithTwoPods:
		return 2
	}
	return oneOf(d, 3, 3, 4, 4, 6)
}

// probes assumes that two of three workloads probe with HTTP, and that having one probe says nothing about the other.
func (d dice) probes() (readiness, liveness Probe) {
	probe := oneOf(d, httpProbe, httpProbe, tcpProbe)
	if d.IntN(100) < percentWithReadiness {
		readiness = probe
	}
	if d.IntN(100) < percentWithLiveness {
		liveness = probe
	}
	return readiness, liveness
}

func (d dice) application() Application {
	s := Application{Kind: oneOf(d, EventLoop, SyncWorkers, Goroutines), Backlog: oneOf(d, 128, 511, 2048)}
	switch s.Kind {
	case EventLoop:
		s.Workers = oneOf(d, 1, 1, 1, 3)
	case SyncWorkers:
		s.Workers = oneOf(d, 1, 2, 5)
	case Goroutines:
		s.Workers = oneOf(d, 1, 2, 4)
	}
	return s
}

// capacityOf gives one of three applications a CPU limit.
func capacityOf(seed uint64, kind ApplicationKind) Capacity {
	d := dice{newRandom(seed, forWorld, 7)}
	if kind == Goroutines {
		return oneOf(d, CPULimit, SmallNode, ConnectionPool)
	}
	return oneOf(d, CPULimit, "", "")
}

// clients returns the clients of a world. Half of the worlds have less than 30 % load, and the others up to 110 %.
func (d dice) clients(w World) (groups []Clients) {
	load := oneOf(d, d.logUniform(0.02, 0.3), 0.3+0.8*d.Float64())
	timeout := oneOf(d, 0, 0, 10*time.Second, 30*time.Second)
	if w.Application.Kind != SyncWorkers && d.IntN(5) == 0 {
		return []Clients{d.fewConnections(w, load, timeout)}
	}
	groups = d.manyClients(w, load, timeout)
	if first := &groups[0]; first.Count > 1 && d.IntN(5) == 0 {
		tenant := *first
		tenant.Count = max(1, first.Count/oneOf(d, 2, 4))
		tenant.Limit = RateLimit{Status: oneOf(d, http.StatusServiceUnavailable, http.StatusTooManyRequests), Percent: oneOf(d, 30, 60, 90)}
		first.Count -= tenant.Count
		groups = append(groups, tenant)
	}
	return groups
}

// fewConnections returns clients that keep one to three busy connections to each pod, as a gateway does. A connection
// carries one request at a time, so they may cause less than the given load.
func (d dice) fewConnections(w World, load float64, timeout time.Duration) Clients {
	c := Clients{Kind: oneOf(d, KeptAlive, Pool, Channel), Count: w.Pods * oneOf(d, 1, 2, 3), Varies: oneOf(d, true, false), StartsInTurn: true}
	c.Every = max(d.duration(50*time.Millisecond, 500*time.Millisecond), scale(time.Second, float64(c.Count)/maxRequestRate))
	c.Compute = scale(c.Every, min(0.8, load*float64(w.Pods*w.Application.Workers)/float64(c.Count)))
	if c.Kind != Channel {
		c.Timeout = timeout
	}
	return c
}

// manyClients returns one or two groups that send requests, and sometimes streams.
func (d dice) manyClients(w World, load float64, timeout time.Duration) (groups []Clients) {
	n := oneOf(d, 1, 2)
	for range n {
		c := Clients{
			Kind:    oneOf(d, Fresh, KeptAlive, Pool),
			Every:   d.duration(300*time.Millisecond, 3*time.Second),
			Varies:  oneOf(d, true, false),
			Timeout: timeout,
		}
		if c.Kind != KeptAlive {
			c.Concurrency = oneOf(d, 1, 4)
		}
		c.Count = max(1, int(d.logUniform(10, maxRequestRate)/float64(n)*c.Every.Seconds()))
		// work is the time per request with which this group causes its share of the load: see World.Load.
		work := scale(c.Every, load/float64(n)*float64(w.Pods*w.Application.Workers)/float64(c.Count))
		c.Compute, c.Wait = work, oneOf(d, 0, d.duration(5*time.Millisecond, 500*time.Millisecond))
		if w.Application.Kind == SyncWorkers {
			c.Wait = min(c.Wait, work/2)
			c.Compute -= c.Wait
		}
		groups = append(groups, c)
	}
	if w.Application.Kind != SyncWorkers && d.IntN(3) == 0 {
		groups = append(groups, Clients{Kind: Stream, Count: 5 + d.IntN(25), Every: d.duration(time.Second, 10*time.Second), Compute: time.Millisecond})
	}
	return groups
}

// fault returns a fault of 1 to 59 s, or in one of four worlds one that doesn't end. The Kind and the Length of
// given replace the random ones, unless they are zero.
func (d dice) fault(s Application, given Fault) Fault {
	f := Fault{
		Kind: oneOf(d, NoFault, Stop, Block, LongRequests, Deadlock, Slow, Draining, Refusals), At: d.duration(15*time.Second, 30*time.Second),
		Length: d.duration(time.Second, longestStall-time.Second),
	}
	if d.IntN(4) == 0 {
		f.Length = Forever
	}
	f.Kind, f.Length = cmp.Or(given.Kind, f.Kind), cmp.Or(given.Length, f.Length)
	switch f.Kind {
	case NoFault:
		f.Length = afterFault
	case Stop, Block:
		f.HitsOneWorker = s.Kind != Goroutines && s.Workers > 1 && d.IntN(2) == 0
	case LongRequests:
		f.Size = oneOf(d, 1, s.Workers, s.Workers+1)
		if f.Size > s.Workers && f.Length < Forever { // the last request waits for a worker, so the stall is twice as long
			f.Length /= 2
		}
	case Slow:
		f.Size = int(d.logUniform(2, 30))
	}
	return f
}
