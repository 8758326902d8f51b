package meter

import "time"

const (
	// tick is the longest tick of the kernel's clock that Rollcall expects (CONFIG_HZ=250).
	tick = 4 * time.Millisecond
	// reactionTime is how soon a program replies without real work, as it does to a ping.
	reactionTime = 20 * time.Millisecond
	// A client that sends oneWayRatio times as many segments as it gets doesn't wait for answers.
	oneWayRatio = 16
	// maxControlFrameSize is enough for a TLS record with an HTTP/2 window update and ping.
	maxControlFrameSize = 64
	// maxHandshakeSegments is how many segments a server sends to set up TLS and HTTP/2.
	maxHandshakeSegments = 4
	// maxKubeletWait is how long a request from the pod's own node may be a probe of the kubelet.
	maxKubeletWait = 3 * time.Second
)

// Conn is a connection to a server, as the server's kernel shows it. Its caller is the program that has dialed it: a
// client, an agent or the kubelet.
type Conn struct {
	ID uint64
	// IsProbe is true if the caller is an agent, or a program in the pod. IsFromNode is true if it may be the kubelet.
	IsProbe, IsFromNode bool
	// A sidecar splits a connection in two. The one that EndsAtProxy shows the client, and the one that IsFromProxy
	// shows the server.
	EndsAtProxy, IsFromProxy bool
	// IsQueued is true in the accept queue. HasCallerLeft is true if the caller has closed its side.
	IsQueued, HasCallerLeft, IsRetransmitting bool
	// Read and Written count the server's bytes. Unread and Unacknowledged are still in the kernel.
	Read, Written          uint64
	Unread, Unacknowledged uint32
	// SegmentsIn and SegmentsOut count the segments with data.
	SegmentsIn, SegmentsOut      uint32
	SinceReceive, SinceSend, RTT time.Duration
}

// State says which side of a connection has the next turn.
type State uint8

// The states of a connection.
const (
	// Idle means that the server has sent last.
	Idle State = iota
	// Unclear means that both sides have sent at nearly the same time. That is usually a quick answer, or the
	// reply to a ping. It can also be a request that follows an answer at once.
	Unclear
	// Unread means that the server has yet to accept the connection, or to read a request.
	Unread
	// Running means that the server has read a request, and has sent nothing since.
	Running
	// Transfer means that an upload or a download is under way.
	Transfer
)

// State returns the state of the connection.
func (c Conn) State() State {
	margin := reactionTime + 2*c.RTT
	switch {
	case c.IsQueued:
		return Unread
	case c.isUpload():
		return Transfer
	case c.Unread > 0:
		return Unread
	case c.Unacknowledged > 0 && !c.IsRetransmitting:
		return Transfer
	case c.Read == 0:
		return Idle
	case c.Written == 0, c.SinceSend > c.SinceReceive+margin:
		return Running
	case c.SinceReceive > c.SinceSend+margin:
		return Idle
	}
	return Unclear
}

// Waits reports whether the caller waits for the server.
func (s State) Waits() bool { return s == Unread || s == Running }

// isBegun reports whether the server has begun a request, and not finished it.
func (s State) isBegun() bool { return s == Running || s == Transfer }

// HasBegunRequest is like isBegun, for a connection of a process that hangs.
func (c Conn) HasBegunRequest() bool {
	return c.State().isBegun() || c.State() == Unclear && c.lacksOneAnswer()
}

// HasInput reports whether the server has something to accept or to read.
func (c Conn) HasInput() bool { return c.IsQueued || c.Unread > 0 }

func (c Conn) isOneWay() bool { return c.SegmentsIn/oneWayRatio > c.SegmentsOut }

// lacksOneAnswer reports whether the caller has sent last, and once more than the server.
func (c Conn) lacksOneAnswer() bool {
	return c.SegmentsIn == c.SegmentsOut+1 && c.SinceSend >= c.SinceReceive
}

// isUpload is also true if the server has read only a part of the first request.
func (c Conn) isUpload() bool { return c.Read > 0 && (c.isOneWay() || c.Unread > 0 && c.Written == 0) }

// isClient reports whether the caller is a real client. Clients of a NodePort can have the node's address, too.
func (c Conn) isClient() bool {
	mayBeKubelet := c.IsFromNode && c.SegmentsIn <= 1 && (c.SinceReceive < maxKubeletWait || c.HasCallerLeft)
	return !c.IsProbe && !c.IsFromProxy && !mayBeKubelet
}

// SinceAnswer returns the longest time since the server can have answered. Later data may belong to a stream.
func (c Conn) SinceAnswer() time.Duration { return max(c.SinceSend, c.SinceReceive) }

// hasSentSince reports whether the server has written more than a runtime does while all handlers hang.
// gRPC then still pings after each request, and the client acknowledges the ping.
func (c Conn) hasSentSince(before Conn) bool {
	in, out := c.SegmentsIn-before.SegmentsIn, max(1, c.SegmentsOut-before.SegmentsOut)
	isControl := c.Written-before.Written <= maxControlFrameSize*uint64(out) && in >= 2*out && c.SinceReceive <= c.SinceSend
	return c.Written > before.Written && !c.IsRetransmitting && !isControl
}

// hasSent reports whether the server has ever written more than a handshake.
func (c Conn) hasSent() bool {
	isHandshake := c.SegmentsOut <= maxHandshakeSegments && c.SegmentsIn > c.SegmentsOut+1 && c.State() != Idle
	return c.Written > 0 && !c.IsRetransmitting && !isHandshake
}
