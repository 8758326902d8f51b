// Package heartbeats simulates a cluster: heartbeat servers, clients, agents, controllers, the network, etcd and the
// Kubernetes API. The same seed always gives the same run.
//
// All decisions are made by the real code: the controllers run package core, and the agents run packages
// probe, suspicion and report. Sockets, MQTT, etcd and Kubernetes are models. So the simulator finds
// wrong decisions, but no faults in I/O or concurrent code.
package heartbeats

import (
	"io"
	"math/rand/v2"
	"strconv"
	"time"

	"github.com/rollcall-dev/rollcall/agent/probe"
	"github.com/rollcall-dev/rollcall/decision/core"
	"github.com/rollcall-dev/rollcall/decision/fake"
	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/record"
)

// epoch is the time on all clocks when a run begins.
var epoch = time.Unix(1_700_000_000, 0)

// reportersPerNode is the number of agents that observe each node. It equals the default of the real agent.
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

	servers           []*simServer
	agents            []*simAgent
	clients           []*simClient // the ordinary clients, followed by the agents' clients
	controllers       []*simController
	failovers         []*trackedFailover
	serverIndexByName map[string]int       // index of each server, by name
	observersByServer [][]verdict.Observer // observersByServer of each server
	isFailoverPaused  bool                 // failover is stopped by `rollcall pause`
	networkHealedAt   time.Duration        // when a network fault last ended
	recordingWriter   io.Writer            // receives the first controller's inputs and decisions; nil if the run isn't recorded
	recordingErr      error                // the first error in writing the recording

	clientConfig, agentConfig clientConfig
	serverList                serverListCache
	serverListScratch         []serverListEntry // memory that simClient.nextServer reuses

	// A server instance is one run of a server's process, from its start to its exit. The next fields are
	// indexed by instance ID, which starts at 1.
	serverOfInstance       []int       // index of each instance's server
	incarnationsByInstance []string    // the name under which each server instance is registered in etcd
	clientsByInstance      map[int]int // number of clients according to etcd
	instanceByIncarnation  map[string]int
}

func zoneName(i int) string   { return "zone-" + strconv.Itoa(i) }
func serverName(i int) string { return installation.Namespace + "/server-" + strconv.Itoa(i) }

// newSimCluster creates the cluster for one run. All clients start out connected, spread evenly over the
// servers.
func newSimCluster(cfg ClusterConfig, seed uint64) *simCluster {
	return newRecordedSimCluster(cfg, seed, nil)
}

func newRecordedSimCluster(cfg ClusterConfig, seed uint64, recording io.Writer) *simCluster {
	cl := &simCluster{
		rnd: rand.New(rand.NewPCG(seed, 0x726f6c6c63616c6c)), cfg: cfg, networkHealedAt: -time.Hour, recordingWriter: recording,
		net:               simNetwork{nodes: cfg.Nodes, zones: cfg.Zones, isNodePoweredOff: make([]bool, cfg.Nodes)},
		sharedCPUs:        make(cpuPool, cfg.SharedCPUCount),
		serverIndexByName: map[string]int{}, serverOfInstance: []int{-1}, incarnationsByInstance: []string{""}, clientsByInstance: map[int]int{}, instanceByIncarnation: map[string]int{},
	}
	cl.etcd = &simEtcd{
		Etcd: fake.NewEtcd(), cluster: cl, leaderControllerID: -1, leases: make([]serverLease, cfg.Servers), serverRecords: make([]record.Server, cfg.Servers),
		reportVersionsByAgent: make([]reportVersion, cfg.Nodes),
	}
	cl.checker = newRunChecker(cl)
	cl.api = newSimAPIServer(cl)
	cl.clientConfig = clientConfig{
		heartbeatInterval: cfg.HeartbeatInterval, ackTimeout: cfg.AckTimeout, heartbeatJitter: 0.1, maxMissedAcks: cfg.MaxMissedAcks, serverAvoidDuration: 30 * time.Second,
		minBackoff: 50 * time.Millisecond, maxBackoff: 5 * time.Second,
	}
	cl.clientConfig.setLeaseDuration(cfg.ClientOfflineGrace)
	cl.agentConfig = cl.clientConfig
	cl.agentConfig.heartbeatInterval, cl.agentConfig.ackTimeout, cl.agentConfig.maxMissedAcks = 500*time.Millisecond, 500*time.Millisecond, 2
	cl.agentConfig.setLeaseDuration(core.AgentReconnectGrace)
	cl.clientConfig.keepsLateConn = cfg.KeepLateConnections

	for i := range cfg.Servers {
		cl.servers = append(cl.servers, cl.newServer(i))
		cl.serverIndexByName[serverName(i)] = i
	}
	for i := range cfg.Clients {
		c := &simClient{cluster: cl, id: int32(i), cfg: &cl.clientConfig, networkLocation: cl.net.clientLocationInZone(i % cfg.Zones)}
		cl.clients = append(cl.clients, c)
		c.connectBeforeRun(cl.servers[i%cfg.Servers])
	}
	for i := range cfg.Nodes {
		cl.agents = append(cl.agents, cl.newAgent(i))
	}
	cl.installRollcall()
	cl.runUntil(0)
	return cl
}

// connectBeforeRun connects a client to a server an hour before the run begins.
func (c *simClient) connectBeforeRun(s *simServer) {
	c.indexInServerSessions, c.serverIndex, c.connectedServerInstance, c.serverInstanceInEtcd, c.sessionServerInstance, c.state = int32(len(s.sessions)), int32(s.id), s.instanceID, s.instanceID, s.instanceID, clientOnline
	s.sessions = append(s.sessions, c)
	s.sessionCount++
	c.countedByServerInstances = []int{s.instanceID}
	c.connectCount, c.connectedAt = 1, -time.Hour
	c.cluster.clientsByInstance[s.instanceID]++
	beat := time.Duration(c.cluster.rnd.Int64N(int64(c.cfg.heartbeatInterval)))
	c.lastHeartbeatAt = beat - c.cfg.heartbeatInterval
	c.cluster.scheduleAt(beat, c, eventClientHeartbeat, int64(c.stateVersion))
	s.scheduleExpiry(c.lastHeartbeatAt+c.cfg.leaseDuration, c)
	c.cluster.scheduleAfter(time.Duration(c.cluster.rnd.Int64N(int64(time.Second))), func() { c.knownServers = c.cluster.serverList.list(c.cluster) })
}

// installRollcall starts the agents and controllers.
func (cl *simCluster) installRollcall() {
	cfg := cl.cfg
	var candidates []verdict.ObserverCandidate
	byNode := make(map[string]*simAgent, cfg.Nodes)
	for _, a := range cl.agents {
		candidates = append(candidates, verdict.ObserverCandidate{Name: a.name, Zone: zoneName(cl.net.zoneOf(a.networkLocation))})
		byNode[a.name] = a
	}
	pool := verdict.NewObserverPool(candidates)
	limits := probe.Limits{MaxAnswerTime: cfg.OverloadAnswerTime, OverloadWindow: time.Second}
	for _, s := range cl.servers {
		observers := pool.Assign(s.name, nodeName(s.networkLocation), verdict.DefaultObserverCount)
		for _, o := range observers {
			a := byNode[o.Name]
			a.probers = append(a.probers, &serverProber{agent: a, server: s, limits: limits})
		}
		cl.observersByServer = append(cl.observersByServer, observers)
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
	if cl.recordingWriter != nil {
		cl.controllers[0].recorder = core.NewRecorder(cl.recordingWriter)
	}
	for _, c := range cl.controllers {
		c.startController()
	}
	for _, s := range cl.servers {
		cl.etcd.renewLease(s)
		s.lastRecord = s.buildRecord()
		if cfg.ReportCPUThrottling {
			cl.scheduleAt(time.Duration(s.id)*137*time.Millisecond%samplerInterval, &cgroupSampler{server: s}, 0, 0)
		}
	}
	for _, a := range cl.agents {
		next := a.networkLocation // an agent connects to servers on other nodes
		for sessionIndex := range a.sessions {
			for cl.servers[next%cfg.Servers].networkLocation == a.networkLocation && cfg.Servers > 1 {
				next++
			}
			s := cl.servers[next%cfg.Servers]
			next++
			c := &simClient{
				cluster: cl, id: int32(len(cl.clients)), cfg: &cl.agentConfig, networkLocation: a.networkLocation,
				isAgent: true, node: int32(a.networkLocation), sessionIndex: int32(sessionIndex), agentProcess: &a.simProcess,
			}
			cl.clients = append(cl.clients, c)
			a.sessions[sessionIndex] = c
			c.connectBeforeRun(s)
			cl.etcd.putAgentSession(a.networkLocation, sessionIndex, s.instanceID, false)
		}
		a.startAgent()
	}
}

// newServerInstance returns the instance number for the next run of a server's process.
func (cl *simCluster) newServerInstance(server int) int {
	instance := len(cl.serverOfInstance)
	incarnation := string(cl.api.serverPods[server].UID) + "." + strconv.Itoa(instance)
	cl.serverOfInstance, cl.incarnationsByInstance = append(cl.serverOfInstance, server), append(cl.incarnationsByInstance, incarnation)
	cl.instanceByIncarnation[incarnation] = instance
	return instance
}

// runningServerOfInstance returns the server of an instance, or nil if that instance has ended.
func (cl *simCluster) runningServerOfInstance(instance int) *simServer {
	if instance <= 0 {
		return nil
	}
	if s := cl.servers[cl.serverOfInstance[instance]]; s.instanceID == instance {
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

// checkStoreReachable makes each controller check whether it can reach etcd. Call it after any change that
// may affect this.
func (cl *simCluster) checkStoreReachable() {
	for _, c := range cl.controllers {
		c.checkStoreReachable()
	}
}
