package heartbeats

import (
	"fmt"
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/assess"
	"github.com/rollcall-dev/rollcall/decision/failover"
	"github.com/rollcall-dev/rollcall/decision/verdict"
)

type faultTargetKind uint8

const (
	kindServer faultTargetKind = iota
	kindNode
)

// maxDetectionLag is how long after the end of a fault a failure report still counts as correct. Reports take
// time to arrive.
const maxDetectionLag = 3 * time.Second

// injectedFault is a real fault of a server or a node, whether or not it is detected.
type injectedFault struct {
	targetKind       faultTargetKind
	targetIndex      int
	beganAt, endedAt time.Duration // endedAt is -1 until the fault has ended
	mustBeDetected   bool
	detectedAt       time.Duration // -1 until Rollcall has reported the fault

	// affectedClients is the number of clients that the server had when the fault began. movedClients is how
	// many of those have moved to another server.
	affectedClients, movedClients         int
	firstClientMovedAt, lastClientMovedAt time.Duration // both are -1 until the event has happened
}

// explainsFailureReport reports whether this fault justifies a claim, at the time now, that the
// given server or node has failed.
func (f *injectedFault) explainsFailureReport(now time.Duration, kind faultTargetKind, subject int) bool {
	return f.targetKind == kind && f.targetIndex == subject && (f.endedAt < 0 || now <= f.endedAt+maxDetectionLag)
}

func (f *injectedFault) String() string {
	until := "the end"
	if f.endedAt >= 0 {
		until = fmt.Sprintf("%.3fs", f.endedAt.Seconds())
	}
	return fmt.Sprintf("%s from %.3fs to %s", faultTarget{f.targetKind, f.targetIndex}, f.beganAt.Seconds(), until)
}

// faultTarget identifies a server or a node.
type faultTarget struct {
	kind  faultTargetKind
	index int
}

func (k faultTarget) String() string {
	if k.kind == kindNode {
		return nodeName(k.index)
	}
	return serverName(k.index)
}

// verdictStats counts the false positives.
type verdictStats struct {
	reportedFailed     map[faultTarget]bool
	falsePositiveSince map[faultTarget]time.Duration // for each healthy server or node that is currently reported as failed, when that report began
	falsePositives     int
	falsePositiveTime  time.Duration // total duration of the false positives that have ended
}

// totalFalsePositiveTime returns how long all false positives have lasted until now.
func (t *verdictStats) totalFalsePositiveTime(now time.Duration) time.Duration {
	sum := t.falsePositiveTime
	for _, since := range t.falsePositiveSince {
		sum += now - since
	}
	return sum
}

// runChecker compares the verdicts with the faults that were injected, and checks the
// Invariants.
type runChecker struct {
	cluster           *simCluster
	faults            []*injectedFault
	verdicts          verdictStats
	lastFaultChangeAt time.Duration // when a fault last began or ended

	falseNodeFailures, unnecessaryFailovers int
	offlineClients, falseOfflineClients     int // clients that were marked offline: justifiably, and although they could reach a server
	clientMoves, clientsMovedTwice          int
	expiredOrphans                          int // clients, dead or running, that the controller marked offline
	longestDeathToOffline                   time.Duration
	peakLoadRatio                           float64
	decisionsWhileFrozen                    int

	isServerOutOfService []bool        // for each server, whether Rollcall has taken it out of service
	healthyServers       int           // number of healthy servers that are in service
	lastTotalOutageAt    time.Duration // the last time at which no healthy server was in service

	violations         []string
	violatedInvariants map[Invariant]bool
	plot               *Plot // nil if the run isn't plotted
}

func newRunChecker(cl *simCluster) *runChecker {
	return &runChecker{
		cluster: cl, healthyServers: cl.cfg.Servers, isServerOutOfService: make([]bool, cl.cfg.Servers),
		lastFaultChangeAt: -time.Hour, lastTotalOutageAt: -time.Hour,
		violatedInvariants: map[Invariant]bool{},
		verdicts:           verdictStats{reportedFailed: map[faultTarget]bool{}, falsePositiveSince: map[faultTarget]time.Duration{}},
	}
}

// beginFault notes that a fault begins.
func (o *runChecker) beginFault(kind faultTargetKind, subject int, required bool) *injectedFault {
	f := &injectedFault{
		targetKind:         kind,
		targetIndex:        subject,
		beganAt:            o.cluster.now,
		endedAt:            -1,
		mustBeDetected:     required,
		detectedAt:         -1,
		firstClientMovedAt: -1,
		lastClientMovedAt:  -1,
	}
	o.faults = append(o.faults, f)
	o.lastFaultChangeAt = o.cluster.now
	if kind == kindServer {
		for _, c := range o.cluster.clients {
			if !c.isAgent && c.serverIndex == int32(subject) && c.state == clientOnline {
				c.wasOnFailedServer = true
				f.affectedClients++
			}
		}
		o.updateHealthyServerCount()
	}
	return f
}

// endFault notes that a fault has ended.
func (o *runChecker) endFault(f *injectedFault) {
	f.endedAt, o.lastFaultChangeAt = o.cluster.now, o.cluster.now
	if f.targetKind == kindServer {
		for _, c := range o.cluster.clients {
			if c.serverIndex == int32(f.targetIndex) {
				c.wasOnFailedServer = false
			}
		}
		o.updateHealthyServerCount()
	}
}

// hasRecentFault reports whether a server or node has a fault, or had one a moment ago.
func (o *runChecker) hasRecentFault(kind faultTargetKind, subject int) bool {
	return slices.ContainsFunc(o.faults, func(f *injectedFault) bool { return f.explainsFailureReport(o.cluster.now, kind, subject) })
}

func (o *runChecker) updateHealthyServerCount() {
	if o.healthyServers == 0 {
		o.lastTotalOutageAt = o.cluster.now
	}
	o.healthyServers = 0
	for i := range o.cluster.servers {
		if !o.isServerOutOfService[i] && !slices.ContainsFunc(o.faults,
			func(f *injectedFault) bool { return f.targetKind == kindServer && f.targetIndex == i && f.endedAt < 0 }) {
			o.healthyServers++
		}
	}
}

// hadTotalOutageWithin reports whether, at any time during the last d, no healthy server was in service.
func (o *runChecker) hadTotalOutageWithin(d time.Duration) bool {
	return o.healthyServers == 0 || o.cluster.now-o.lastTotalOutageAt < d
}

// trackPeakLoad updates the highest ratio of a server's clients to the mean. It is called when a server has
// accepted a client.
func (o *runChecker) trackPeakLoad(s *simServer) {
	if o.healthyServers == 0 || len(o.cluster.clients) == 0 || o.lastFaultChangeAt < 0 {
		return
	}
	mean := float64(o.cluster.cfg.Clients) / float64(o.healthyServers)
	n := len(s.sessions) - 2*len(o.cluster.agents)/len(o.cluster.servers)
	if mean >= 50 { // with fewer clients per server, random differences would dominate the ratio
		o.peakLoadRatio = max(o.peakLoadRatio, float64(n)/mean)
	}
}

// noteClientMoved is called when a client has connected to another server than before.
func (o *runChecker) noteClientMoved(c *simClient, to *simServer) {
	now := o.cluster.now
	o.clientMoves++
	c.moveCount++
	if c.moveCount == 2 {
		o.clientsMovedTwice++
	}
	if c.moveCount > 1 && c.disconnectReason == disconnectRedirected && now-c.movedAt < 30*time.Second &&
		o.lastFaultChangeAt < c.movedAt-maxDetectionLag && !o.hasRecentFault(kindServer, int(c.serverIndex)) {
		o.noteViolation(InvariantNoClientMovedTwice, fmt.Sprintf("a client had to leave %s within 30s, for %s", serverName(int(c.serverIndex)), to.name))
	}
	c.movedAt = now
	if !c.wasOnFailedServer {
		return
	}
	c.wasOnFailedServer = false
	for _, f := range slices.Backward(o.faults) {
		if f.targetKind == kindServer && f.targetIndex == int(c.serverIndex) && f.movedClients < f.affectedClients {
			if f.movedClients == 0 {
				f.firstClientMovedAt = now
			}
			f.movedClients++
			if f.movedClients == f.affectedClients {
				f.lastClientMovedAt = now
			}
			return
		}
	}
}

// noteVerdict notes what Rollcall reports about a server or node.
func (o *runChecker) noteVerdict(kind faultTargetKind, subject int, failed bool) {
	now, t, k := o.cluster.now, &o.verdicts, faultTarget{kind, subject}
	if failed == t.reportedFailed[k] {
		return
	}
	if !failed {
		delete(t.reportedFailed, k)
		if since, wrong := t.falsePositiveSince[k]; wrong {
			t.falsePositiveTime += now - since
			delete(t.falsePositiveSince, k)
		}
		return
	}
	t.reportedFailed[k] = true
	if !o.hasRecentFault(kind, subject) {
		t.falsePositives++
		t.falsePositiveSince[k] = now
		if kind == kindNode {
			o.falseNodeFailures++
		}
		return
	}
	for _, f := range o.faults {
		if f.detectedAt < 0 && f.explainsFailureReport(now, kind, subject) {
			f.detectedAt = now
		}
	}
}

// noteDecision records which servers and nodes the leading controller considers failed, and checks that it
// moves no clients while failover is stopped.
func (o *runChecker) noteDecision(r *assess.Result) {
	pop := r.Group(installation.Namespace, serversPresenceName)
	take := func(k faultTarget, v verdict.Verdict, failed bool) {
		if v.State == "" {
			return
		}
		if failed && !o.verdicts.reportedFailed[k] {
			o.plot.addNote("detected", "%s is %s: %s", k, v.State, v.Message)
		}
		o.noteVerdict(k.kind, k.index, failed)
	}
	for i, s := range o.cluster.servers {
		v := pop.Judgement.Verdicts[s.name]
		take(faultTarget{kindServer, i}, v, v.State.IsFailed())
	}
	for i, a := range o.cluster.agents {
		v := r.NodeJudgement.Verdicts[a.name]
		take(faultTarget{kindNode, i}, v, v.State == verdict.Dead)
	}
	o.plot.updateFailureSpans(len(o.verdicts.reportedFailed) > 0)
	d, stopped := &pop.PlanDecision, pop.FailoverBrake(r).FailoverStopped
	o.plot.noteFailoverBlocked(stopped, d.BlockedMessage)
	if stopped {
		o.decisionsWhileFrozen++
		if len(d.Moves)+len(d.PodsToReadmit) > 0 {
			o.noteViolation(InvariantNoActionWhileFrozen, "the controller moves clients")
		}
	}
}

func (o *runChecker) noteOutOfService(server int) {
	o.isServerOutOfService[server] = true
	o.updateHealthyServerCount()
}

func (o *runChecker) noteBackInService(server int) {
	o.isServerOutOfService[server] = false
	o.lastFaultChangeAt = o.cluster.now
	o.updateHealthyServerCount()
}

// noteFailoverEnded is called when a Failover has ended.
func (o *runChecker) noteFailoverEnded(f *trackedFailover) {
	outcome, label := failover.ProcessingReason(f.object), ""
	if outcome == v1alpha1.ReasonMoved {
		label = "all moved"
	}
	o.plot.addNote(label, "Failover of %s ended: %s, %d clients moved", serverName(f.server), outcome, f.object.Status.Moved)
}

// noteFaultStep notes that a step of the scenario begins.
func (o *runChecker) noteFaultStep(s *FaultStep) {
	o.lastFaultChangeAt = o.cluster.now
	label := s.FaultName + " " + s.TargetName
	o.plot.addNote(label, "%s", label)
}

// noteViolation records the first violation of an Invariant.
func (o *runChecker) noteViolation(p Invariant, how string) {
	if !o.violatedInvariants[p] {
		o.violatedInvariants[p] = true
		o.violations = append(o.violations, fmt.Sprintf("%.3fs: %s: %s", o.cluster.now.Seconds(), p, how))
	}
}
