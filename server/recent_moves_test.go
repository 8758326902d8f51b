package server

import (
	"slices"
	"testing"

	"github.com/rollcall-dev/rollcall/internal/mqtt"
	"github.com/rollcall-dev/rollcall/internal/wire"
	"github.com/rollcall-dev/rollcall/server/load"
	"github.com/rollcall-dev/rollcall/server/session"
)

func TestClientsThatMovedLeastMoveFirst(t *testing.T) {
	const arrivedAt session.Tick = 10_000
	clients := []load.DrainedClient{{ID: "twice", Arrival: 2}, {ID: "once", Arrival: 1}, {ID: "never", Arrival: 0}}
	for _, c := range []struct {
		name        string
		lateAt, now session.Tick
		want        []string
	}{
		{"a healthy server can move all clients", 0, arrivedAt, []string{"never", "once", "twice"}},
		{"a server that was late spares clients that moved twice", arrivedAt, arrivedAt + session.Ticks(recentMoveWindow) - 1, []string{"never", "once"}},
		{"old lateness doesn't count", arrivedAt - session.Ticks(recentMoveWindow), arrivedAt, []string{"never", "once", "twice"}},
		{"old moves don't count", arrivedAt + 1, arrivedAt + session.Ticks(recentMoveWindow), []string{"twice", "once", "never"}},
		{"a move counts if it is newer than the caller's clock", 0, arrivedAt - 1, []string{"never", "once", "twice"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			var r recentMoves
			for _, client := range clients {
				r.recordArrival(arrivedAt, client.Arrival, uint8(client.Arrival))
			}
			r.recordLateness(c.lateAt)
			r.forgetOld(c.now)
			var got []string
			for _, client := range r.leastMovedFirst(clients) {
				got = append(got, client.ID)
			}
			if !slices.Equal(got, c.want) {
				t.Errorf("got %v, want %v", got, c.want)
			}
		})
	}
}

func TestRecentMovesKeepsOnlyNewestArrivals(t *testing.T) {
	var r recentMoves
	for arrival := range uint64(maxRecentArrivals + 1) {
		r.recordArrival(1, arrival, 1)
	}
	if len(r.arrivals) != maxRecentArrivals || r.arrivals[0].arrival != 1 {
		t.Errorf("%d arrivals from number %d on, want %d from 1 on", len(r.arrivals), r.arrivals[0].arrival, maxRecentArrivals)
	}
}

func TestMoveCountFromProperties(t *testing.T) {
	for _, c := range []struct {
		name, left, moves string
		want              uint8
	}{
		{"a new client hasn't moved", "", "", 0},
		{"leaving a server is a move", "a:8883 late", "", 1},
		{"earlier moves add to it", "a:8883 directed", "1", 2},
		{"earlier moves count without it", "", "1", 1},
		{"a huge number is limited", "a:8883 late", "99999999999999999999", maxCountedMoves},
		{"a negative number is ignored", "a:8883 late", "-1", 1},
	} {
		users := []mqtt.UserProperty{{Name: wire.PropPreviousServer, Value: c.left}, {Name: wire.PropRecentMoves, Value: c.moves}}
		if got := moveCountFromProperties(users); got != c.want {
			t.Errorf("%s: got %d, want %d", c.name, got, c.want)
		}
	}
}
