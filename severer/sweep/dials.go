package sweep

import (
	"cmp"
	"maps"
	"math"
	"net/netip"
	"os"
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/severer/sockets"
)

// podDialTimeout is how long the sweeper waits when it dials a pod to check whether the pod is alive. It is
// short, because no connection is closed until the dials finish.
const podDialTimeout = 100 * time.Millisecond

// A dial to a dead pod can keep an entry of the node's neighbour table for 3 s, and that table has 1,024 by default. A
// full table drops the node's packets, and makes a pod that lives look dead. So the sweeper dials at most
// maxUnansweredPods in vain within unansweredTime, unless one order has more.
const maxUnansweredPods, unansweredTime = 512, 4 * time.Second

// dialer checks which pods answer. An idle connection shows no traffic even if its pod is reachable: the node may be back
// or only partly cut off, or a new pod may have the address.
type dialer struct {
	// unansweredAt says when each pod was last dialed in vain.
	unansweredAt map[netip.Addr]time.Time
	// turns has the orders that wait for their dials, by Failover. lastTurn is the highest number so far.
	turns    map[string]turn
	lastTurn uint64
}

// turn is an order's place in the line. The order loses it if no pass has had it for unansweredTime.
type turn struct {
	number  uint64
	askedAt time.Time
}

func newDialer() dialer {
	return dialer{unansweredAt: map[netip.Addr]time.Time{}, turns: map[string]turn{}}
}

// needsDials is false for a frozen node, because its kernel still answers.
func (f *sweepState) needsDials() bool { return !f.isNodeFrozen && len(f.dialAddressByPod) > 0 }

// dial marks the pods that answer as alive. It postpones the sweeps that would need too many dials, and all behind
// them in the line. Otherwise, dead pods that keep showing up would keep the room for good.
func (d *dialer) dial(now time.Time, node *os.File, sweeps []*sweepState) error {
	maps.DeleteFunc(d.unansweredAt, func(_ netip.Addr, at time.Time) bool { return now.Sub(at) >= unansweredTime })
	var addresses []netip.AddrPort
	sweepsByAddress := map[netip.AddrPort][]*sweepState{}
	line, firstAbsent := d.lineUp(now, sweeps)
	isBlocked := false
	for _, f := range line {
		isBlocked = isBlocked || d.turns[f.failoverUID].number > firstAbsent || !d.hasRoomFor(f)
		f.isPostponed = isBlocked
		if isBlocked {
			continue
		}
		delete(d.turns, f.failoverUID)
		for _, a := range f.dialAddressByPod {
			addresses, sweepsByAddress[a] = append(addresses, a), append(sweepsByAddress[a], f)
			d.unansweredAt[a.Addr()] = now
		}
	}
	answering, err := sockets.ReachableAddresses(node, addresses, podDialTimeout)
	for _, a := range answering {
		delete(d.unansweredAt, a.Addr())
		for _, f := range sweepsByAddress[a] {
			f.alivePods[a.Addr()] = true
		}
	}
	return err
}

// lineUp returns the sweeps that need dials, the longest-waiting first. firstAbsent is the first turn of an order that
// isn't in this pass.
func (d *dialer) lineUp(now time.Time, sweeps []*sweepState) (line []*sweepState, firstAbsent uint64) {
	absent := d.turns
	d.turns, firstAbsent = map[string]turn{}, math.MaxUint64
	for _, f := range sweeps {
		t, isWaiting := absent[f.failoverUID]
		delete(absent, f.failoverUID)
		if !f.needsDials() {
			continue
		}
		if !isWaiting {
			d.lastTurn++
			t.number = d.lastTurn
		}
		line, d.turns[f.failoverUID] = append(line, f), turn{number: t.number, askedAt: now}
	}
	for failover, t := range absent {
		if now.Sub(t.askedAt) < unansweredTime {
			d.turns[failover], firstAbsent = t, min(firstAbsent, t.number)
		}
	}
	slices.SortFunc(line, func(a, b *sweepState) int {
		return cmp.Compare(d.turns[a.failoverUID].number, d.turns[b.failoverUID].number)
	})
	return line, firstAbsent
}

func (d *dialer) hasRoomFor(f *sweepState) bool {
	added := 0
	for pod := range f.dialAddressByPod {
		if _, isKnown := d.unansweredAt[pod]; !isKnown {
			added++
		}
	}
	return added == 0 || len(d.unansweredAt) == 0 || len(d.unansweredAt)+added <= maxUnansweredPods
}
