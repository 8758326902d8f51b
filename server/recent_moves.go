package server

import (
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/rollcall-dev/rollcall/internal/mqtt"
	"github.com/rollcall-dev/rollcall/internal/wire"
	"github.com/rollcall-dev/rollcall/server/load"
	"github.com/rollcall-dev/rollcall/server/session"
)

const (
	// recentMoveWindow is how long a client's arrival, or this server's lateness, counts as recent.
	recentMoveWindow = 2 * time.Minute
	// maxCountedMoves caps a client's count of moves. The server treats higher counts like this one.
	maxCountedMoves = 2
	// maxRecentArrivals limits the list of arrivals to 4 MiB.
	maxRecentArrivals = 1 << 18
)

// recentMoves remembers which clients have recently changed servers. When the controller rebalances the load, this
// server redirects the other clients first. recentMoves is a separate list, because a field in each session would cost
// memory for all clients, all the time. The zero value is ready, and safe for concurrent use.
type recentMoves struct {
	mu       sync.Mutex
	arrivals []movedClient // the oldest first
	lateAt   session.Tick  // when this server was last late; 0: not recently
}

// movedClient is the connection of a client that has moved.
type movedClient struct {
	arrival   uint64 // see session.View.Arrival
	arrivedAt session.Tick
	moveCount uint8
}

// moveCountFromProperties returns how often a connecting client has moved lately, including its move to this
// server. It returns at most maxCountedMoves.
func moveCountFromProperties(users []mqtt.UserProperty) uint8 {
	var count uint64
	if value := userProperty(users, wire.PropRecentMoves); value != "" {
		count, _ = strconv.ParseUint(value, 10, 8) // 0 if the value isn't a number, and 255 if it is too large
	}
	if leaveReasonFromProperties(users) != "" {
		count++
	}
	return uint8(min(count, maxCountedMoves))
}

func (r *recentMoves) recordArrival(now session.Tick, arrival uint64, moveCount uint8) {
	if moveCount == 0 {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.arrivals) == maxRecentArrivals {
		r.arrivals = r.arrivals[1:]
	}
	r.arrivals = append(r.arrivals, movedClient{arrival, now, moveCount})
}

func (r *recentMoves) recordLateness(now session.Tick) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.lateAt = now
}

// forgetOld drops everything that is older than recentMoveWindow.
func (r *recentMoves) forgetOld(now session.Tick) {
	r.mu.Lock()
	defer r.mu.Unlock()
	isOld := func(at session.Tick) bool { return time.Duration(int32(now-at))*session.TickLength >= recentMoveWindow }
	for len(r.arrivals) > 0 && isOld(r.arrivals[0].arrivedAt) {
		r.arrivals = r.arrivals[1:]
	}
	if len(r.arrivals) == 0 {
		r.arrivals = nil // frees the array
	}
	if isOld(r.lateAt) {
		r.lateAt = 0
	}
}

// leastMovedFirst orders clients by how often they have moved lately.
//
// If this server has recently been late, the result omits the clients that have reached maxCountedMoves. They probably
// moved because all servers were overloaded, and the overload may return. Otherwise they probably moved because of a
// rollout or failed servers. The result then includes them, because an even load matters more.
func (r *recentMoves) leastMovedFirst(clients []load.DrainedClient) []load.DrainedClient {
	r.mu.Lock()
	arrivals, wasLate := r.arrivals, r.lateAt != 0 // no copy is needed, because entries never change
	r.mu.Unlock()
	if len(arrivals) == 0 {
		return clients
	}
	moveCounts := make(map[uint64]uint8, len(arrivals))
	for _, a := range arrivals {
		moveCounts[a.arrival] = a.moveCount
	}
	var byCount [maxCountedMoves + 1][]load.DrainedClient
	for _, c := range clients {
		count := moveCounts[c.Arrival]
		byCount[count] = append(byCount[count], c)
	}
	if wasLate {
		byCount[maxCountedMoves] = nil
	}
	return slices.Concat(byCount[:]...)
}
