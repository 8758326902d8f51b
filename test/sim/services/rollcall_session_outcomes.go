package services

import (
	"net/netip"
	"time"

	"github.com/rollcall-dev/rollcall/decision/policy"
)

// This file models bpf/sessions.h of package outcomes, function by function. A test compares these constants.
const (
	// An answer within promptTime belongs to the message before it.
	promptTime = 100 * time.Millisecond
	// After minPromptAnswers, messages that differ by up to sizeTolerance bytes are requests too.
	minPromptAnswers, sizeTolerance = 4, 2
)

// openMessage says what a tap takes the oldest unanswered message of a session for.
type openMessage uint8

const (
	noMessage openMessage = iota
	// plainMessage may expect no answer.
	plainMessage
	// likelyRequest resembles messages that have got their answers at once.
	likelyRequest
	// certainRequest must be answered, by its protocol.
	certainRequest
)

// tappedSession is what a tap knows about a connection after the status 101.
type tappedSession struct {
	isSession bool
	message   openMessage
	// hasNoHeartbeat is true once a message that resembles the answered ones has got no answer.
	hasNoHeartbeat                            bool
	promptAnswers, heartbeatSize, messageSize int
}

// setMessage also sets the fields from which the tap counts open and dropped requests.
func (c *tappedConn) setMessage(m openMessage) {
	c.message, c.waits, c.isShort, c.isReply = m, m == likelyRequest || m == certainRequest, m == likelyRequest, false
}

func (c *tappedConn) resemblesAnswered() bool {
	return c.promptAnswers > 0 && max(c.messageSize-c.heartbeatSize, c.heartbeatSize-c.messageSize) <= sizeTolerance
}

func (c *tappedConn) notePromptAnswer() {
	switch {
	case c.resemblesAnswered():
		c.heartbeatSize, c.promptAnswers = c.messageSize, min(c.promptAnswers+1, minPromptAnswers)
	case c.promptAnswers < minPromptAnswers:
		c.heartbeatSize, c.promptAnswers = c.messageSize, 1
	}
}

// isOvertaken reports whether another session has got an answer at once, while a likely request waited.
func (t *tap) isOvertaken(c *tappedConn) bool {
	return c.message == likelyRequest && t.promptAt > c.askedAt+policy.LateSessionWait
}

// dropUnanswered forgets a message that turns out to expect no answer.
func (t *tap) dropUnanswered(now time.Duration, c *tappedConn) {
	isIgnored := c.message == plainMessage && now-c.askedAt >= promptTime
	if isIgnored || t.isOvertaken(c) {
		c.hasNoHeartbeat = c.hasNoHeartbeat || c.resemblesAnswered()
		c.setMessage(noMessage)
	}
}

// onSessionMessage notes a client's message. demandsAnswer is true if its first bytes are in the table of package session.
func (t *tap) onSessionMessage(now time.Duration, client netip.AddrPort, size int, demandsAnswer bool) {
	if !t.ignores(client) && t.conns[client] == nil { // the frame shows a WebSocket that is older than the tap
		t.conns[client] = &tappedConn{isSession: true}
	}
	c := t.connOf(client)
	if c == nil {
		return
	}
	mayContinue, mayBeReply := c.receivedAt > c.sentAt && now-c.receivedAt < burstTime, now-c.sentAt < burstTime
	c.receivedAt = now
	t.dropUnanswered(now, c)
	if mayContinue || c.message != noMessage {
		return
	}
	c.askedAt = now
	switch {
	case demandsAnswer:
		c.setMessage(certainRequest)
	case !mayBeReply && !c.hasNoHeartbeat:
		c.messageSize = size
		c.setMessage(plainMessage)
		if c.promptAnswers == minPromptAnswers && c.resemblesAnswered() {
			c.setMessage(likelyRequest)
		}
	}
}

// onSessionData notes that the application has sent something on a session. The tap can't tell an answer from an event,
// or from an error.
func (t *tap) onSessionData(now time.Duration, client netip.AddrPort, c *tappedConn) {
	wait := now - c.askedAt
	if c.receivedAt > c.sentAt {
		t.answeredAt = now
	}
	t.dropUnanswered(now, c)
	if c.waits {
		t.countAnswer(client, wait, 0)
		t.sessionAnswers.All++
		if wait >= policy.LateSessionWait {
			t.sessionAnswers.Late++
		} else if wait < promptTime {
			t.promptAt = now
		}
	}
	if (c.message == plainMessage || c.message == likelyRequest) && wait < promptTime {
		c.notePromptAnswer()
	}
	c.setMessage(noMessage)
	c.sentAt = now
}
