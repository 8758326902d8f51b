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

// httpPeer is a client without MQTT, for the duration of one HTTP request. The request passes the same checks
// as a CONNECT.
type httpPeer struct {
	*clientPeer
	request  *transport.Request
	connect  mqtt.Connect
	interval time.Duration
	lease    session.Lease
	warning  string
}

// newHTTPPeer builds the httpPeer for a request, and runs the checks that need no I/O.
func (s *Server) newHTTPPeer(r *http.Request) (*httpPeer, *refusal) {
	request := transport.RequestOf(r)
	v := &httpPeer{clientPeer: &clientPeer{server: s, link: request}, request: request, connect: mqtt.Connect{
		Version: mqtt.V311, ClientID: r.PathValue("client"), UserName: r.PathValue("namespace") + "/" + r.PathValue("presence"),
		Password: []byte(requestToken(r)),
		UserProperties: []mqtt.UserProperty{
			{Name: wire.PropNetwork, Value: r.URL.Query().Get("network")}, {Name: wire.PropRegion, Value: r.URL.Query().Get("region")},
		},
	}}
	v.ensureExtras().connecting = pendingConnect{key: record.SessionKey{Client: v.connect.ClientID}}
	if refused := v.checkConnectionLimit(); refused != nil {
		return v, refused
	}
	if s.isDisconnectingAll.Load() {
		return v, &refusal{cause: refusals.Draining, reasonCode: mqtt.ServerShuttingDown, detail: "the server ends", retryAfter: time.Second}
	}
	return v, v.validateConnect(v.connect)
}

// parseHeartbeatRequest reads a request's body and query. Invalid attributes are ignored, because the
// request still is a heartbeat.
func parseHeartbeatRequest(r *http.Request) (heartbeatRequest, time.Duration, *refusal) {
	bad := func(detail string) *refusal {
		return &refusal{cause: refusals.Payload, reasonCode: mqtt.PayloadFormatInvalid, detail: detail}
	}
	var h heartbeatRequest
	body, err := io.ReadAll(r.Body)
	if err != nil {
		return h, 0, bad("the body could not be read: it has at most 4 KiB")
	}
	err = wire.DecodeHeartbeat(body, &h)
	if invalid, ok := errors.AsType[*wire.HeartbeatError](err); ok && invalid.OnlyAttributes {
		h = heartbeatRequest{warning: invalid.Error()}
		err = wire.DecodeHeartbeat(body, &struct { // the interval may come after the attributes
			Interval *wire.Milliseconds `json:"interval"`
		}{&h.Interval})
	}
	if err != nil {
		return h, 0, bad(err.Error())
	}
	requested := time.Duration(h.Interval) * time.Millisecond
	if q := r.URL.Query().Get("interval"); q != "" {
		if requested, err = time.ParseDuration(q); err != nil {
			return h, 0, bad("interval is a duration, such as 30s")
		}
	}
	if requested < 0 || requested > math.MaxInt32*time.Millisecond {
		return h, 0, bad("the interval is negative or too long")
	}
	if err := wire.CheckAttributes(h.Attributes); err != nil {
		h.Attributes, h.warning = nil, err.Error()
	}
	return h, requested, nil
}

// handleHeartbeat renews the client's session, or starts one.
func (v *httpPeer) handleHeartbeat(r *http.Request) *refusal {
	h, requested, refused := parseHeartbeatRequest(r)
	if refused != nil {
		return refused
	}
	v.warning = h.warning
	s, key, m := v.server, v.extras.connecting.key, v.request.Moment()
	class := s.sessionClassOf(key)
	v.interval = v.presence.Interval(requested, false)
	v.lease = v.presence.Lease(v.interval)
	authenticate := v.authenticate
	if !s.sessions.Has(class, key.Client) {
		if refused := v.checkConnectRate(false); refused != nil {
			return refused
		}
		authenticate = v.authenticateOrRefund
	}
	if refused := authenticate(v.connect); refused != nil {
		return refused
	}
	if refused := s.checkNotDraining(v.clientPeer, requested); refused != nil {
		return refused
	}
	principal := v.extras.connecting.principal.Name
	if recorderNeedsPacket, ok := s.sessions.BeatAlone(class, key.Client, principal, v.interval, s.clock.Stamp().Tick); ok {
		s.metrics.heartbeats.Inc()
		if recorderNeedsPacket && m.Trusted {
			s.recorder.Packet(key, m.Revision, m.Stamp.Gaps)
		}
		s.recordUpdateThrottled(key, sessionUpdate{principal: principal, attributes: h.Attributes}, m.Stamp.Tick)
		return nil
	}
	return v.startHTTPSession(class, h.Attributes)
}

// startHTTPSession starts a session. It also continues a session if the client was connected by MQTT, or asks
// for another interval.
func (v *httpPeer) startHTTPSession(class *session.Class, attributes map[string]string) *refusal {
	s, key, m, principal := v.server, v.extras.connecting.key, v.request.Moment(), v.extras.connecting.principal
	if !m.Trusted {
		return &refusal{cause: refusals.Starting, reasonCode: mqtt.ServerUnavailable, detail: "this server was suspended, and the request may be from before: send it again", retryAfter: time.Second}
	}
	if s.sessions.Has(class, key.Client) {
		if refused := v.checkConnectRate(false); refused != nil { // a change causes a write to the store, so it counts as a connect
			return refused
		}
	}
	if refused := s.checkCapacity(v.clientPeer); refused != nil {
		return refused
	}
	now := time.Now()
	attached, err := s.sessions.Attach(session.Arrival[clientPeer]{
		Class: class, Client: key.Client, Principal: principal.Name, Lease: v.lease,
		Now: s.clock.Stamp().Tick, WallClock: now.UnixMilli(), Rights: uint8(principal.Rights),
	})
	if err != nil {
		return otherPrincipalRefusal
	}
	defer s.sessions.Release(attached.Session, nil)
	s.metrics.heartbeats.Inc()
	if attached.Before != nil {
		attached.Before.sendDisconnect(mqtt.ServerDisconnect{Reason: mqtt.SessionTakenOver})
	}
	s.recorder.Online(recorder.Arrival{
		Key: key, Number: attached.Arrival, Proof: m.Proof(), Gaps: m.Stamp.Gaps,
		Session: record.Session{Principal: principal.Name, Since: attached.Began, Interval: v.interval.Milliseconds(), Attributes: attributes},
	})
	s.recordOfflineIfEnded(key, attached, now)
	v.logDebug("Client connected", "presence", class, "by", "HTTP", "resumed", !attached.New)
	return nil
}

// endSession ends the client's session, unless it has a connection.
func (v *httpPeer) endSession() *refusal {
	if refused := v.authenticate(v.connect); refused != nil {
		return refused
	}
	s, key := v.server, v.extras.connecting.key
	class := s.sessionClassOf(key)
	found, ok := s.sessions.Find(class, key.Client)
	switch {
	case !ok:
		return noSessionRefusal
	case found.Principal != v.extras.connecting.principal.Name:
		return otherPrincipalRefusal
	case found.Link != nil:
		return &refusal{cause: refusals.Connected, detail: "the client is connected by MQTT: let it DISCONNECT"}
	}
	if found, ok = s.sessions.Drop(class, key.Client, found.Arrival); !ok {
		return noSessionRefusal
	}
	s.recorder.Left(key, found.Arrival, time.Now())
	if v.presence.Kind == presences.Clients {
		s.endedSessions.Add(1)
	}
	v.logDebug("Client left", "by", "HTTP")
	return nil
}

var noSessionRefusal = &refusal{cause: refusals.Absent, detail: "the client has no session on this server"}
