package adaptive

import "time"

// Kind is the kind of an Event.
type Kind string

// The kinds of events. Each is documented at its constructor, such as Connected.
const (
	KindConnected      Kind = "connected"
	KindAnswered       Kind = "answered"
	KindFailed         Kind = "failed"
	KindLost           Kind = "lost"
	KindForeground     Kind = "foreground"
	KindBackground     Kind = "background"
	KindNetworkChanged Kind = "networkChanged"
	KindTick           Kind = "tick"
)

// Event is something that has happened to the connection or the program. An unknown kind counts as
// a Tick.
type Event struct {
	Kind Kind `json:"kind"`
	// Network is the name of the network. Only Connected sets it.
	Network string `json:"network,omitempty"`
	// Limit is the longest interval that the server allows. Only Connected sets it. Zero: no limit.
	Limit Millis `json:"limitMs,omitempty"`
	// Silence is how long the connection was silent before the heartbeat. Only Answered, Failed and Lost set
	// it.
	Silence Millis `json:"silenceMs,omitempty"`
}

// Connected reports a new connection, on which a heartbeat is sent at once. network identifies the network,
// for example by an SSID, or by a mobile operator and its access point. Networks with different NATs need
// different names, of at most MaxNetworkName bytes. If the name is empty, the strategy learns nothing. limit
// is the longest interval that the server allows (MQTT's Server Keep Alive), or zero.
func Connected(network string, limit time.Duration) Event {
	return Event{Kind: KindConnected, Network: network, Limit: toMillis(limit)}
}

// Answered reports that a heartbeat was answered in time. silence is how long the connection was
// silent before that heartbeat.
func Answered(silence time.Duration) Event {
	return Event{Kind: KindAnswered, Silence: toMillis(silence)}
}

// Failed reports that a heartbeat wasn't answered in time, but the connection is still open.
func Failed(silence time.Duration) Event {
	return Event{Kind: KindFailed, Silence: toMillis(silence)}
}

// Lost reports that the connection has ended. If it ended after an unanswered heartbeat, silence is
// how long the connection was silent before. Otherwise silence is zero, and the strategy learns
// nothing, because servers can close a connection for other reasons.
func Lost(silence time.Duration) Event {
	return Event{Kind: KindLost, Silence: toMillis(silence)}
}

// Foreground reports that the program is in use. The strategy uses its shortest interval until the next
// Background event.
func Foreground() Event { return Event{Kind: KindForeground} }

// Background reports that the program isn't in use any more. Programs start in the background.
func Background() Event { return Event{Kind: KindBackground} }

// NetworkChanged reports that the device has left its network. The decision is always to reconnect.
func NetworkChanged() Event { return Event{Kind: KindNetworkChanged} }

// Tick reports that time has passed.
func Tick() Event { return Event{Kind: KindTick} }

// clamped returns e with its values limited to the ranges that a State can store.
func (e Event) clamped() Event {
	e.Limit = min(max(e.Limit, 0), maxMillis)
	e.Silence = min(max(e.Silence, 0), maxMillis)
	return e
}
