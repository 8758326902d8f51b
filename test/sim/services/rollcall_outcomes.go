package services

import (
	"net/http"
	"net/netip"
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/decision/policy"
	"github.com/rollcall-dev/rollcall/severer/outcomes"
)

// This file models the eBPF program of package outcomes, but only for protocols in which client and application take
// turns, and without TLS. Tests run the model and the program on the same traces, those of package outcomestest.

// The eBPF program defines these constants in C. A test compares them.
const (
	// A client that leaves has abandoned its request only if it has waited for minTimeout. Data that a client sends
	// within burstTime belongs to one request.
	minTimeout, burstTime = 500 * time.Millisecond, 250 * time.Millisecond
	// A message of up to shortSize bytes may be only a ping.
	shortSize = 48
)

// tap counts the requests of a pod's clients. A nil tap counts nothing.
type tap struct {
	outcomes.Target
	counts outcomes.Counts
	conns  map[netip.AddrPort]*tappedConn
	// clock is the time of the simulation. answeredAt is zero before the first answer.
	clock      *time.Duration
	answeredAt time.Duration
	// promptAt is when a session last got an answer within promptTime.
	promptAt       time.Duration
	sessionAnswers policy.SessionAnswers
}

// tappedConn is what a tap knows about one connection.
type tappedConn struct {
	// askedAt is when the client's last request began. sentAt is when the application last sent data, or else when the tap
	// first saw the connection.
	askedAt, sentAt time.Duration
	// receivedAt is when the client last sent data. An answer's wait begins there.
	receivedAt time.Duration
	// waits is true while the last request has no answer. isShort is true if that request may be only a ping. isReply
	// is true if it is short, and came within burstTime after the application's data. It then probably needs no answer.
	waits, isShort, isReply bool
	// isNew is true from the handshake until the application first sends data. isOneWay is true once the client has sent a
	// request while an earlier one had no answer, as a publisher does.
	isNew, isOneWay, isClosedByApplication bool
	// isAbandoned is true if the client has left without its answer. askedAt is then the time at which it left.
	isAbandoned bool
	tappedSession
}

func (c *tappedConn) waitsAt(now time.Duration) bool {
	return c.waits && !c.isOneWay && now-c.askedAt <= policy.MaxWait
}

func newTap(t outcomes.Target, clock *time.Duration) *tap {
	return &tap{Target: t, conns: map[netip.AddrPort]*tappedConn{}, clock: clock}
}

func (t *tap) Read(_ uint16, counts *outcomes.Counts) error {
	*counts = t.counts
	return nil
}

func (t *tap) Waits(uint16) (outcomes.Waits, error) {
	now := *t.clock
	w := outcomes.Waits{SinceAnswer: now - t.answeredAt, HasAnswered: t.answeredAt > 0, SessionAnswers: t.sessionAnswers}
	for _, c := range t.conns {
		if c.waitsAt(now) && !c.isReply && !c.isClosedByApplication && !t.isOvertaken(c) {
			w.Open = append(w.Open, now-c.askedAt)
			if c.isSession && now-c.askedAt >= policy.LateSessionWait {
				w.LateSessions++
			}
		} else if c.isAbandoned && now-c.askedAt <= policy.MaxWait {
			w.Unfinished++
		}
	}
	slices.Sort(w.Open)
	return w, nil
}

func (t *tap) Update(target outcomes.Target) error {
	t.Target = target
	return nil
}

func (t *tap) Close() error { return nil }

func (t *tap) ignores(client netip.AddrPort) bool {
	isKubelet := func(p netip.Prefix) bool { return p.Contains(client.Addr()) }
	return t == nil || client.Addr().As4()[1] == agentNetwork || slices.ContainsFunc(t.KubeletAddresses, isKubelet)
}

// connOf returns nil unless the tap follows a connection.
func (t *tap) connOf(client netip.AddrPort) *tappedConn {
	if t == nil || t.conns[client] == nil || t.conns[client].isClosedByApplication {
		return nil
	}
	return t.conns[client]
}

func (t *tap) onAccept(now time.Duration, client netip.AddrPort) {
	if !t.ignores(client) {
		t.conns[client] = &tappedConn{sentAt: now, isNew: true}
	}
}

func (t *tap) onClientData(now time.Duration, client netip.AddrPort, size int) {
	if !t.ignores(client) && t.conns[client] == nil {
		t.conns[client] = &tappedConn{sentAt: now}
	}
	c := t.connOf(client)
	if c == nil {
		return
	}
	if c.isSession {
		t.onSessionMessage(now, client, size, false)
		return
	}
	c.receivedAt = now
	switch {
	case c.waits && now-c.askedAt <= burstTime:
		c.isShort, c.isReply = c.isShort && size <= shortSize, c.isReply && size <= shortSize
	default:
		c.isOneWay = c.isOneWay || c.waits && !c.isReply
		c.waits, c.askedAt, c.isShort = true, now, size <= shortSize && !c.isNew
		c.isReply = c.isShort && now-c.sentAt < burstTime
	}
}

// onApplicationData notes that the application has sent data. status is that of an HTTP answer, or 0 for other data.
func (t *tap) onApplicationData(now time.Duration, client netip.AddrPort, status int) {
	c := t.connOf(client)
	if c == nil {
		return
	}
	switch wait := now - c.askedAt; {
	case c.isAbandoned:
		delete(t.conns, client)
		// A late answer shows that the application works. An answer right after the client has left is only the error of a
		// cancelled handler.
		if wait > burstTime {
			t.answeredAt = now
		}
	case c.isSession:
		t.onSessionData(now, client, c)
		return
	case status == http.StatusContinue:
		c.askedAt, c.isNew = now, false
		return
	case status > http.StatusSwitchingProtocols && status < http.StatusOK:
		c.isNew = false
		return
	case c.waits && (!c.isReply || wait < time.Second):
		t.countAnswer(client, now-c.receivedAt, status)
		t.answeredAt = now
	}
	c.waits, c.isNew, c.sentAt = false, false, now
	if status == http.StatusSwitchingProtocols && !c.isAbandoned {
		c.isSession, c.isOneWay = true, false
	}
}

func (t *tap) onClientEnd(now time.Duration, client netip.AddrPort) {
	c := t.connOf(client)
	if c == nil || !c.waits || c.isOneWay || c.isReply || c.message == likelyRequest {
		if t != nil {
			delete(t.conns, client)
		}
		return
	}
	if c.waitsAt(now) && now-c.askedAt >= minTimeout {
		t.counts.Abandoned++
		t.counts.AbandonWaitMicros += uint64((now - c.askedAt).Microseconds())
		t.countByAddressAndConn(client, now-c.askedAt, true)
	}
	c.waits, c.isAbandoned, c.askedAt = false, true, now
}

func (t *tap) onApplicationEnd(now time.Duration, client netip.AddrPort) {
	c := t.connOf(client)
	if c == nil {
		return
	}
	if c.isAbandoned {
		delete(t.conns, client)
		return
	}
	// An application without file descriptors closes a new connection before its request arrives. That counts as dropped.
	if isRefusal := c.isNew && now-c.sentAt < time.Second; isRefusal && !c.isOneWay || c.waitsAt(now) && !c.isShort {
		t.counts.Dropped++
		t.countByAddressAndConn(client, 0, true)
	}
	c.isClosedByApplication = true
}

func (t *tap) countAnswer(client netip.AddrPort, wait time.Duration, status int) {
	switch {
	case status == 503:
		t.counts.Shed++
	case status >= 500:
		t.counts.Errors++
	default:
		t.counts.Answered++
	}
	bucket := 0
	for bucket < outcomes.WaitBuckets-1 && wait > outcomes.WaitLimit(bucket) {
		bucket++
	}
	t.counts.AnswerWaits[bucket]++
	t.counts.AnswerWaitMicros += uint64(wait.Microseconds())
	t.countByAddressAndConn(client, wait, status >= 500 && t.DoErrorsFail)
	if status/100 == 4 {
		t.countRejection(client, status)
	}
}

func (t *tap) countRejection(client netip.AddrPort, status int) {
	t.counts.Rejected++
	if status == http.StatusTooManyRequests {
		t.counts.RateLimited++
	}
	for _, group := range t.groupsOf(client) {
		group.Rejected++
	}
}

func (t *tap) groupsOf(client netip.AddrPort) [2]*outcomes.Tally {
	address := int(client.Addr().As4()[3])
	return [...]*outcomes.Tally{&t.counts.ByAddress[address%outcomes.Groups], &t.counts.ByConn[int(client.Port())%outcomes.Groups]}
}

func (t *tap) countByAddressAndConn(client netip.AddrPort, wait time.Duration, hasFailed bool) {
	for _, group := range t.groupsOf(client) {
		group.Ended++
		group.WaitMillis += uint32(wait.Milliseconds())
		if hasFailed {
			group.Failed++
		}
	}
}
