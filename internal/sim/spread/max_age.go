package spread

import "time"

// noopBalancer closes no connections.
type noopBalancer struct{}

func (noopBalancer) tick(*simService) {}

// maxAgeBalancer models the keepalive parameter MaxConnectionAge of a gRPC server. The server closes each
// connection when it reaches maxAge, give or take 10 %. A client that follows the protocol finishes its calls
// first.
type maxAgeBalancer struct {
	maxAge               time.Duration
	connsByCloseTime     map[time.Duration][]connRef // connections to close, by time
	connOpenedAtByClient []time.Duration             // for each client, when the connection that is scheduled for closing was opened
}

// connRef identifies one connection of a client, by the time at which it was opened. If the client has a
// newer connection at the scheduled closing time, nothing is closed.
type connRef struct {
	client   int
	openedAt time.Duration
}

func newMaxAgeBalancer(age time.Duration) func(*simService) connBalancer {
	return func(s *simService) connBalancer {
		a := &maxAgeBalancer{maxAge: age, connsByCloseTime: map[time.Duration][]connRef{}, connOpenedAtByClient: make([]time.Duration, len(s.clients))}
		for i := range s.clients { // the initial connections have random ages
			a.scheduleClose(i, 0, time.Duration(s.random.Int64N(int64(age))))
		}
		return a
	}
}

func (a *maxAgeBalancer) scheduleClose(client int, opened, at time.Duration) {
	at = at.Truncate(timeStep)
	a.connOpenedAtByClient[client] = opened
	a.connsByCloseTime[at] = append(a.connsByCloseTime[at], connRef{client, opened})
}

func (a *maxAgeBalancer) tick(s *simService) {
	for _, e := range a.connsByCloseTime[s.now] {
		if c := &s.clients[e.client]; c.pod != nil && c.openedAt == e.openedAt {
			s.closeConnection(e.client)
		}
	}
	delete(a.connsByCloseTime, s.now)
	for i := range s.clients {
		if c := &s.clients[i]; c.pod != nil && c.openedAt != a.connOpenedAtByClient[i] {
			a.scheduleClose(i, c.openedAt, c.openedAt+time.Duration((0.9+0.2*s.random.Float64())*float64(a.maxAge)))
		}
	}
}
