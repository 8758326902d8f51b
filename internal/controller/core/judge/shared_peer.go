package judge

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/controller/plan"
	"github.com/rollcall-dev/rollcall/internal/controller/verdict"
)

const (
	// firstLookWait is the longest delay of a failover until the severer has looked at the hung pod. It starts to
	// look when the pod becomes Suspect, so its report often arrives before the verdict.
	firstLookWait = 400 * time.Millisecond
	// peerCheckWait is the longest delay if that look shows that the pod may wait for a peer. The severer has to
	// confirm it, and the severers of other pods have to list their peers.
	peerCheckWait = 2 * time.Second
	// enoughOtherPods is how many other pods show whether a peer is shared. In a large Presence, severers look
	// only at a few pods.
	enoughOtherPods = 4
	// loneWaitLimit is how long a pod may wait for a peer while all other pods answer. After that, the cause is
	// probably the pod's own connection, and only a failover or a restart helps.
	loneWaitLimit = time.Minute
)

// checkForSharedPeer sets IsPeerShared and IsUndecided of a server's hang. It returns when to check again.
func (g *MemberGroup) checkForSharedPeer(now time.Time, server string, h *Hang) (recheckAt time.Time) {
	if len(g.Pods) < 2 {
		return time.Time{}
	}
	var wait time.Duration
	switch {
	case !g.Evidence[server].Kernel.Hang.HasLooked:
		wait = firstLookWait
	case h.PeerAddress == "":
	case h.Cause == nil:
		wait = peerCheckWait
	case h.Cause.Reason == v1alpha1.CauseWaitsForPeer:
		users, looked, watched := g.countPeerUsers(server, h)
		if h.IsPeerShared = users > 0 && 2*users >= looked; !h.IsPeerShared && looked < min(watched, enoughOtherPods) {
			wait = peerCheckWait
		}
	}
	v := g.Judgement.Verdicts[server]
	if h.IsPeerShared && v.State == verdict.Overloaded && g.hangsAlone(server) {
		until := v.Since.Add(loneWaitLimit)
		if h.IsPeerShared = now.Before(until); h.IsPeerShared {
			return until
		}
	}
	if until := v.Since.Add(wait); v.State == verdict.Overloaded && now.Before(until) {
		h.IsUndecided = true
		return until
	}
	return time.Time{}
}

// hangsAlone reports whether no other server of the group is Overloaded.
func (g *MemberGroup) hangsAlone(server string) bool {
	for name, v := range g.Judgement.Verdicts {
		if name != server && v.State == verdict.Overloaded {
			return false
		}
	}
	return true
}

// countPeerUsers counts the other pods that use the peer of a hang, those that a severer has looked at, and
// those that one could look at.
func (g *MemberGroup) countPeerUsers(server string, h *Hang) (users, looked, watched int) {
	for name, e := range g.Evidence {
		if name == server || e.Starting || e.Terminating || unobservedCause(&e) != nil {
			continue
		}
		if watched++; !e.Kernel.Hang.HasLooked {
			continue
		}
		if looked++; e.Kernel.Hang.UsesPeer(h.PeerAddress) && (!h.Peer.IsPerNode || e.Node == g.Evidence[server].Node) {
			users++
		}
	}
	return users, looked, watched
}

// holdsClients reports whether the clients of a hung server must stay, and the server must not be restarted.
func (h Hang) holdsClients() bool { return h.IsPeerShared || h.IsUndecided }

// sharedPeerMessage explains why the clients of a server stay. It is empty unless its peer is shared.
func (g *MemberGroup) sharedPeerMessage(server string) string {
	h := g.Hangs[server]
	if !h.IsPeerShared {
		return ""
	}
	return fmt.Sprintf("The pod %s waits for %s, which other pods use too, so Rollcall doesn't move its clients. Check %[2]s.", server, h.Peer.Name)
}

// SharedPeerMessage returns the message for the reason SharedPeer, or "" if no server waits for a shared peer.
func (g *MemberGroup) SharedPeerMessage() string {
	for _, server := range slices.Sorted(maps.Keys(g.Hangs)) {
		if message := g.sharedPeerMessage(server); message != "" {
			return message
		}
	}
	return ""
}

// readmitServersWithSharedPeer puts the servers back in service that a finished Failover has taken out before
// their peer was known to be shared. A running Failover is cancelled instead.
func (g *MemberGroup) readmitServersWithSharedPeer() {
	if len(g.Hangs) == 0 || g.ControllerState.FailoverPaused {
		return
	}
	for _, s := range g.PlanServerStates {
		isMoving := slices.ContainsFunc(g.ActiveFailovers, func(a plan.ActiveFailover) bool { return a.Server == s.Name })
		if g.Hangs[s.Name].IsPeerShared && s.OutOfService && !s.Drained && !s.ExemptFromFailover && !isMoving && !slices.Contains(g.PlanDecision.ServersToReadmit, s.Name) {
			g.PlanDecision.ServersToReadmit = append(g.PlanDecision.ServersToReadmit, s.Name)
		}
	}
}
