package server

import (
	"errors"
	"io"
	"math"
	"net/http"
	"time"

	"github.com/rollcall-dev/rollcall/internal/mqtt"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/wire"
	"github.com/rollcall-dev/rollcall/server/presences"
	"github.com/rollcall-dev/rollcall/server/recorder"
	"github.com/rollcall-dev/rollcall/server/refusals"
	"github.com/rollcall-dev/rollcall/server/session"
	"github.com/rollcall-dev/rollcall/server/transport"
)

// visitor is a client without MQTT for the time of one HTTP request. It passes the same checks
// as a CONNECT.
type visitor struct {
	*peer
	over     *transport.Request
	connect  mqtt.Connect
	interval time.Duration
	lease    session.Lease
	warning  string
}

// visitor checks what a request says about its client, as far as no I/O is needed.
func (s *Server) visitor(r *http.Request) (*visitor, *refusal) {
	over := transport.RequestOf(r)
	v := &visitor{peer: &peer{s: s, link: over}, over: over, connect: mqtt.Connect{
		Version: mqtt.V311, ClientID: r.PathValue("client"), UserName: r.PathValue("namespace") + "/" + r.PathValue("presence"),
		Password: []byte(bearer(r)),
		User: []mqtt.User{
			{Name: wire.PropNetwork, Value: r.URL.Query().Get("network")}, {Name: wire.PropRegion, Value: r.URL.Query().Get("region")},
		},
	}}
	v.extra().entering = entering{key: record.SessionKey{Client: v.connect.ClientID}}
	if refused := v.exceeding(); refused != nil {
		return v, refused
	}
	if s.ending.Load() {
		return v, &refusal{why: refusals.Draining, reason: mqtt.ServerShuttingDown, detail: "the server ends", retryAfter: time.Second}
	}
	return v, v.acceptable(v.connect)
}

// heartbeatOf reads a request's body and query. Invalid attributes are ignored, because the
// request still is a heartbeat.
func heartbeatOf(r *http.Request) (heartbeat, time.Duration, *refusal) {
	bad := func(detail string) *refusal {
		return &refusal{why: refusals.Payload, reason: mqtt.PayloadFormatInvalid, detail: detail}
	}
	var h heartbeat
	body, err := io.ReadAll(r.Body)
	if err != nil {
		return h, 0, bad("the body could not be read: it has at most 4 KiB")
	}
	err = wire.DecodeHeartbeat(body, &h)
	if wrong, ok := errors.AsType[*wire.HeartbeatError](err); ok && wrong.OnlyAttributes {
		h = heartbeat{warning: wrong.Error()}
		err = wire.DecodeHeartbeat(body, &struct { // the interval may come after the attributes
			Interval *wire.Milliseconds `json:"interval"`
		}{&h.Interval})
	}
	if err != nil {
		return h, 0, bad(err.Error())
	}
	asked := time.Duration(h.Interval) * time.Millisecond
	if q := r.URL.Query().Get("interval"); q != "" {
		if asked, err = time.ParseDuration(q); err != nil {
			return h, 0, bad("interval is a duration, such as 30s")
		}
	}
	if asked < 0 || asked > math.MaxInt32*time.Millisecond {
		return h, 0, bad("the interval is negative or too long")
	}
	if err := wire.CheckAttributes(h.Attributes); err != nil {
		h.Attributes, h.warning = nil, err.Error()
	}
	return h, asked, nil
}

// beat handles a heartbeat of an existing session, or begins one.
func (v *visitor) beat(r *http.Request) *refusal {
	h, asked, refused := heartbeatOf(r)
	if refused != nil {
		return refused
	}
	v.warning = h.warning
	s, key, m := v.s, v.more.entering.key, v.over.Moment()
	class := s.classOf(key)
	v.interval = v.presence.Interval(asked, false)
	v.lease = v.presence.Lease(v.interval)
	identify := v.authenticate
	if !s.table.Has(class, key.Client) {
		if refused := v.paced(false); refused != nil {
			return refused
		}
		identify = v.identify
	}
	if refused := identify(v.connect); refused != nil {
		return refused
	}
	if refused := s.closing(v.peer, asked); refused != nil {
		return refused
	}
	principal := v.more.entering.principal.Name
	if attend, ok := s.table.BeatAlone(class, key.Client, principal, v.interval, s.clock.Stamp().Tick); ok {
		s.metrics.beats.Inc()
		if attend && m.Trusted {
			s.recorder.Packet(key, m.Revision, m.Stamp.Gaps)
		}
		s.describe(key, said{principal: principal, attributes: h.Attributes}, m.Stamp.Tick)
		return nil
	}
	return v.begin(class, h.Attributes)
}

// begin begins a session. It also continues a session if the client was connected by MQTT, or
// asks for another interval.
func (v *visitor) begin(class *session.Class, attributes map[string]string) *refusal {
	s, key, m, principal := v.s, v.more.entering.key, v.over.Moment(), v.more.entering.principal
	if !m.Trusted {
		return &refusal{why: refusals.Starting, reason: mqtt.ServerUnavailable, detail: "this server was suspended, and the request may be from before: send it again", retryAfter: time.Second}
	}
	if s.table.Has(class, key.Client) {
		if refused := v.paced(false); refused != nil { // the change must be written
			return refused
		}
	}
	if refused := s.full(v.peer); refused != nil {
		return refused
	}
	now := time.Now()
	attached, err := s.table.Attach(session.Arrival[peer]{
		Class: class, Client: key.Client, Principal: principal.Name, Lease: v.lease,
		Now: s.clock.Stamp().Tick, WallClock: now.UnixMilli(), Rights: uint8(principal.Rights),
	})
	if err != nil {
		return otherPrincipal
	}
	defer s.table.Release(attached.Session, nil)
	s.metrics.beats.Inc()
	if attached.Before != nil {
		attached.Before.goodbye(mqtt.Goodbye{Reason: mqtt.SessionTakenOver})
	}
	s.recorder.Online(recorder.Arrival{
		Key: key, Number: attached.Arrival, Proof: m.Proof(), Gaps: m.Stamp.Gaps,
		Session: record.Session{Principal: principal.Name, Since: attached.Began, Interval: v.interval.Milliseconds(), Attributes: attributes},
	})
	s.checkHeld(key, attached, now)
	v.log("Client connected", "presence", class, "by", "HTTP", "resumed", !attached.New)
	return nil
}

// leave ends the client's session, unless it has a connection.
func (v *visitor) leave() *refusal {
	if refused := v.authenticate(v.connect); refused != nil {
		return refused
	}
	s, key := v.s, v.more.entering.key
	class := s.classOf(key)
	found, ok := s.table.Find(class, key.Client)
	switch {
	case !ok:
		return absent
	case found.Principal != v.more.entering.principal.Name:
		return otherPrincipal
	case found.Link != nil:
		return &refusal{why: refusals.Connected, detail: "the client is connected by MQTT: let it DISCONNECT"}
	}
	if found, ok = s.table.Drop(class, key.Client, found.Arrival); !ok {
		return absent
	}
	s.recorder.Left(key, found.Arrival, time.Now())
	if v.presence.Kind == presences.Clients {
		s.left.Add(1)
	}
	v.log("Client left", "by", "HTTP")
	return nil
}

var absent = &refusal{why: refusals.Absent, detail: "the client has no session on this server"}
