package client

import (
	"sync"
	"time"
)

// Kind is the kind of an Event.
type Kind string

// The kinds of an Event.
const (
	// Connected: a server has accepted the client for the first time, or the last server has
	// accepted it again.
	Connected Kind = "Connected"
	// Late: the answer to a heartbeat is overdue. The client leaves after Config.Misses of them.
	Late Kind = "Late"
	// Moved: another server has accepted the client.
	Moved Kind = "Moved"
	// Offline: the client isn't connected, and others may now see it offline, because 1.5 intervals
	// have passed since its last heartbeat. Or the first attempts to connect have failed. The
	// client keeps trying, and reports Connected or Moved when it succeeds. Close causes no event.
	Offline Kind = "Offline"
)

// ReasonNetwork is the Reason of an Event after a call of Client.NetworkChanged.
const ReasonNetwork = "network"

// ReasonNeeded is the Reason of an Event when a client with Config.UDP connected again to publish
// or to watch.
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
	// Previous is the name of the previous server, or its address if the name is unknown. Empty for
	// the first connection. Set for Connected, Moved and Offline.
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

	mu         sync.Mutex
	queue      []Event
	isDraining bool
}

func (e *eventDispatcher) emit(ev Event) {
	if e.handler == nil {
		return
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	e.queue = append(e.queue, ev)
	if !e.isDraining {
		e.isDraining = true
		e.wg.Go(e.drain)
	}
}

func (e *eventDispatcher) drain() {
	for {
		e.mu.Lock()
		if len(e.queue) == 0 {
			e.queue, e.isDraining = nil, false
			e.mu.Unlock()
			return
		}
		ev := e.queue[0]
		e.queue = e.queue[1:]
		e.mu.Unlock()
		e.handler(ev)
	}
}
