package server

import (
	"log/slog"
	"testing"
	"time"
	"unsafe"

	"github.com/rollcall-dev/rollcall/internal/mqtt"
	"github.com/rollcall-dev/rollcall/server/recorder"
	"github.com/rollcall-dev/rollcall/server/session"
	"github.com/rollcall-dev/rollcall/server/transport"
)

// countingLink is a Link that counts the written bytes.
type countingLink struct {
	transport.Link
	writtenBytes int
}

func (c *countingLink) Write(b []byte) error { c.writtenBytes += len(b); return nil }

// newConnectedPeer returns a client with a session.
func newConnectedPeer(t testing.TB) (*clientPeer, *countingLink) {
	t.Helper()
	s := &Server{clock: session.NewClock(nil), sessions: session.NewTable[clientPeer]()}
	s.metrics = newMetrics(s, nil)
	l := &countingLink{}
	p := &clientPeer{server: s, link: l, mqttVersion: mqtt.V5}
	got, err := s.sessions.Attach(session.Arrival[clientPeer]{
		Class: s.sessions.Class("im", "phone", false), Client: "c", Link: p, Now: s.clock.Stamp().Tick, Lease: session.Lease{Offline: time.Minute},
	})
	if err != nil {
		t.Fatal(err)
	}
	p.session = got.Session
	return p, l
}

func TestPingNeedsNoAllocation(t *testing.T) { // AllocsPerRun doesn't allow t.Parallel
	p, l := newConnectedPeer(t)
	m := transport.ReadInfo{Stamp: p.server.clock.Stamp(), Trusted: true}
	if n := testing.AllocsPerRun(1000, func() { p.Feed(mqtt.PingReq, m) }); n != 0 {
		t.Errorf("a ping needs %v allocations, want none", n)
	}
	if want := 1001 * len(mqtt.PingResp); l.writtenBytes != want || p.outBuffer != nil || p.optionalState != nil {
		t.Errorf("%d bytes were written, want %d; the idle peer is %+v", l.writtenBytes, want, p)
	}
}

func TestPeerUsesLittleMemory(t *testing.T) {
	t.Parallel()
	if n := unsafe.Sizeof(clientPeer{}); n > 96 {
		t.Errorf("a peer has %d bytes, want at most 96, because every client has one", n)
	}
}

// A client of a busy server gives up and connects to another one. It must keep its session there.
func TestConnectOfClientThatHungUpIsIgnored(t *testing.T) {
	t.Parallel()
	l := &abortRecordingLink{}
	p := &clientPeer{server: &Server{log: slog.New(slog.DiscardHandler)}, link: l}
	connect := []byte{0x10, 13, 0, 4, 'M', 'Q', 'T', 'T', 4, 2, 0, 60, 0, 1, 'c'}
	if _, ok := p.Feed(connect, transport.ReadInfo{Last: true}); ok || !l.aborted || p.Connected() {
		t.Errorf("the connection goes on: %t, was aborted: %t, has a session: %t; want only that it was aborted", ok, l.aborted, p.Connected())
	}
}

// abortRecordingLink is a Link that only records whether Abort was called.
type abortRecordingLink struct {
	transport.Link
	aborted bool
}

func (a *abortRecordingLink) Abort() { a.aborted = true }

// BenchmarkFeed measures what a server does for a PINGREQ, without the transport.
func BenchmarkFeed(b *testing.B) {
	p, _ := newConnectedPeer(b)
	m := transport.ReadInfo{Stamp: p.server.clock.Stamp(), Trusted: true}
	b.ReportAllocs()
	for b.Loop() {
		p.Feed(mqtt.PingReq, m)
	}
}

// A late server may read a heartbeat after the client has hung up and another server has recorded it. If that
// counted as proof, this server would take the client back, and later mark it offline.
func TestHeartbeatOfClientThatHungUpProvesNothing(t *testing.T) {
	t.Parallel()
	for _, hungUp := range []bool{false, true} {
		p, _ := newConnectedPeer(t)
		var err error
		if p.server.sessionRecorder, err = recorder.New(recorder.Config{
			Server: "im/self", Incarnation: "self.1", Store: idleStore{}, GapCount: func() uint32 { return 0 }, Logger: slog.New(slog.DiscardHandler),
			SetPacketForwarding: p.server.forwardPacketsToRecorder, OnSessionLost: p.server.dropLostSession,
		}); err != nil {
			t.Fatal(err)
		}
		p.server.sessionRecorder.RecordOnline(recorder.ConnectEvent{Key: p.sessionKey(), ArrivalNumber: 1})
		p.Feed(mqtt.PingReq, transport.ReadInfo{Stamp: session.Stamp{Tick: 1}, Revision: 10, Trusted: true, Last: hungUp})
		if isRecorded := p.server.sessionRecorder.PendingWrites() > 0; isRecorded == hungUp {
			t.Errorf("the client has hung up: %t, is recorded: %t", hungUp, isRecorded)
		}
	}
}

// idleStore is enough for a Recorder that doesn't run.
type idleStore struct{ recorder.Store }

func (idleStore) DataLossCount() uint32 { return 0 }
