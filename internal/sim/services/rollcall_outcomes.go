package services

import (
	"net/netip"
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/internal/policy"
	"github.com/rollcall-dev/rollcall/internal/severer/outcomes"
)

// These are the constants of the kernel's program, which this file models for protocols that take turns, without
// TLS. Both pass the traces of package outcomestest.
const (
	minTimeout, burstTime = 500 * time.Millisecond, 250 * time.Millisecond
	shortSize             = 48
)

// tap counts the requests of a pod's clients. A nil tap counts nothing.
type tap struct {
	outcomes.Target
	counts outcomes.Counts
	turns  map[netip.AddrPort]*turn
	// clock is the time of the simulation. answeredAt is zero before the first answer.
	clock      *time.Duration
	answeredAt time.Duration
}

// turn is the state of one connection.
type turn struct {
	askedAt, sentAt                   time.Duration
	waits, isShort, isReply           bool
	isNew, isOneWay, isClosedByServer bool
	// isAbandoned is true if the client has left at askedAt, without its answer.
	isAbandoned bool
}

func (c *turn) waitsAt(now time.Duration) bool {
	return c.waits && !c.isOneWay && now-c.askedAt <= policy.MaxWait
}

func newTap(t outcomes.Target, clock *time.Duration) *tap {
	return &tap{Target: t, turns: map[netip.AddrPort]*turn{}, clock: clock}
}

func (t *tap) Read(_ uint16, counts *outcomes.Counts) error {
	*counts = t.counts
	return nil
}

func (t *tap) Waits(uint16) (outcomes.Waits, error) {
	now := *t.clock
	w := outcomes.Waits{SinceAnswer: now - t.answeredAt, HasAnswered: t.answeredAt > 0}
	for _, c := range t.turns {
		if c.waitsAt(now) && !c.isReply && !c.isClosedByServer {
			w.Open = append(w.Open, now-c.askedAt)
		} else if c.isAbandoned && now-c.askedAt <= policy.MaxWait {
			w.Unfinished++
		}
	}
	slices.Sort(w.Open)
	return w, nil
}

func (t *tap) Close() error { return nil }

func (t *tap) ignores(client netip.AddrPort) bool {
	isKubelet := func(p netip.Prefix) bool { return p.Contains(client.Addr()) }
	return t == nil || client.Addr().As4()[1] == agentNetwork || slices.ContainsFunc(t.KubeletAddresses, isKubelet)
}

// turnOf returns nil unless the tap follows a connection.
func (t *tap) turnOf(client netip.AddrPort) *turn {
	if t == nil || t.turns[client] == nil || t.turns[client].isClosedByServer {
		return nil
	}
	return t.turns[client]
}

func (t *tap) onAccept(now time.Duration, client netip.AddrPort) {
	if !t.ignores(client) {
		t.turns[client] = &turn{sentAt: now, isNew: true}
	}
}

func (t *tap) onClientData(now time.Duration, client netip.AddrPort, size int) {
	if !t.ignores(client) && t.turns[client] == nil {
		t.turns[client] = &turn{sentAt: now}
	}
	c := t.turnOf(client)
	switch {
	case c == nil:
	case c.waits && now-c.askedAt <= burstTime:
		c.isShort, c.isReply = c.isShort && size <= shortSize, c.isReply && size <= shortSize
	default:
		c.isOneWay = c.isOneWay || c.waits && !c.isReply
		c.waits, c.askedAt, c.isShort = true, now, size <= shortSize && !c.isNew
		c.isReply = c.isShort && now-c.sentAt < burstTime
	}
}

// onServerData takes the status of an HTTP answer, or 0.
func (t *tap) onServerData(now time.Duration, client netip.AddrPort, status int) {
	c := t.turnOf(client)
	if c == nil {
		return
	}
	switch wait := now - c.askedAt; {
	case c.isAbandoned:
		delete(t.turns, client)
		if wait > burstTime {
			t.answeredAt = now
		}
	case c.waits && (!c.isReply || wait < time.Second):
		t.countAnswer(client, wait, status)
		t.answeredAt = now
	}
	c.waits, c.isNew, c.sentAt = false, false, now
}

func (t *tap) onClientEnd(now time.Duration, client netip.AddrPort) {
	c := t.turnOf(client)
	if c == nil || !c.waits || c.isOneWay || c.isReply {
		if t != nil {
			delete(t.turns, client)
		}
		return
	}
	if c.waitsAt(now) && now-c.askedAt >= minTimeout {
		t.counts.Abandoned++
		t.counts.AbandonWaitMicros += uint64((now - c.askedAt).Microseconds())
		t.tally(client, true)
	}
	c.waits, c.isAbandoned, c.askedAt = false, true, now
}

func (t *tap) onServerEnd(now time.Duration, client netip.AddrPort) {
	c := t.turnOf(client)
	if c == nil {
		return
	}
	if c.isAbandoned {
		delete(t.turns, client)
		return
	}
	if isRefusal := c.isNew && now-c.sentAt < time.Second; isRefusal && !c.isOneWay || c.waitsAt(now) && !c.isShort {
		t.counts.Dropped++
		t.tally(client, true)
	}
	c.isClosedByServer = true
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
	t.tally(client, status >= 500 && t.DoErrorsFail)
}

func (t *tap) tally(client netip.AddrPort, hasFailed bool) {
	address := int(client.Addr().As4()[3])
	for _, group := range []*outcomes.Tally{&t.counts.ByAddress[address%outcomes.Groups], &t.counts.ByConn[int(client.Port())%outcomes.Groups]} {
		group.Ended++
		if hasFailed {
			group.Failed++
		}
	}
}
