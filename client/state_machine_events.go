package client

import (
	"time"

	"github.com/rollcall-dev/rollcall/internal/wire"
)

// Events that stateMachine.handleEvent handles.
type (
	// startEvent: the client starts to look for a server.
	startEvent struct{}
	// tickEvent signals that the timer has fired. Its fields are only used while the answer to a heartbeat
	// is overdue.
	tickEvent struct {
		ackState tcpAckState
		// hasUnreadData: something has arrived from the server that the stateMachine hasn't seen yet.
		hasUnreadData bool
	}
	// connectSendingEvent: an attempt sends its CONNECT now, unless it is already cancelled.
	connectSendingEvent struct {
		attemptID        int
		isAfterHandshake bool // the server has finished a TLS handshake
	}
	// connectAcceptedEvent: the server has accepted the client.
	connectAcceptedEvent struct {
		attemptID              int
		address, serverName    string
		serverKeepAliveSeconds uint16 // the interval that the server imposes, in seconds; 0: none
		hints                  routingHints
	}
	connectFailedEvent struct {
		attemptID    int
		address      string
		err          error
		isLocalError bool // the client is at fault, for example if it can't read its token
		// connackTimedOut: the server accepted the TCP connection, but didn't answer in time.
		connackTimedOut bool
		hints           routingHints
	}
	// packetReceivedEvent signals that a packet has arrived from the server. heartbeatSentAt is the send time
	// of the heartbeat that the packet answers. If it is zero, the packet answers the oldest pending
	// heartbeat.
	packetReceivedEvent struct {
		isPingResp      bool
		isDisconnect    bool // a disconnectEvent follows
		heartbeatSentAt time.Time
	}
	// sessionLostEvent signals that the server no longer has a session for the client.
	sessionLostEvent struct{}
	// heartbeatPublishedEvent: the client has published something that counts as a heartbeat.
	heartbeatPublishedEvent struct{}
	// heartbeatDelayedEvent: the client has only now written the heartbeat that was due at dueAt.
	heartbeatDelayedEvent struct{ dueAt time.Time }
	// intervalRefusedEvent signals that the server has refused a longer heartbeat interval, and still expects
	// serverIntervalSeconds.
	intervalRefusedEvent struct{ serverIntervalSeconds uint16 }
	connFailedEvent      struct{ err error }
	// disconnectEvent: the server has sent a DISCONNECT.
	disconnectEvent struct {
		refusal *Refusal
		hints   routingHints
	}
	// networkChangedEvent: the program has called NetworkChanged.
	networkChangedEvent struct{ network string }
	// foregroundEvent: the program has called Foreground or Background.
	foregroundEvent struct{ isForeground bool }
	// deviceWakeEvent: the program has called Wake.
	deviceWakeEvent struct{}
	// placeChangedEvent: the program has called SetPlace.
	placeChangedEvent struct{ Place }
	// serverSwitchRequestedEvent: the program has called Move.
	serverSwitchRequestedEvent struct{}
	// tcpNeededEvent signals that a caller wants to publish or watch while the client uses only UDP, so the
	// client must reconnect over TCP.
	tcpNeededEvent struct{}
)

// Actions that stateMachine.handleEvent returns. The eventLoop carries them out.
type (
	// dialAction tells the eventLoop to connect to address. The result is a connectAcceptedEvent or a
	// connectFailedEvent.
	dialAction struct {
		attemptID                int
		address                  string
		timeout                  time.Duration // limits dialing with the TLS handshake, and then the wait for CONNACK
		minTimeoutAfterHandshake time.Duration // the shortest wait for CONNACK after a TLS handshake
		previousServerAndReason  string        // sent in CONNECT as wire.PropPreviousServer, unless empty
		recentMoves              int           // sent in CONNECT as wire.PropRecentMoves, unless zero
		keepAliveSeconds         uint16        // the interval to ask for, in seconds
	}
	// activateSessionAction makes the newly accepted connection the active one. discardSessionAction closes
	// that connection instead, without sending a DISCONNECT.
	activateSessionAction struct{}
	discardSessionAction  struct{}
	// cancelDialsAction: cancel all attempts to connect.
	cancelDialsAction struct{}
	// cancelDialAction: cancel one attempt to connect.
	cancelDialAction struct{ attemptID int }
	// keepLateConnAction: the client searches for another server, and keeps the active connection meanwhile.
	// resumeLateConnAction or closeConnAction follows.
	keepLateConnAction struct{}
	// resumeLateConnAction: the search has ended, and the client stays on the late connection.
	resumeLateConnAction struct{}
	// pingAction: send a PINGREQ.
	pingAction struct{}
	// sendIdleStatsAction: report to the server which idle periods the connection survived.
	sendIdleStatsAction struct{ outcomes []wire.IdleSurvivalCounts }
	// sendIntervalAction: send a new interval to the server. The result can be an intervalRefusedEvent.
	sendIntervalAction struct{ seconds, previousSeconds uint16 }
	// setTCPTimeoutsAction adjusts the TCP keepalive and user timeout of the connection to the given
	// heartbeat interval.
	setTCPTimeoutsAction struct{ interval time.Duration }
	// closeConnAction closes the connection without sending a DISCONNECT. The client is only switching
	// servers, and a DISCONNECT would make the old server report it as offline.
	closeConnAction struct{}
	// emitEventAction: report an event to the program.
	emitEventAction struct{ event Event }
)
