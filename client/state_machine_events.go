package client

import (
	"time"

	"github.com/rollcall-dev/rollcall/internal/wire"
)

// Events that stateMachine.step handles.
type (
	// startEvent: the client starts to look for a server.
	startEvent struct{}
	// tickEvent: time has passed. ackState matters only while an answer is overdue.
	tickEvent struct{ ackState tcpAckState }
	// acceptedEvent: the server has accepted the client.
	acceptedEvent struct {
		attemptID       int
		address, server string
		keepAlive       uint16 // the interval that the server imposes, in seconds; 0: none
		hints           routingHints
	}
	// connectFailedEvent: an attempt to connect has failed.
	connectFailedEvent struct {
		attemptID    int
		address      string
		err          error
		isLocalError bool // the client is at fault, for example if it can't read its token
		// connackTimedOut: the server accepted the TCP connection, but didn't answer in time.
		connackTimedOut bool
		hints           routingHints
	}
	// packetEvent: a packet has come from the server. heartbeatSentAt identifies the heartbeat that it
	// answers. If that is zero, the packet answers the oldest one.
	packetEvent struct {
		isPingResp      bool
		heartbeatSentAt time.Time
	}
	// sessionLostEvent: the server has no session of the client any more.
	sessionLostEvent struct{}
	// heartbeatPublishedEvent: the client has published something that counts as a heartbeat.
	heartbeatPublishedEvent struct{}
	// intervalRefusedEvent: the server has refused a longer interval, and stays at keptSeconds.
	intervalRefusedEvent struct{ keptSeconds uint16 }
	// connFailedEvent: the connection has failed.
	connFailedEvent struct{ err error }
	// disconnectEvent: the server has sent a DISCONNECT.
	disconnectEvent struct {
		refusal *Refusal
		hints   routingHints
	}
	// networkChangedEvent: the program has called NetworkChanged.
	networkChangedEvent struct{ network string }
	// foregroundEvent: the program has called Foreground or Background.
	foregroundEvent struct{ isForeground bool }
	// wakeEvent: the program has called Wake.
	wakeEvent struct{}
	// placeChangedEvent: the program has called SetPlace.
	placeChangedEvent struct{ Place }
	// moveRequestedEvent: the program has called Move.
	moveRequestedEvent struct{}
	// tcpNeededEvent: a caller needs the TCP connection of a client that uses only UDP.
	tcpNeededEvent struct{}
)

// Actions that stateMachine.step returns. The eventLoop carries them out.
type (
	// dialAction: connect to address. The result is an acceptedEvent or a connectFailedEvent.
	dialAction struct {
		attemptID  int
		address    string
		timeout    time.Duration // limits the whole attempt, until CONNACK
		leftServer string        // the value of wire.PropLeftServer, or empty
		keepAlive  uint16        // the interval to ask for, in seconds
	}
	// adoptSessionAction: keep the connection that was accepted last. discardSessionAction: close it without
	// a DISCONNECT.
	adoptSessionAction   struct{}
	discardSessionAction struct{}
	// cancelAttemptsAction: cancel all attempts to connect.
	cancelAttemptsAction struct{}
	// pingAction: send a PINGREQ.
	pingAction struct{}
	// idleReportAction: report to the server which idle periods the connection survived.
	idleReportAction struct{ outcomes []wire.IdleOutcomes }
	// declareIntervalAction: send a new interval to the server. The result can be an intervalRefusedEvent.
	declareIntervalAction struct{ seconds, previousSeconds uint16 }
	// setTCPTimeoutsAction: set the TCP keepalive for a connection that can be silent for interval.
	setTCPTimeoutsAction struct{ interval time.Duration }
	// closeConnAction: close the connection without a DISCONNECT. The old server must not report the client
	// offline, because the client is only moving.
	closeConnAction struct{}
	// notifyAction: report an event to the program.
	notifyAction struct{ event Event }
)
