package client

import (
	"time"

	"github.com/rollcall-dev/rollcall/internal/wire"
)

// Events that core.step handles.
type (
	// started: the client starts to look for a server.
	started struct{}
	// ticked: time has passed. path matters only while an answer is overdue.
	ticked struct{ path path }
	// accepted: the server has accepted the client.
	accepted struct {
		id              int
		address, server string
		keepAlive       uint16 // in seconds, if the server imposes another one; otherwise 0
		guidance        guidance
	}
	// rejected: an attempt to connect has failed.
	rejected struct {
		id      int
		address string
		err     error
		ours    bool // the client is at fault, for example because the token can't be read
		// unanswered: the server accepted the connection, but didn't answer in time.
		unanswered bool
		guidance   guidance
	}
	// heard: a packet has come from the server. at is when the answered heartbeat was sent. If at
	// is zero, the packet answers the oldest one.
	heard struct {
		pong bool
		at   time.Time
	}
	// forgotten: the server has no session of the client any more.
	forgotten struct{}
	// spoke: the client has published something that counts as a heartbeat.
	spoke struct{}
	// declined: the server has refused a longer interval, and keeps held (in seconds).
	declined struct{ held uint16 }
	// broke: the connection has failed.
	broke struct{ err error }
	// dismissed: the server has sent a DISCONNECT.
	dismissed struct {
		refusal  *Refusal
		guidance guidance
	}
	// changed: the program has called NetworkChanged.
	changed struct{ network string }
	// seen: the program has called Foreground or Background.
	seen struct{ foreground bool }
	// woken: the program has called Wake.
	woken struct{}
	// placed: the program has called SetPlace.
	placed struct{ Place }
	// moveRequested: the program has called Move.
	moveRequested struct{}
	// connectionNeeded: something needs the TCP connection of a client that uses only UDP.
	connectionNeeded struct{}
)

// Actions that core.step returns. The loop carries them out.
type (
	// dial: connect to address. The result is accepted or rejected.
	dial struct {
		id        int
		address   string
		timeout   time.Duration // for the whole attempt, until CONNACK
		left      string        // the value of wire.PropLeftServer, or empty
		keepAlive uint16        // the interval to ask for, in seconds
	}
	// adopt: keep the connection that was accepted last. discard: close it without a DISCONNECT.
	adopt   struct{}
	discard struct{}
	// giveUp: cancel all attempts to connect.
	giveUp struct{}
	// ping: send a PINGREQ.
	ping struct{}
	// report: tell the server which silences the connection survived.
	report struct{ outcomes []wire.IdleOutcomes }
	// declare: tell the server a new interval. The result can be declined.
	declare struct{ seconds, held uint16 }
	// fit: set the TCP keepalive for a connection that can be silent for interval.
	fit struct{ interval time.Duration }
	// hangUp: close the connection without a DISCONNECT. The old server must not report the client
	// offline, because the client is only moving.
	hangUp struct{}
	// tell: report an event to the program.
	tell struct{ event Event }
)
