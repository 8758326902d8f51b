// Package sim simulates a cluster: heartbeat servers, clients, agents, controllers, the network, etcd and the
// Kubernetes API. The same seed always gives the same run.
//
// All decisions are made by the real code: the controllers run package core, and the agents run packages
// probe, suspicion and stall. Sockets, MQTT, etcd and Kubernetes are models. So the simulator finds wrong
// decisions, but no faults in I/O or concurrent code.
package sim

import (
	"io"
	"math/rand/v2"
	"strconv"
	"time"

	"github.com/rollcall-dev/rollcall/internal/controller/core"
	"github.com/rollcall-dev/rollcall/internal/controller/core/orphans"
	"github.com/rollcall-dev/rollcall/internal/controller/fake"
	"github.com/rollcall-dev/rollcall/internal/controller/verdict"
	"github.com/rollcall-dev/rollcall/internal/probe"
	"github.com/rollcall-dev/rollcall/internal/record"
)

// epoch is the time on all clocks when a run begins.
var epoch = time.Unix(1_700_000_000, 0)

// reportersOfNode is how many agents observe each node, by the agent's default.
const reportersOfNode = 3

// world is the state of one run.
type world struct {
	queue
	rnd    *rand.Rand
	set    Setting
	net    network
	etcd   *etcd
	api    *api
	shared processors
	out    *outcome

	servers     []*server
	agents      []*agent
	clients     []*client // clients of agents come last
	controllers []*controller
	failovers   []*failoverObject
	byName      map[string]int       // number of each server, by name
	observers   [][]verdict.Observer // observers of each server
	rollcall    bool                 // false: agents do nothing, and there are no controllers
	paused      bool                 // failover is stopped by `rollcall pause`
	healed      time.Duration        // when a network fault last ended
	recording   io.Writer            // nil: nothing is recorded
	unrecorded  error                // why the recording isn't complete

	clientConfig, agentConfig clientConfig
	hints                     directory
	fresh                     []hint // memory that client.waitForEvent reuses

	// A life is one run of a server's process. Lives are numbered from 1. These fields use that number.
	lifeOf       []int          // number of the server
	incarnations []string       // the name in etcd
	owned        map[int]int    // number of clients according to etcd
	lifeBy       map[string]int // the number of each incarnation
}

func zoneName(i int) string   { return "zone-" + strconv.Itoa(i) }
func serverName(i int) string { return installation.Namespace + "/server-" + strconv.Itoa(i) }

// newWorld starts a run. All clients are connected already, and all servers have the same number of them.
func newWorld(set Setting, seed uint64, rollcall bool) *world {
	return newRecordedWorld(set, seed, rollcall, nil)
}

func newRecordedWorld(set Setting, seed uint64, rollcall bool, recording io.Writer) *world {
	w := &world{
		rnd: rand.New(rand.NewPCG(seed, 0x726f6c6c63616c6c)), set: set, rollcall: rollcall, healed: -time.Hour, recording: recording,
		net:    network{nodes: set.Nodes, zones: set.Zones, dead: make([]bool, set.Nodes)},
		shared: make(processors, set.Processors),
		byName: map[string]int{}, lifeOf: []int{-1}, incarnations: []string{""}, owned: map[int]int{}, lifeBy: map[string]int{},
	}
	w.etcd = &etcd{
		Etcd: fake.NewEtcd(), w: w, leader: -1, leases: make([]lease, set.Servers), records: make([]record.Server, set.Servers),
		reported: make([]stamp, set.Nodes),
	}
	w.out = newOutcome(w)
	w.api = newAPI(w)
	w.clientConfig = clientConfig{
		interval: set.Interval, ack: set.Ack, jitter: 0.1, misses: set.Misses, avoid: 30 * time.Second,
		minBackoff: 50 * time.Millisecond, maxBackoff: 5 * time.Second,
	}
	w.clientConfig.settle(set.Grace)
	w.agentConfig = w.clientConfig
	w.agentConfig.interval, w.agentConfig.ack, w.agentConfig.misses = 500*time.Millisecond, 500*time.Millisecond, 2
	w.agentConfig.settle(orphans.AgentGrace)

	for i := range set.Servers {
		w.servers = append(w.servers, w.newServer(i))
		w.byName[serverName(i)] = i
	}
	for i := range set.Clients {
		c := &client{w: w, id: int32(i), cfg: &w.clientConfig, place: w.net.outside(i % set.Zones)}
		w.clients = append(w.clients, c)
		c.settleOn(w.servers[i%set.Servers])
	}
	for i := range set.Nodes {
		w.agents = append(w.agents, w.newAgent(i))
	}
	if rollcall {
		w.install()
	} else {
		for _, a := range w.agents {
			a.start()
		}
	}
	w.run(0)
	return w
}

// settleOn connects a client to a server an hour before the run begins.
func (c *client) settleOn(s *server) {
	c.slot, c.server, c.on, c.owner, c.table, c.state = int32(len(s.sessions)), int32(s.id), s.life, s.life, s.life, clientOnline
	s.sessions = append(s.sessions, c)
	s.count++
	c.counted = []int{s.life}
	c.arrival, c.since = 1, -time.Hour
	c.w.owned[s.life]++
	beat := time.Duration(c.w.rnd.Int64N(int64(c.cfg.interval)))
	c.seen = beat - c.cfg.interval
	c.w.at(beat, c, clientBeat, int64(c.gen))
	s.expireAt(c.seen+c.cfg.lease, c)
	c.w.after(time.Duration(c.w.rnd.Int64N(int64(time.Second))), func() { c.hints = c.w.hints.list(c.w) })
}

// install starts the agents and controllers.
func (w *world) install() {
	set := w.set
	var candidates []verdict.ObserverCandidate
	byNode := make(map[string]*agent, set.Nodes)
	for _, a := range w.agents {
		candidates = append(candidates, verdict.ObserverCandidate{Observer: verdict.Observer{Name: a.name, Zone: zoneName(w.net.zone(a.place))}})
		byNode[a.name] = a
	}
	voters := verdict.NewObserverPool(candidates)
	limits := probe.Limits{AnswerTime: set.AnswerTime, Window: time.Second}
	for _, s := range w.servers {
		observers := voters.Assign(s.name, nodeName(s.place), verdict.DefaultObservers)
		for _, o := range observers {
			a := byNode[o.Name]
			a.probers = append(a.probers, &prober{a: a, server: s, limits: limits})
		}
		w.observers = append(w.observers, observers)
	}
	for i := range set.Nodes {
		for _, o := range voters.Assign(nodeName(i), nodeName(i), reportersOfNode) {
			a := byNode[o.Name]
			a.subjects = append(a.subjects, &subject{a: a, node: i})
		}
	}
	for i := range set.Controllers {
		w.controllers = append(w.controllers, w.newController(i))
	}
	if w.recording != nil {
		w.controllers[0].recorder = core.NewRecorder(w.recording)
	}
	for _, c := range w.controllers {
		c.begin()
	}
	for _, s := range w.servers {
		w.etcd.renew(s)
		s.announced = s.record()
		if set.Cgroups {
			w.at(time.Duration(s.id)*137*time.Millisecond%samplerEvery, &sampler{s: s}, 0, 0)
		}
	}
	for _, a := range w.agents {
		next := a.place // the sessions go to servers on other nodes
		for half := range a.sessions {
			for w.servers[next%set.Servers].place == a.place && set.Servers > 1 {
				next++
			}
			s := w.servers[next%set.Servers]
			next++
			c := &client{
				w: w, id: int32(len(w.clients)), cfg: &w.agentConfig, place: a.place,
				agent: true, node: int32(a.place), half: int32(half), host: &a.process,
			}
			w.clients = append(w.clients, c)
			a.sessions[half] = c
			c.settleOn(s)
			w.etcd.beat(a.place, half, s.life, false)
		}
		a.begin()
	}
}

// newLife numbers the next run of a server's process.
func (w *world) newLife(server int) int {
	life := len(w.lifeOf)
	incarnation := string(w.api.pods[server].UID) + "." + strconv.Itoa(life)
	w.lifeOf, w.incarnations = append(w.lifeOf, server), append(w.incarnations, incarnation)
	w.lifeBy[incarnation] = life
	return life
}

// ofLife returns the server whose current process has this number, or nil if that process has ended.
func (w *world) ofLife(life int) *server {
	if life <= 0 {
		return nil
	}
	if s := w.servers[w.lifeOf[life]]; s.life == life {
		return s
	}
	return nil
}

// publish shows a change in etcd or in the Kubernetes API to all controllers.
func (w *world) publish(in core.Input) {
	for _, c := range w.controllers {
		c.watch(in)
	}
}

// noteStore is called when etcd may have become available or unavailable to controllers.
func (w *world) noteStore() {
	for _, c := range w.controllers {
		c.noteStore()
	}
}
