package meter

import (
	"time"

	"github.com/rollcall-dev/rollcall/decision/policy"
)

const (
	// kernelTick is the longest tick of the kernel's clock that Rollcall expects (CONFIG_HZ=250). The kernel's
	// timestamps can't order two events that are closer together.
	kernelTick = 4 * time.Millisecond
	// reactionTime is how soon a program replies without real work, as it does to a ping.
	reactionTime = 20 * time.Millisecond
	// sendOnlySegmentRatio identifies a caller that only sends, such as a shipper of logs. It sends more than this many
	// segments for each one that it gets, and doesn't wait for answers.
	sendOnlySegmentRatio = 16
	// One request arrives within maxRequestSpan. From maxRequestSize on, its sender may be waiting for room in the socket.
	maxRequestSpan, maxRequestSize = time.Second, 64 << 10
	// maxControlFrameSize is enough for a TLS record with an HTTP/2 window update and ping.
	maxControlFrameSize = 64
	// maxHandshakeSegments is how many segments an application sends to set up TLS and HTTP/2.
	maxHandshakeSegments = 4
	// maxKubeletWait is the age up to which a single request from the pod's own node may be a probe of the kubelet.
	maxKubeletWait = 3 * time.Second
)

// Conn is a connection to an application, as the kernel of its node shows it. Its caller is the program that has dialed
// it: a client, an agent or the kubelet.
type Conn struct {
	ID uint64
	// IsProbe is true if the caller is an agent, or a program in the pod. IsFromNode is true if the caller has an
	// address of the pod's node, so that it may be the kubelet.
	IsProbe, IsFromNode bool
	// A sidecar splits a client's connection in two. EndsAtProxy marks the half from the client to the sidecar, which
	// shows how long the client waits. IsFromProxy marks the half from the sidecar to the application, which shows whether
	// the application reads.
	EndsAtProxy, IsFromProxy bool
	// IsQueued is true while the connection is in the accept queue. HasCallerLeft is true if the caller has closed its
	// side. IsRetransmitting is true if the kernel resends the application's data after a timeout. SinceSend may then be
	// the time since a retransmission, and not since a write of the application.
	IsQueued, HasCallerLeft, IsRetransmitting bool
	// Read and Written count the bytes that the application has read and written since the connection opened.
	Read, Written uint64
	// Unread counts the bytes that wait for the application to read them. Unacknowledged counts the written bytes that the
	// caller hasn't acknowledged yet.
	Unread, Unacknowledged uint32
	// SegmentsIn and SegmentsOut count the segments with data.
	SegmentsIn, SegmentsOut uint32
	// SinceReceive and SinceSend are the times since the kernel last received and sent data.
	SinceReceive, SinceSend, RTT time.Duration
	// SinceAck is the time since the last segment of the caller, even one without data.
	SinceAck time.Duration
}

// State says which side of a connection has the next turn.
type State uint8

// The states of a connection.
const (
	// Idle means that the application has sent last.
	Idle State = iota
	// Unclear means that both sides have sent at nearly the same time. That is usually a quick answer, or the
	// reply to a ping. It can also be a request that follows an answer at once.
	Unclear
	// Unread means that the application has yet to accept the connection, or to read a request.
	Unread
	// Running means that the application has read a request, and has sent nothing since.
	Running
	// Transfer means that an upload or a download is under way.
	Transfer
)

// State returns the state of the connection.
func (c Conn) State() State {
	// Data that follows the other side's data within this margin may be an automatic reply to it.
	margin := reactionTime + 2*c.RTT
	switch {
	case c.IsQueued:
		return Unread
	case c.isUpload() && (c.Unread > 0 || c.SinceReceive <= c.SinceSend+margin): // otherwise it has got its answer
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

// Waits reports whether the caller waits for the application.
func (s State) Waits() bool { return s == Unread || s == Running }

// isBegun reports whether the application has begun a request, and not finished it.
func (s State) isBegun() bool { return s == Running || s == Transfer }

// HasBegunRequest reports whether the application has begun a request, and not finished it. It needs no Meter. An
// Unclear connection counts if its last request seems to lack an answer.
func (c Conn) HasBegunRequest() bool {
	return c.State().isBegun() || c.State() == Unclear && c.lacksOneAnswer()
}

// Describe is Meter.Describe for a connection that no Meter follows. unreadFor is how long its oldest unread byte has
// waited.
func (c Conn) Describe(unreadFor time.Duration) policy.Conn {
	return policy.Conn{IsClient: c.IsClient(), IsQueued: c.IsQueued, IsBegun: c.HasBegunRequest(), GoesOnSending: c.goesOnSending(unreadFor)}
}

// goesOnSending reports whether the unread bytes are more than one request of a caller that waits for its answer.
func (c Conn) goesOnSending(unreadFor time.Duration) bool {
	return c.Unread >= maxRequestSize || c.Unread > 0 && c.SegmentsIn > 1 && unreadFor-c.SinceReceive > maxRequestSpan
}

// IsNeverAnswered reports whether the application has read data, and has never written any, as a collector of logs
// does.
func (c Conn) IsNeverAnswered() bool { return c.Read > 0 && c.Written == 0 }

// HasQueuedMessages reports whether the connection is in the accept queue, and its caller expects no answer. The caller
// goes on sending, or has closed the connection right after its data.
func (c Conn) HasQueuedMessages() bool {
	if !c.IsQueued || c.Unread == 0 {
		return false
	}
	// A socket that has sent nothing counts SinceSend from its handshake.
	return c.goesOnSending(c.SinceSend) || c.HasCallerLeft && c.SinceReceive-c.SinceAck < PromptTime
}

// HasInput reports whether the application has something to accept or to read.
func (c Conn) HasInput() bool { return c.IsQueued || c.Unread > 0 }

func (c Conn) isCallerSendOnly() bool { return c.SegmentsIn/sendOnlySegmentRatio > c.SegmentsOut }

// lacksOneAnswer reports whether the caller has sent last, and has sent one segment more than the application. If each
// request and each answer is one segment, the last request is then unanswered.
func (c Conn) lacksOneAnswer() bool {
	return c.SegmentsIn == c.SegmentsOut+1 && c.SinceSend >= c.SinceReceive
}

// isUpload reports whether the application has begun to read an upload. Either the caller only sends, or the
// application has read a part of the first request and has written nothing yet.
func (c Conn) isUpload() bool {
	return c.Read > 0 && (c.isCallerSendOnly() || c.Unread > 0 && c.Written == 0)
}

// IsClient reports whether the caller is a real client, and not a probe, a sidecar or the kubelet. The node's address
// alone doesn't identify the kubelet, because clients of a NodePort can have it too. So a caller from the node counts
// as a client once it has sent a second segment, or is still connected maxKubeletWait after its request.
func (c Conn) IsClient() bool {
	mayBeKubelet := c.IsFromNode && c.SegmentsIn <= 1 && (c.SinceReceive < maxKubeletWait || c.HasCallerLeft)
	return !c.IsProbe && !c.IsFromProxy && !mayBeKubelet
}

// MayBeUnansweredProbe reports whether the connection can be a probe of the kubelet that a hung pod has left waiting. A
// gRPC probe sends several segments, and doesn't say who it is before it has an answer.
func (c Conn) MayBeUnansweredProbe() bool {
	return c.IsFromNode && c.Unread > 0 && c.Written == 0 && c.SinceReceive < maxKubeletWait
}

// SinceAnswer estimates the time since the application's last answer, and errs on the long side. Data that the
// application has sent long after the last request may belong to a stream. So it uses the older of the two timestamps.
func (c Conn) SinceAnswer() time.Duration { return max(c.SinceSend, c.SinceReceive) }

// hasSentPayloadSince reports whether the application has written more than control frames since an earlier scan.
//
// A gRPC application still sends a ping after each request while all its handlers hang, and the client acknowledges the
// ping. That traffic has three marks: the application's segments are small, the client sends two segments for each of
// them, and the client sends last.
func (c Conn) hasSentPayloadSince(before Conn) bool {
	in, out := c.SegmentsIn-before.SegmentsIn, max(1, c.SegmentsOut-before.SegmentsOut)
	isControl := c.Written-before.Written <= maxControlFrameSize*uint64(out) && in >= 2*out && c.SinceReceive <= c.SinceSend
	return c.Written > before.Written && !c.IsRetransmitting && !isControl
}

// mayHaveAnsweredSince reports whether a request has been open since an earlier scan. If not, all that the application
// has written since belongs to a stream or a download.
func (c Conn) mayHaveAnsweredSince(before Conn) bool {
	return c.SegmentsIn != before.SegmentsIn || before.State() != Idle && before.State() != Transfer
}

// hasSentMoreThanHandshake reports whether the application has ever written more than the handshakes of TLS and HTTP/2.
// It takes the place of hasSentPayloadSince for a connection that the previous scan didn't have.
func (c Conn) hasSentMoreThanHandshake() bool {
	isHandshake := c.SegmentsOut <= maxHandshakeSegments && c.SegmentsIn > c.SegmentsOut+1 && c.State() != Idle
	return c.Written > 0 && !c.IsRetransmitting && !isHandshake
}
