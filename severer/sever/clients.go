package sever

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/policy"
	"github.com/rollcall-dev/rollcall/severer/hungprocess"
	"github.com/rollcall-dev/rollcall/severer/podconns"
	"github.com/rollcall-dev/rollcall/severer/sockets"
)

// keptConns counts the client connections that stay open when the others are closed.
type keptConns struct {
	// byFate counts the connections that package policy keeps open, by the reason. It leaves out the ports of a
	// separate program that works, such as Redis Sentinel: the clients of that program don't wait, and needn't move.
	byFate [policy.MayStillWrite + 1]int
	// withObstacle counts the connections by way.obstacle. pinned counts those with way.staysForGood.
	withObstacle map[string]int
	pinned       int
	// forHandover counts the connections that stay open so that their requests can be handed over.
	forHandover int
	// awaitsAnswers is true while requests that were handed over still need the pod's network.
	awaitsAnswers bool
}

// total returns how many kept connections the status reports as remaining. The Failover waits for them before it ends.
// It is at least 1 while awaitsAnswers is true.
func (k keptConns) total() int {
	n := k.byFate[policy.Served] + k.byFate[policy.TooEarly] + k.byFate[policy.Begun] + k.byFate[policy.MayStillWrite] + k.forHandover + k.pinned
	for _, conns := range k.withObstacle {
		n += conns
	}
	if k.awaitsAnswers {
		return max(n, 1)
	}
	return n
}

// listClients lists the client connections of the pod. Unless the order asks for a check of the pod's
// progress, it reuses the previous list until that list is empty or too old.
func (j *severJob) listClients(ctx context.Context, order *v1alpha1.SeverOrder, now time.Time) error {
	checksProgress := order.After != nil
	if age := now.Sub(j.connsListedAt); !checksProgress && !j.connsListedAt.IsZero() && (age < minConnListInterval || age < maxConnListAge && len(j.sampledClientConns.items) > 0) {
		return nil
	}
	size := int(order.ClientsPerSecond) + 1
	if !j.closeRateLimiter.hasGrantedInitialBurst {
		size += int(order.FirstWave)
	}
	j.sampledClientConns, j.reconnectedConns = reservoirSample[sockets.Socket]{capacity: min(size, maxSampledConns), random: j.severer.source}, nil
	j.keptConns = keptConns{withObstacle: map[string]int{}, awaitsAnswers: j.awaitsAnswers(order, now)}
	j.resetter.beginListing(j.target.Pod)
	j.forwarded, j.sessions.open, j.sessions.leaving = map[uint16]*forwardedRequests{}, 0, 0
	// undecided are the clients whose fate depends on their origin, or on the pod's progress. Both are known only
	// after the whole scan.
	var undecided []podconns.Conn
	observerConns := 0
	visit := func(c podconns.Conn) {
		switch {
		case c.State != sockets.Established:
		case c.Caller == podconns.Observer:
			observerConns++
		case c.Caller == podconns.Sidecar && c.ReadQueue > 0:
			j.noteForwarded(c)
		case c.Caller != podconns.Client:
		case isForHeartbeatServer(order): // its clients know the other servers, however they have come
			j.classifyClient(ctx, c, way{obstacle: j.target.obstacleOf(c.Port, nil)}, order)
		case len(undecided) < maxSampledConns:
			undecided = append(undecided, c)
		default:
			j.keptConns.byFate[policy.TooEarly]++
		}
	}
	var err error
	if checksProgress {
		err = j.measureStall(ctx, order, now, visit)
	} else {
		err = j.connLister.List(ctx, j.podSockets, j.target.Pod, sockets.Query{WithTCPInfo: j.handover.works || !isForHeartbeatServer(order)}, now, visit)
	}
	if err != nil {
		return err
	}
	ways := j.waysOf(ctx, order, undecided, originPatience)
	for i, c := range undecided {
		if ways[i].staysForGood && !ways[i].isMonitor && podconns.Counters(c.Socket).IsQueued {
			j.resetter.spareQueue(c.Local.Port())
		}
	}
	var closedSessions map[uint64]bool
	if checksProgress {
		j.drainClients(ctx, order, undecided, ways, now)
		if closedSessions, err = j.moveSessions(ctx, order, undecided, ways, now); err != nil {
			return err
		}
	}
	for i, c := range undecided {
		if !closedSessions[c.Cookie] {
			j.classifyClient(ctx, c, ways[i], order)
		}
	}
	if !checksProgress && !isForHeartbeatServer(order) {
		for _, s := range slices.Concat(j.sampledClientConns.items, j.reconnectedConns) {
			j.resetter.examineOnce(ctx, s) // all connections close, but their unread requests must not run
		}
	}
	j.connsListedAt = now
	if j.sampledClientConns.offeredCount == 0 {
		j.reportNothingToClose(order, observerConns)
	}
	return nil
}

// classifyClient adds a client's connection to those that are to be closed, or to keptConns.
func (j *severJob) classifyClient(ctx context.Context, c podconns.Conn, w way, order *v1alpha1.SeverOrder) {
	fate := j.fateOf(ctx, c, w, order)
	if fate == policy.Served && c.Port != j.target.Port && j.separatePorts == nil {
		j.separatePorts = j.findSeparatePorts(ctx)
	}
	switch {
	case fate == policy.NoClient, fate == policy.Served && j.separatePorts[c.Port], w.isPinned && w.isMonitor:
	case w.isPinned && j.target.Measure(c).MayBeUnansweredProbe():
	case w.obstacle != "":
		j.keptConns.withObstacle[w.obstacle]++
	case w.staysForGood:
		j.keptConns.pinned++
	case fate != policy.Close:
		j.keptConns.byFate[fate]++
	case j.keepsOpenForHandover(c.Socket, w, order, order.After != nil && j.stall.stillReads(c.Port, limitsOf(order).Deadline)):
		j.keptConns.forHandover++
	case j.recentlyClosedAddresses.contains(c.Remote):
		j.reconnectedConns = append(j.reconnectedConns, c.Socket)
	default:
		j.sampledClientConns.offer(c.Socket)
	}
}

// findSeparatePorts returns the ports that a separate program serves, and not the program on the main port. It finds
// none if it can't read the pod's processes.
func (j *severJob) findSeparatePorts(ctx context.Context) map[uint16]bool {
	separate := map[uint16]bool{}
	if j.severer.findProcesses == nil {
		return separate
	}
	var ports []uint16
	processes, err := j.podProcesses()
	if err == nil {
		ports, err = hungprocess.PortsOfOtherProcesses(ctx, j.podSockets, processes, j.target.Pod)
	}
	if err != nil {
		j.log.Warn("Can't tell which process serves which port", "error", err)
		return separate
	}
	for _, port := range ports {
		separate[port] = true
	}
	return separate
}

// reportNothingToClose explains in the condition Severing why the severer closes no connections.
func (j *severJob) reportNothingToClose(order *v1alpha1.SeverOrder, observerConns int) {
	c := severCondition{status: metav1.ConditionFalse}
	switch obstacles := slices.Sorted(maps.Keys(j.keptConns.withObstacle)); {
	case j.sessions.leaving > 0:
		c = j.closingSessionsCondition()
	case len(obstacles) > 0:
		c.reason, c.message = v1alpha1.ReasonNotDiverted, obstacles[0]
	case j.keptConns.byFate[policy.Served] > 0:
		c.reason, c.message = v1alpha1.ReasonServerProgresses, "The server still answers clients, so their connections stay open."
	case j.keptConns.byFate[policy.TooEarly] > 0:
		c.reason, c.message = v1alpha1.ReasonWaiting, "The severer watches whether the server answers its clients."
	case j.keptConns.awaitsAnswers:
		c.reason, c.message = v1alpha1.ReasonWaiting, "Drained connections, or requests that were handed over, wait for their answers."
	case j.keptConns.byFate[policy.Begun]+j.keptConns.byFate[policy.MayStillWrite] > 0:
		c = j.requestsRunningCondition(order)
	case j.keptConns.forHandover > 0:
		c = awaitingHandoverCondition(order)
	case j.keptConns.pinned > 0:
		c.reason, c.message = v1alpha1.ReasonCallersPickedPod, describePinned(j.keptConns.pinned)
	case j.statusReporter.hasReason(v1alpha1.ReasonNoneLeft):
		return // set the message only once, because the number of connected observers changes all the time
	default:
		c.reason, c.message = v1alpha1.ReasonNoneLeft, noClientsLeftMessage(j.target.Pod, observerConns)
	}
	j.statusReporter.setCondition(c)
}

// requestsRunningCondition explains why connections with a begun request stay open.
func (j *severJob) requestsRunningCondition(order *v1alpha1.SeverOrder) severCondition {
	const setting = "servers.failover.sever.runningRequestsAfter"
	c := severCondition{status: metav1.ConditionFalse, reason: v1alpha1.ReasonRequestsRunning}
	switch limits := limitsOf(order); {
	case limits.ResetsWrites:
		c.message = fmt.Sprintf("The remaining requests could still run after a reset. They get %v (%s).", limits.Running, setting)
	case j.podSockets.CanDiscard():
		c.message = fmt.Sprintf("The server has read the remaining requests, and could still run them after a reset. "+
			"So only a GET or a HEAD gets one, after %v. To reset the others too, set %s.", limits.Running, setting)
	default:
		c.message = "The remaining requests could still run after a reset, so they stay open. To let the severer discard the unread ones, " +
			"set the Helm value agent.sever.handover=true. To reset them all anyway, set " + setting + "."
	}
	return c
}

// noClientsLeftMessage returns the message of the Severing condition for a pod without clients. The message
// mentions connections from observers' IP addresses, because a real client that shares such an address (for
// example a node's address) is never disconnected.
func noClientsLeftMessage(pod podconns.Pod, observerConns int) string {
	if observerConns == 0 {
		return fmt.Sprintf("No clients wait on %s.", describePorts(pod))
	}
	return fmt.Sprintf("No clients wait on %s. Open connections from addresses of observers: %d.", describePorts(pod), observerConns)
}

// describePorts returns a phrase such as "port 8080" or "ports 8080, 9090".
func describePorts(pod podconns.Pod) string {
	if len(pod.OtherPorts) == 0 {
		return fmt.Sprintf("port %d", pod.Port)
	}
	numbers := []string{strconv.Itoa(int(pod.Port))}
	for _, port := range pod.OtherPorts {
		numbers = append(numbers, strconv.Itoa(int(port)))
	}
	return "ports " + strings.Join(numbers, ", ")
}
