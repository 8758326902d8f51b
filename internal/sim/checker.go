package sim

import (
	"fmt"
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/controller/core/failover"
	"github.com/rollcall-dev/rollcall/internal/controller/core/judge"
	"github.com/rollcall-dev/rollcall/internal/controller/verdict"
)

type subjectKind uint8

const (
	kindServer subjectKind = iota
	kindNode
)

// detectionLag is how long a fault may still be detected after it has ended, because reports take time.
const detectionLag = 3 * time.Second

// rollcallDetector is Rollcall's name among the detectors.
const rollcallDetector = "Rollcall"

// injectedFault is a real fault of a server or a node, whether or not it is detected.
type injectedFault struct {
	kind             subjectKind
	subject          int
	beganAt, endedAt time.Duration // endedAt is -1 until the fault has ended
	mustBeDetected   bool
	nodeOff          bool                     // the server's node is off
	detectedAt       map[string]time.Duration // when each detector first reported the fault, by the detector's name

	// affectedClients is how many clients the server had when the fault began, and departedClients how many
	// of them have left.
	affectedClients, departedClients  int
	firstDepartureAt, lastDepartureAt time.Duration // when the first and the last client left. -1: not yet
}

// matches reports whether this fault explains a report, made at now, that the subject has failed.
func (f *injectedFault) matches(now time.Duration, kind subjectKind, subject int) bool {
	return f.kind == kind && f.subject == subject && (f.endedAt < 0 || now <= f.endedAt+detectionLag)
}

func (f *injectedFault) String() string {
	until := "the end"
	if f.endedAt >= 0 {
		until = fmt.Sprintf("%.3fs", f.endedAt.Seconds())
	}
	return fmt.Sprintf("%s from %.3fs to %s", subjectKey{f.kind, f.subject}, f.beganAt.Seconds(), until)
}

// subjectKey names a server or a node.
type subjectKey struct {
	kind    subjectKind
	subject int
}

func (k subjectKey) String() string {
	if k.kind == kindNode {
		return nodeName(k.subject)
	}
	return serverName(k.subject)
}

// detectorStats counts the false positives of one detector.
type detectorStats struct {
	reportedFailed     map[subjectKey]bool
	falsePositiveSince map[subjectKey]time.Duration // healthy subjects in reportedFailed, and since when the detector has reported them
	falsePositives     int
	falsePositiveTime  time.Duration // total duration of the false positives that have ended
	restarts           int           // number of processes that the detector restarted
}

func newDetectorStats() *detectorStats {
	return &detectorStats{reportedFailed: map[subjectKey]bool{}, falsePositiveSince: map[subjectKey]time.Duration{}}
}

// totalFalsePositiveTime returns how long all false positives have lasted until now.
func (t *detectorStats) totalFalsePositiveTime(now time.Duration) time.Duration {
	sum := t.falsePositiveTime
	for _, since := range t.falsePositiveSince {
		sum += now - since
	}
	return sum
}

// runChecker compares what detectors report with the real faults, and checks the Properties.
type runChecker struct {
	cluster           *simCluster
	faults            []*injectedFault
	statsByDetector   map[string]*detectorStats
	lastFaultChangeAt time.Duration // when a fault last began or ended

	falseNodeVerdicts, falseFailovers   int
	offlineClients, falseOfflineClients int // clients marked offline, and those of them that could reach a server
	clientMoves, clientsMovedTwice      int
	peakLoadRatio                       float64
	frozenDecisions                     int

	outOfService   []bool        // the servers that Rollcall has taken out of service
	healthyServers int           // number of healthy servers that are in service
	lastUnservedAt time.Duration // when there last was no healthy server in service

	violations []string
	violated   map[Property]bool
	plot       *Plot // nil: nothing is drawn
}

func newRunChecker(cl *simCluster) *runChecker {
	return &runChecker{
		cluster: cl, statsByDetector: map[string]*detectorStats{rollcallDetector: newDetectorStats()}, healthyServers: cl.cfg.Servers, outOfService: make([]bool, cl.cfg.Servers), lastFaultChangeAt: -time.Hour, lastUnservedAt: -time.Hour,
		violated: map[Property]bool{},
	}
}

// beginFault notes that a fault begins.
func (o *runChecker) beginFault(kind subjectKind, subject int, required bool) *injectedFault {
	f := &injectedFault{kind: kind, subject: subject, beganAt: o.cluster.now, endedAt: -1, mustBeDetected: required, detectedAt: map[string]time.Duration{}, firstDepartureAt: -1, lastDepartureAt: -1}
	o.faults = append(o.faults, f)
	o.lastFaultChangeAt = o.cluster.now
	if kind == kindServer {
		for _, c := range o.cluster.clients {
			if !c.isAgent && c.server == int32(subject) && c.state == clientOnline {
				c.wasOnFailedServer = true
				f.affectedClients++
			}
		}
		o.countHealthyServers()
	}
	return f
}

// endFault notes that a fault has ended.
func (o *runChecker) endFault(f *injectedFault) {
	f.endedAt, o.lastFaultChangeAt = o.cluster.now, o.cluster.now
	if f.kind == kindServer {
		for _, c := range o.cluster.clients {
			if c.server == int32(f.subject) {
				c.wasOnFailedServer = false
			}
		}
		o.countHealthyServers()
	}
}

// hasRecentFault reports whether a server or node has a fault, or had one a moment ago.
func (o *runChecker) hasRecentFault(kind subjectKind, subject int) bool {
	return slices.ContainsFunc(o.faults, func(f *injectedFault) bool { return f.matches(o.cluster.now, kind, subject) })
}

func (o *runChecker) countHealthyServers() {
	if o.healthyServers == 0 {
		o.lastUnservedAt = o.cluster.now
	}
	o.healthyServers = 0
	for i := range o.cluster.servers {
		if !o.outOfService[i] && !slices.ContainsFunc(o.faults, func(f *injectedFault) bool { return f.kind == kindServer && f.subject == i && f.endedAt < 0 }) {
			o.healthyServers++
		}
	}
}

// unservedWithin reports whether there was a moment within the last d without a healthy server in service.
func (o *runChecker) unservedWithin(d time.Duration) bool {
	return o.healthyServers == 0 || o.cluster.now-o.lastUnservedAt < d
}

// trackPeakLoad updates the highest ratio of a server's clients to the mean. It is called when a server has
// accepted a client.
func (o *runChecker) trackPeakLoad(s *simServer) {
	if o.healthyServers == 0 || len(o.cluster.clients) == 0 || o.lastFaultChangeAt < 0 {
		return
	}
	mean := float64(o.cluster.cfg.Clients) / float64(o.healthyServers)
	n := len(s.sessions)
	if o.cluster.withRollcall {
		n -= 2 * len(o.cluster.agents) / len(o.cluster.servers)
	}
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
	if c.moveCount > 1 && c.leaveReason == leftDirected && now-c.movedAt < 30*time.Second && o.lastFaultChangeAt < c.movedAt-detectionLag && !o.hasRecentFault(kindServer, int(c.server)) {
		o.noteViolation(PropertyNotMovedTwice, fmt.Sprintf("a client had to leave %s within 30s, for %s", serverName(int(c.server)), to.name))
	}
	c.movedAt = now
	if !c.wasOnFailedServer {
		return
	}
	c.wasOnFailedServer = false
	for _, f := range slices.Backward(o.faults) {
		if f.kind == kindServer && f.subject == int(c.server) && f.departedClients < f.affectedClients {
			if f.departedClients == 0 {
				f.firstDepartureAt = now
			}
			if f.departedClients++; f.departedClients == f.affectedClients {
				f.lastDepartureAt = now
			}
			return
		}
	}
}

// noteVerdict notes what a detector reports about a server or node.
func (o *runChecker) noteVerdict(detector string, kind subjectKind, subject int, failed bool) {
	now, t, k := o.cluster.now, o.statsByDetector[detector], subjectKey{kind, subject}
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
		if detector == rollcallDetector && kind == kindNode {
			o.falseNodeVerdicts++
		}
		return
	}
	for _, f := range o.faults {
		if _, known := f.detectedAt[detector]; !known && f.matches(now, kind, subject) {
			f.detectedAt[detector] = now
		}
	}
}

// noteDecision records the verdicts in a decision of the controller that leads.
func (o *runChecker) noteDecision(r *judge.Result) {
	pop := r.Group(installation.Namespace, serversPresence)
	take := func(k subjectKey, v verdict.Verdict, failed bool) {
		if v.State == "" {
			return
		}
		if failed && !o.statsByDetector[rollcallDetector].reportedFailed[k] {
			o.plot.addNote("detected", "%s is %s: %s", k, v.State, v.Message)
		}
		o.noteVerdict(rollcallDetector, k.kind, k.subject, failed)
	}
	for i, s := range o.cluster.servers {
		v := pop.Judgement.Verdicts[s.name]
		take(subjectKey{kindServer, i}, v, v.State.IsFailed())
	}
	for i, a := range o.cluster.agents {
		v := r.NodeJudgement.Verdicts[a.name]
		take(subjectKey{kindNode, i}, v, v.State == verdict.Dead)
	}
	o.plot.trackDetection(len(o.statsByDetector[rollcallDetector].reportedFailed) > 0)
	d, stopped := &pop.PlanDecision, pop.FailoverBrake(r).FailoverStopped
	o.plot.noteBlocked(stopped, d.BlockedMessage)
	if stopped {
		o.frozenDecisions++
		if len(d.Moves)+len(d.ReadmitServers) > 0 {
			o.noteViolation(PropertyBrakeHolds, "the controller moves clients")
		}
	}
}

func (o *runChecker) noteOutOfService(server int) {
	o.outOfService[server] = true
	o.countHealthyServers()
}

func (o *runChecker) noteBackInService(server int) {
	o.outOfService[server] = false
	o.lastFaultChangeAt = o.cluster.now
	o.countHealthyServers()
}

// noteFailoverEnded is called when a Failover has ended.
func (o *runChecker) noteFailoverEnded(f *trackedFailover) {
	outcome, label := failover.ProcessingReason(f.object), ""
	if outcome == v1alpha1.ReasonMoved {
		label = "all moved"
	}
	o.plot.addNote(label, "Failover of %s ended: %s, %d clients moved", serverName(f.server), outcome, f.object.Status.Moved)
}

// noteStep notes that a step of the scenario begins.
func (o *runChecker) noteStep(s *FaultStep) {
	o.lastFaultChangeAt = o.cluster.now
	label := s.Verb + " " + s.Subject
	o.plot.addNote(label, "%s", label)
}

// noteViolation records the first violation of a Property.
func (o *runChecker) noteViolation(p Property, how string) {
	if !o.violated[p] {
		o.violated[p] = true
		o.violations = append(o.violations, fmt.Sprintf("%.3fs: %s: %s", o.cluster.now.Seconds(), p, how))
	}
}
