// Package sim simulates a cluster: heartbeat servers, clients, agents, controllers, the network, etcd and the
// Kubernetes API. The same seed always gives the same run.
//
// All decisions are made by the real code: the controllers run package core, and the agents run packages
// probe, suspicion and pausedetector. Sockets, MQTT, etcd and Kubernetes are models. So the simulator finds
// wrong decisions, but no faults in I/O or concurrent code.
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

// reportersPerNode is how many agents observe each node, by the agent's default.
const reportersPerNode = 3

// simCluster is the state of one run.
type simCluster struct {
	eventQueue
	rnd        *rand.Rand
	cfg        ClusterConfig
	net        simNetwork
	etcd       *simEtcd
	api        *simAPIServer
	sharedCPUs cpuPool
	checker    *runChecker

	servers         []*simServer
	agents          []*simAgent
	clients         []*simClient // the ordinary clients, followed by the agents' clients
	controllers     []*simController
	failovers       []*trackedFailover
	serverIndex     map[string]int       // index of each server, by name
	observers       [][]verdict.Observer // observers of each server
	withRollcall    bool                 // false: agents do nothing, and there are no controllers
	paused          bool                 // failover is stopped by `rollcall pause`
	networkHealedAt time.Duration        // when a network fault last ended
	recording       io.Writer            // nil: nothing is recorded
	recordingErr    error                // the first error in writing the recording

	clientConfig, agentConfig clientConfig
	hints                     hintCache
	hintScratch               []serverHint // memory that simClient.nextServer reuses

	// An instance is one run of a server's process. Instances are numbered from 1, and the following fields
	// use these numbers.
	serverOfInstance      []int       // index of each instance's server
	incarnations          []string    // each instance's name in etcd
	clientsByInstance     map[int]int // number of clients according to etcd
	instanceByIncarnation map[string]int
}

func zoneName(i int) string   { return "zone-" + strconv.Itoa(i) }
func serverName(i int) string { return installation.Namespace + "/server-" + strconv.Itoa(i) }

// newSimCluster starts a run. All clients are connected already, and all servers have the same number of them.
func newSimCluster(cfg ClusterConfig, seed uint64, rollcall bool) *simCluster {
	return newRecordedSimCluster(cfg, seed, rollcall, nil)
}

func newRecordedSimCluster(cfg ClusterConfig, seed uint64, rollcall bool, recording io.Writer) *simCluster {
	cl := &simCluster{
		rnd: rand.New(rand.NewPCG(seed, 0x726f6c6c63616c6c)), cfg: cfg, withRollcall: rollcall, networkHealedAt: -time.Hour, recording: recording,
		net:         simNetwork{nodes: cfg.Nodes, zones: cfg.Zones, nodeOff: make([]bool, cfg.Nodes)},
		sharedCPUs:  make(cpuPool, cfg.Processors),
		serverIndex: map[string]int{}, serverOfInstance: []int{-1}, incarnations: []string{""}, clientsByInstance: map[int]int{}, instanceByIncarnation: map[string]int{},
	}
	cl.etcd = &simEtcd{
		Etcd: fake.NewEtcd(), cluster: cl, leader: -1, leases: make([]serverLease, cfg.Servers), serverRecords: make([]record.Server, cfg.Servers),
		reportVersions: make([]reportVersion, cfg.Nodes),
	}
	cl.checker = newRunChecker(cl)
	cl.api = newSimAPIServer(cl)
	cl.clientConfig = clientConfig{
		interval: cfg.HeartbeatInterval, ackTimeout: cfg.AckTimeout, jitter: 0.1, maxMisses: cfg.MaxMisses, avoidFor: 30 * time.Second,
		minBackoff: 50 * time.Millisecond, maxBackoff: 5 * time.Second,
	}
	cl.clientConfig.computeLease(cfg.Grace)
	cl.agentConfig = cl.clientConfig
	cl.agentConfig.interval, cl.agentConfig.ackTimeout, cl.agentConfig.maxMisses = 500*time.Millisecond, 500*time.Millisecond, 2
	cl.agentConfig.computeLease(orphans.AgentReconnectGrace)

	for i := range cfg.Servers {
		cl.servers = append(cl.servers, cl.newServer(i))
		cl.serverIndex[serverName(i)] = i
	}
	for i := range cfg.Clients {
		c := &simClient{cluster: cl, id: int32(i), cfg: &cl.clientConfig, location: cl.net.externalLocation(i % cfg.Zones)}
		cl.clients = append(cl.clients, c)
		c.preconnect(cl.servers[i%cfg.Servers])
	}
	for i := range cfg.Nodes {
		cl.agents = append(cl.agents, cl.newAgent(i))
	}
	if rollcall {
		cl.installRollcall()
	} else {
		for _, a := range cl.agents {
			a.markStarted()
		}
	}
	cl.runUntil(0)
	return cl
}

// preconnect connects a client to a server an hour before the run begins.
func (c *simClient) preconnect(s *simServer) {
	c.sessionSlot, c.server, c.connectedInstance, c.ownerInEtcd, c.sessionInstance, c.state = int32(len(s.sessions)), int32(s.id), s.instance, s.instance, s.instance, clientOnline
	s.sessions = append(s.sessions, c)
	s.sessionCount++
	c.countedByInstances = []int{s.instance}
	c.connectCount, c.connectedAt = 1, -time.Hour
	c.cluster.clientsByInstance[s.instance]++
	beat := time.Duration(c.cluster.rnd.Int64N(int64(c.cfg.interval)))
	c.lastHeartbeatAt = beat - c.cfg.interval
	c.cluster.scheduleAt(beat, c, eventClientHeartbeat, int64(c.stateVersion))
	s.scheduleExpiry(c.lastHeartbeatAt+c.cfg.leaseDuration, c)
	c.cluster.scheduleAfter(time.Duration(c.cluster.rnd.Int64N(int64(time.Second))), func() { c.hints = c.cluster.hints.list(c.cluster) })
}

// installRollcall starts the agents and controllers.
func (cl *simCluster) installRollcall() {
	cfg := cl.cfg
	var candidates []verdict.ObserverCandidate
	byNode := make(map[string]*simAgent, cfg.Nodes)
	for _, a := range cl.agents {
		candidates = append(candidates, verdict.ObserverCandidate{Observer: verdict.Observer{Name: a.name, Zone: zoneName(cl.net.zoneOf(a.location))}})
		byNode[a.name] = a
	}
	pool := verdict.NewObserverPool(candidates)
	limits := probe.Limits{AnswerTime: cfg.AnswerTime, Window: time.Second}
	for _, s := range cl.servers {
		observers := pool.Assign(s.name, nodeName(s.location), verdict.DefaultObserverCount)
		for _, o := range observers {
			a := byNode[o.Name]
			a.probers = append(a.probers, &serverProber{agent: a, server: s, limits: limits})
		}
		cl.observers = append(cl.observers, observers)
	}
	for i := range cfg.Nodes {
		for _, o := range pool.Assign(nodeName(i), nodeName(i), reportersPerNode) {
			a := byNode[o.Name]
			a.nodeWatchers = append(a.nodeWatchers, &nodeWatcher{agent: a, node: i})
		}
	}
	for i := range cfg.Controllers {
		cl.controllers = append(cl.controllers, cl.newController(i))
	}
	if cl.recording != nil {
		cl.controllers[0].recorder = core.NewRecorder(cl.recording)
	}
	for _, c := range cl.controllers {
		c.startController()
	}
	for _, s := range cl.servers {
		cl.etcd.renewLease(s)
		s.lastRecord = s.buildRecord()
		if cfg.ReportThrottling {
			cl.scheduleAt(time.Duration(s.id)*137*time.Millisecond%samplerInterval, &cgroupSampler{server: s}, 0, 0)
		}
	}
	for _, a := range cl.agents {
		next := a.location // an agent connects to servers on other nodes
		for sessionIndex := range a.sessions {
			for cl.servers[next%cfg.Servers].location == a.location && cfg.Servers > 1 {
				next++
			}
			s := cl.servers[next%cfg.Servers]
			next++
			c := &simClient{
				cluster: cl, id: int32(len(cl.clients)), cfg: &cl.agentConfig, location: a.location,
				isAgent: true, node: int32(a.location), sessionIndex: int32(sessionIndex), agentProcess: &a.simProcess,
			}
			cl.clients = append(cl.clients, c)
			a.sessions[sessionIndex] = c
			c.preconnect(s)
			cl.etcd.putAgentSession(a.location, sessionIndex, s.instance, false)
		}
		a.startAgent()
	}
}

// newInstance returns the instance number for the next run of a server's process.
func (cl *simCluster) newInstance(server int) int {
	instance := len(cl.serverOfInstance)
	incarnation := string(cl.api.serverPods[server].UID) + "." + strconv.Itoa(instance)
	cl.serverOfInstance, cl.incarnations = append(cl.serverOfInstance, server), append(cl.incarnations, incarnation)
	cl.instanceByIncarnation[incarnation] = instance
	return instance
}

// liveServerOf returns the server of an instance, or nil if that instance has ended.
func (cl *simCluster) liveServerOf(instance int) *simServer {
	if instance <= 0 {
		return nil
	}
	if s := cl.servers[cl.serverOfInstance[instance]]; s.instance == instance {
		return s
	}
	return nil
}

// publishToControllers delivers a change in etcd or in the Kubernetes API to the watches of all controllers.
func (cl *simCluster) publishToControllers(in core.Input) {
	for _, c := range cl.controllers {
		c.enqueueInput(in)
	}
}

// checkStoreReachable is called when etcd may have become available or unavailable to controllers.
func (cl *simCluster) checkStoreReachable() {
	for _, c := range cl.controllers {
		c.checkStoreReachable()
	}
}
