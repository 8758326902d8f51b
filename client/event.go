package client

import (
	"sync"
	"time"
)

// Kind is the kind of an Event.
type Kind string

// The kinds of an Event.
const (
	// Connected means that the client has connected for the first time, or has reconnected to the same
	// server. It also means that a late server has answered before another one accepted the client.
	Connected Kind = "Connected"
	// Late means that the answer to a heartbeat is overdue. The client searches for another server after
	// Config.Misses consecutive late answers.
	Late Kind = "Late"
	// Moved means that the client has connected to a different server than before.
	Moved Kind = "Moved"
	// Offline means that the client has been disconnected for so long that watchers may see it as offline:
	// 1.5 intervals have passed since its last heartbeat. Offline is also reported if the first attempts to
	// connect fail. The client keeps trying, and reports Connected or Moved when it succeeds. Close causes no
	// event. If a late server's machine still receives the heartbeats, Offline comes only after that server has
	// been silent for 12 s (see Config.Misses).
	Offline Kind = "Offline"
)

// ReasonNetwork is the Reason of an Event after a call of Client.NetworkChanged.
const ReasonNetwork = "network"

// ReasonNeeded is the Reason of an Event when a client that sends its heartbeats over UDP has reopened a TCP
// connection in order to publish or to watch.
const ReasonNeeded = "needed"

// ReasonRefused is the Reason of an Event when a working server ended the session, because of the
// client's credentials, its clock or its missing heartbeats.
const ReasonRefused = "refused"

// Event reports a change of the connection.
type Event struct {
	Kind Kind
	// At is the time of the change, by Config.Clock.
	At time.Time
	// Address of the server. Empty if the client isn't connected.
	Address string
	// Server is the server's name, "namespace/pod". Empty if the server didn't send it.
	Server string
	// Previous is the name of the server that the client was connected to before, or that server's address if
	// its name is unknown. It is set for Connected, Moved and Offline events, and is empty for the first
	// connection.
	Previous string
	// Reason is a keyword for why the client left the previous server: "late", "broken",
	// "directed" (the server asked it to), ReasonNetwork, ReasonNeeded or ReasonRefused. It is
	// "broken", not "late", if the server's kernel didn't acknowledge the heartbeats, because the
	// network may be at fault. For Late, it is "late". Empty for the first connection.
	Reason string
	// Err is the error behind Reason. For Offline, it is the error of the last attempt to connect.
	// It can be nil.
	Err error
}

// eventDispatcher calls handler with events, in order and one at a time. It has a goroutine only while there
// are events in the queue.
type eventDispatcher struct {
	handler func(Event)
	wg      *sync.WaitGroup

	mu           sync.Mutex
	queue        []Event
	isDelivering bool
}

func (e *eventDispatcher) emit(ev Event) {
	if e.handler == nil {
		return
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	e.queue = append(e.queue, ev)
	if !e.isDelivering {
		e.isDelivering = true
		e.wg.Go(e.deliverQueued)
	}
}

func (e *eventDispatcher) deliverQueued() {
	for {
		e.mu.Lock()
		if len(e.queue) == 0 {
			e.queue, e.isDelivering = nil, false
			e.mu.Unlock()
			return
		}
		ev := e.queue[0]
		e.queue = e.queue[1:]
		e.mu.Unlock()
		e.handler(ev)
	}
}
