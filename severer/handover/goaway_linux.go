package handover

import (
	"bytes"
	"errors"
	"math"
	"slices"
	"time"

	"golang.org/x/net/http2"

	"github.com/rollcall-dev/rollcall/severer/meter"
	"github.com/rollcall-dev/rollcall/severer/outcomes"
	"github.com/rollcall-dev/rollcall/severer/podconns"
	"github.com/rollcall-dev/rollcall/severer/sockets"
	"github.com/rollcall-dev/rollcall/severer/takeover"
)

const (
	// maxGoAwaysPerSuspension keeps a suspension to a few milliseconds.
	maxGoAwaysPerSuspension = 128
	// concealTime is how long Conceal hides a GOAWAY that the severer has written. It outlasts the deadlines after
	// which the connections of a hung pod are reset.
	concealTime = 15 * time.Minute
)

// goAwayFrame returns a GOAWAY that refuses the streams after lastStream (RFC 9113, section 6.8).
func goAwayFrame(lastStream uint32) []byte {
	var frame bytes.Buffer
	_ = http2.NewFramer(&frame, nil).WriteGoAway(lastStream, http2.ErrCodeNo, nil) // a buffer takes everything
	return frame.Bytes()
}

// goAway is a connection that should get a GOAWAY.
type goAway struct {
	sockets.Socket
	listedAt time.Time
}

// prepareGoAway reports whether a connection is worth a suspension of the application. The severer can insert a GOAWAY
// only between two of the application's frames, so the suspension must be likely to find the application at the end of
// one. An application is usually in the middle of a frame while its client doesn't keep up with a download.
//
// If a GOAWAY would end the open calls, the connection must have been silent for a while. Just after an answer, a busy
// client's next request is probably on its way.
func (p *pod) prepareGoAway(s sockets.Socket) (_ goAway, isReady bool) {
	h, _ := p.node.counter.HTTP2(s.Local, s.Remote)
	if !mayGetGoAway(h) || s.TCPInfo == nil || s.Inode == 0 {
		return goAway{}, false
	}
	if !h.DoCallsSurviveGoAway && min(s.TCPInfo.TimeSinceLastSend, s.TCPInfo.TimeSinceLastReceive) < meter.PromptTime {
		return goAway{}, false
	}
	return goAway{s, time.Now()}, h.Boundary == podconns.Counters(s).Written || s.WriteQueue == 0 && s.TCPInfo.TimeSinceLastSend < meter.PromptTime
}

func mayGetGoAway(h outcomes.HTTP2) bool {
	return h.IsProven && h.Boundary > 0 && !h.IsDraining && (h.DoCallsSurviveGoAway || h.IsIdle)
}

// sendGoAways tells clients to send their next calls elsewhere. It writes into the application's own sockets, so it
// suspends the application to keep it from writing at the same moment. It returns the cookies of the connections that
// have got the frame. The caller holds roundMu.
func (p *pod) sendGoAways(all []goAway) (sent []uint64, err error) {
	if len(all) == 0 {
		return nil, nil
	} else if err := p.suspender.recentFailure(); err != nil {
		return nil, err
	}
	for batch := range slices.Chunk(all, maxGoAwaysPerSuspension) {
		cookies, err := p.sendInOneSuspension(batch)
		sent = append(sent, cookies...)
		if err != nil && !errors.Is(err, takeover.ErrChanged) {
			return sent, err
		}
	}
	return sent, nil
}

func (p *pod) sendInOneSuspension(batch []goAway) (sent []uint64, err error) {
	var processes []int
	bySocket := map[takeover.Socket]goAway{}
	for _, g := range batch {
		sharing := p.holders.Sharing(g.Inode)
		if held, err := p.holders.Find(g.Inode); err == nil { // otherwise the application has closed the socket
			bySocket[held], processes = g, append(processes, sharing...)
		}
	}
	if len(bySocket) == 0 {
		return nil, nil
	}
	var insertErr error
	err = p.suspender.whileSuspended(processes, func() {
		for held, g := range bySocket {
			if err := p.insertGoAway(held, g); err == nil {
				sent = append(sent, g.Cookie)
			} else if !errors.Is(err, takeover.ErrChanged) {
				insertErr = err
			}
		}
	})
	return sent, errors.Join(err, insertErr)
}

// insertGoAway writes a GOAWAY that refuses nothing. The caller has suspended the application, so it can't begin
// another frame between the check of the boundary and the write.
func (p *pod) insertGoAway(held takeover.Socket, g goAway) error {
	h, _ := p.node.counter.HTTP2(g.Local, g.Remote)
	if !mayGetGoAway(h) {
		return takeover.ErrChanged
	}
	frame, own := goAwayFrame(math.MaxInt32), &p.node.ownWrites
	write := ownWrite{after: h.Boundary, size: uint32(len(frame)), lastSendAt: time.Now(), at: time.Now()}
	if h.Boundary == podconns.Counters(g.Socket).Written {
		write.lastSendAt = g.listedAt.Add(-g.TCPInfo.TimeSinceLastSend)
	}
	own.Store(g.Cookie, write)
	if err := takeover.Insert(held, h.Boundary, frame); err != nil {
		own.Delete(g.Cookie)
		return err
	}
	time.AfterFunc(concealTime, func() { own.Delete(g.Cookie) })
	return nil
}
