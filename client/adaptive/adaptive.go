// Package adaptive finds the longest heartbeat interval that a network allows, for clients on
// batteries. NATs forget connections that are silent for too long. In a cluster, use a fixed
// interval instead.
//
// A Strategy is a pure function of a state, an event and the time. It doesn't send heartbeats, and
// has no timer and no clock. The state is plain data, so a program can store it. To port a strategy
// to another language, use the events, decisions and states in testdata, which are JSON.
//
// There are two strategies: Mars, the smart heartbeat of Tencent's Mars, and Bisect, which finds
// the interval faster. hack/bench-adaptive compares them.
//
// The caller of a Strategy does the following. Package client does all of it.
//
//   - It sends a heartbeat right after Connected. After each answer, it sends the next one when the
//     connection has been silent for Decision.Interval. It may send it earlier, but not later.
//   - It reports how long the connection was really silent before a heartbeat. Other packets also
//     keep a NAT from forgetting the connection, and phones can wake late.
//   - It tells the server each new interval, rounded up to seconds.
//   - It sends another heartbeat at once for Decision.Probe, and connects again for Decision.Leave.
package adaptive

import "time"

// Strategy chooses the interval between two heartbeats.
type Strategy interface {
	// Name returns the name that the strategy has in State.
	Name() string
	// Next handles an event. It doesn't change s, and the same arguments always have the same
	// result. With the zero State, or with the state of another strategy, it starts from the
	// beginning.
	Next(s State, e Event, now time.Time) (State, Decision)
}

// Decision is a Strategy's response to an event. It sets the next heartbeat interval, and can ask the client
// to send an extra heartbeat (Probe) or to reconnect (Leave).
type Decision struct {
	// Interval is how long the connection may be silent before the next heartbeat. It is between
	// the strategy's Min and Max, but never longer than the server allows.
	Interval Millis `json:"intervalMs"`
	// Probe asks the client to send another heartbeat at once, on the same connection. If that one is
	// answered, only a packet was lost, and the connection still works.
	Probe bool `json:"probe,omitempty"`
	// Leave asks the client to close the connection and open a new one. Interval and Probe then have no
	// meaning.
	Leave bool `json:"leave,omitempty"`
}

// Millis is a duration in milliseconds. It is encoded in JSON as a plain number, so that programs in other
// languages can read it.
type Millis int64

// Duration returns m as a time.Duration.
func (m Millis) Duration() time.Duration { return time.Duration(m) * time.Millisecond }

func (m Millis) String() string { return m.Duration().String() }

// toMillis rounds d down to milliseconds.
func toMillis(d time.Duration) Millis { return Millis(d / time.Millisecond) }
