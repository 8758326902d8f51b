package server

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"
	"time"

	"github.com/rollcall-dev/rollcall/internal/mqtt"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/tls/certificate"
	"github.com/rollcall-dev/rollcall/internal/wire"
	"github.com/rollcall-dev/rollcall/server/auth"
	"github.com/rollcall-dev/rollcall/server/presences"
	"github.com/rollcall-dev/rollcall/server/recorder"
	"github.com/rollcall-dev/rollcall/server/refusals"
	"github.com/rollcall-dev/rollcall/server/session"
	"github.com/rollcall-dev/rollcall/server/transport"
)

const (
	// authenticateWithin limits the time for checking a credential.
	authenticateWithin = 5 * time.Second
	// receiveMaximum is how many PUBLISH packets of a client may wait for their PUBACK.
	receiveMaximum = 8
)

// connect handles CONNECT, a client's first packet:
//
//  1. admit checks what needs no I/O.
//  2. identify checks the credential, which may take a while.
//  3. enter checks whether the server has room, begins the session and answers.
func (p *peer) connect(frame []byte, m transport.Moment) {
	c, err := mqtt.ParseConnect(frame)
	p.version, p.limit, p.quiet = c.Version, c.MaximumPacket, c.NoProblemInfo
	if err != nil {
		p.unreadable(err)
		return
	}
	p.extra().entering = entering{key: record.SessionKey{Client: c.ClientID}, mayView: true}
	if r := p.admit(c); r != nil {
		p.refuse(*r)
		return
	}
	if p.s.instant {
		p.enter(c, m, p.identify(c))
		return
	}
	p.identifyAside(c, m)
}

// identifyAside checks a credential without holding up other clients.
func (p *peer) identifyAside(c mqtt.Connect, m transport.Moment) {
	c.Password = bytes.Clone(c.Password) // its memory is reused for the next read
	p.waiting = true
	var r *refusal
	p.link.Aside(func() { r = p.identify(c) }, func() {
		p.waiting = false
		if p.leaving.Load() {
			return
		}
		own := p.out == nil // otherwise Feed is still running, and sends the answers
		if own {
			p.out = outs.Get().(*[]byte)
		}
		p.enter(c, m, r)
		if own {
			p.answer()
		}
	})
}

func (p *peer) unreadable(err error) {
	var e *mqtt.Error
	if errors.As(err, &e) && e.Reason == mqtt.UnsupportedVersion {
		p.refuse(refusal{why: refusals.Version, reason: e.Reason, detail: e.Detail})
		return
	}
	p.broken(nil, err)
}

// admit runs the checks that need no I/O. Their results don't tell unknown clients whether
// another client has a session.
func (p *peer) admit(c mqtt.Connect) *refusal {
	if r := p.exceeding(); r != nil {
		return r
	}
	if r := p.acceptable(c); r != nil {
		return r
	}
	p.probe = property(c.User, wire.PropProbe) == "1"
	return p.paced(p.probe)
}

// exceeding refuses a connection that exceeds a limit.
func (p *peer) exceeding() *refusal {
	limit := p.link.Exceeded()
	if limit == "" {
		return nil
	}
	detail := "your address has too many connections: close some, or have --connections-per-address raised"
	if limit == refusals.Listener {
		detail = "this listener has too many connections: try another server"
	}
	return &refusal{why: limit, reason: mqtt.QuotaExceeded, detail: detail, retryAfter: 5 * time.Second, servers: p.s.directory.hints()}
}

// paced refuses a client if too many connect at once.
func (p *peer) paced(probe bool) *refusal {
	wait, ok := p.s.admission.admit(time.Now(), probe)
	if ok {
		return nil
	}
	return &refusal{why: refusals.Busy, reason: mqtt.ServerBusy, detail: "too many clients connect at once: wait, and try again", retryAfter: wait, servers: p.s.directory.hints()}
}

// acceptable checks the client's ID, Presence, place and will.
func (p *peer) acceptable(c mqtt.Connect) *refusal {
	if r := p.named(c); r != nil {
		return r
	}
	if c.AuthMethod != "" {
		return &refusal{why: refusals.Credentials, reason: mqtt.BadAuthMethod, detail: "the server has no extended authentication: send the token as the password"}
	}
	namespace, presence, err := wire.ParseUserName(c.UserName)
	if err != nil {
		return &refusal{why: refusals.UserName, reason: mqtt.BadUserNameOrPassword, detail: err.Error()}
	}
	p.more.entering.key.Namespace, p.more.entering.key.Presence = namespace, presence
	if !p.s.knowsPresences() {
		return &refusal{why: refusals.Starting, reason: mqtt.ServerUnavailable, detail: "the server has just started: try again in a second", retryAfter: time.Second}
	}
	found, known := p.s.cfg.Presences.Lookup(namespace, presence)
	if !known {
		return &refusal{why: refusals.Presence, reason: mqtt.BadUserNameOrPassword, detail: fmt.Sprintf(
			"there is no Presence %s/%s: create it, or correct the user name, which is NAMESPACE/NAME of a Presence", namespace, presence)}
	}
	if found.Foreign {
		return &refusal{why: refusals.Presence, reason: mqtt.BadUserNameOrPassword, detail: fmt.Sprintf(
			"Presence %s/%s belongs to %s: connect to its servers", namespace, presence, installation(found))}
	}
	network, region := property(c.User, wire.PropNetwork), property(c.User, wire.PropRegion)
	if !wire.ValidLocation(network) || !wire.ValidLocation(region) {
		return badPlace
	}
	p.presence = p.s.shared.Of(found.At(network, region))
	if c.Will != nil && c.ClientID != "" {
		return p.willing(c)
	}
	return nil
}

// willing checks a will. The server publishes it on the client's own presence topic and doesn't
// retain it. It drops a will for another topic.
func (p *peer) willing(c mqtt.Connect) *refusal {
	e := &p.more.entering
	topic := wire.PresenceTopic(e.key.Namespace, e.key.Presence, e.key.Client)
	plain := wire.TopicPresence + e.key.Namespace + "/" + e.key.Presence + "/" + e.key.Client
	switch {
	case c.Will.Topic != topic && c.Will.Topic != plain:
		e.foreignWill = true
		return nil
	case len(c.Will.Payload) > wire.MaxWillBytes:
		return &refusal{why: refusals.Will, reason: mqtt.ImplementationSpecific, detail: fmt.Sprintf("the will has %d bytes, and %d are allowed: shorten it", len(c.Will.Payload), wire.MaxWillBytes)}
	case c.Will.Described:
		return &refusal{why: refusals.Will, reason: mqtt.ImplementationSpecific, detail: "the will has properties that the server can't publish: leave out all but the delay"}
	}
	e.will = append([]byte{}, c.Will.Payload...) // not nil, and its memory isn't reused
	return nil
}

// installation describes the installation that serves a foreign Presence.
func installation(p presences.Presence) string {
	if p.Installation == "" {
		return "the cluster's default installation of Rollcall"
	}
	return "the installation of Rollcall in namespace " + p.Installation
}

// identify authenticates a client that admit has counted for the connect rate. If its
// credentials are refused, it no longer counts.
func (p *peer) identify(c mqtt.Connect) *refusal {
	r := p.authenticate(c)
	if r != nil && r.why != refusals.Starting {
		p.s.admission.forgo(p.probe)
	}
	return r
}

// authenticate checks the client's credential and its right to connect.
func (p *peer) authenticate(c mqtt.Connect) *refusal {
	ctx := p.s.ctx()
	if !p.s.instant {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, authenticateWithin)
		defer cancel()
	}
	e := &p.more.entering
	principal, err := p.s.cfg.Authenticator.Authenticate(ctx, auth.Credentials{
		Namespace: e.key.Namespace, Presence: e.key.Presence, ClientID: c.ClientID, Kind: p.presence.Kind,
		Password: c.Password, Remote: p.link.Remote, Certificate: certificate.OfClient(p.s.cfg.TLS, p.link.TLS()),
	})
	switch {
	case errors.Is(err, auth.ErrCredentials):
		detail := "bad credentials: the password is not a valid token, it may have expired or be for another audience"
		if len(c.Password) == 0 {
			detail = "bad credentials: there are none, send a token as the password"
		}
		return &refusal{why: refusals.Credentials, reason: mqtt.BadUserNameOrPassword, detail: detail}
	case err != nil:
		if log := p.s.refusals.Warner(refusals.Starting, ""); log != nil {
			log.Warn("Clients can't be authenticated now", "error", err)
		}
		return &refusal{why: refusals.Starting, reason: mqtt.ServerUnavailable, detail: "the server can't check credentials now: try again in a second", retryAfter: time.Second}
	}
	e.principal = principal
	if p.presence.Kind == presences.Servers && !p.probe {
		return &refusal{why: refusals.Unauthorized, reason: mqtt.NotAuthorized, detail: fmt.Sprintf(
			"the members of Presence %s are servers, which don't connect: use a Presence of clients", p.presenceName())}
	}
	if views, r := p.viewing(c); views || r != nil {
		return r
	}
	needed := auth.Connect
	if p.probe {
		needed |= auth.Report
	}
	if !principal.Rights.Has(needed) {
		return &refusal{why: refusals.Unauthorized, reason: mqtt.NotAuthorized, detail: fmt.Sprintf(
			"this credential may not connect to %s with the client ID %q: use the ID that it proves, or have the permission granted", p.presenceName(), c.ClientID)}
	}
	if p.presence.MaxSkew > 0 && c.Version != mqtt.V5 && p.presence.Kind == presences.Clients {
		return &refusal{why: refusals.Signature, reason: mqtt.NotAuthorized, detail: "this Presence counts signed heartbeats only, and gives the key in MQTT 5: use version 5"}
	}
	return nil
}

// enter lets a client in and answers CONNECT. r is the refusal if authentication has failed,
// and otherwise nil.
func (p *peer) enter(c mqtt.Connect, m transport.Moment, r *refusal) {
	switch asked := time.Duration(c.KeepAlive) * time.Second; {
	case r != nil || p.probe:
	case p.viewer:
		r = p.s.closedToViewer(p, asked)
	default:
		if r = p.s.closing(p, asked); r == nil {
			r = p.s.full(p)
		}
	}
	if r == nil {
		r = p.begin(c, m)
	}
	if r != nil {
		p.refuse(*r)
	}
	p.greet()
	if p.s.ending.Load() {
		p.bye(nil) // the others were disconnected before this session began
	}
}

// closing refuses a client if all clients have to use other servers.
func (s *Server) closing(p *peer, asked time.Duration) *refusal {
	if r := s.refuseNew(); r != nil {
		return r
	}
	t, ok := s.drain.RedirectTarget()
	if !ok {
		return nil
	}
	if s.drain.Stranded(time.Now(), p.more.entering.key, p.presence.Lease(p.presence.Interval(asked, false))) {
		s.metrics.stranded.Inc()
		p.log("Client is accepted during a drain, because no other server has accepted it")
		return nil
	}
	r := &refusal{why: refusals.Draining, reason: mqtt.UseAnotherServer, detail: "this server is being drained: use another one", servers: s.directory.hints()}
	if t.Address != "" {
		r.reference, r.servers = t.Address, first(t.Address, r.servers)
	} else if len(r.servers) > 0 {
		r.reference = r.servers[0].Address
	}
	return r
}

// full refuses a client if the server has no room for it.
func (s *Server) full(p *peer) *refusal {
	key := p.more.entering.key
	// Agents always count as known: there are few of them, and the controller needs them.
	if p.presence.Kind == presences.Clients && !s.table.Has(s.classOf(key), key.Client) {
		if wait := s.drain.RetryAfter(rand.Float64()); wait > 0 {
			return &refusal{why: refusals.Shedding, reason: mqtt.QuotaExceeded, detail: "all servers are overloaded: wait, and try again", retryAfter: wait}
		}
		if most := s.cfg.SessionsPerPresence; most > 0 && s.classOf(key).Live() >= most {
			return &refusal{
				why: refusals.PresenceFull, reason: mqtt.QuotaExceeded, detail: "the Presence has reached its limit of sessions on this server: try another one",
				retryAfter: 5 * time.Second, servers: s.directory.hints(),
			}
		}
	}
	if s.recorder.Full() {
		return &refusal{why: refusals.Busy, reason: mqtt.ServerBusy, detail: "the server is behind with writing to etcd: try another one", retryAfter: time.Second, servers: s.directory.hints()}
	}
	return s.beyondCapacity(s.table.Live())
}

func (s *Server) beyondCapacity(sessions int) *refusal {
	if sessions < s.cfg.Capacity+s.cfg.Capacity/4 {
		return nil
	}
	return &refusal{why: refusals.Full, reason: mqtt.QuotaExceeded, detail: "the server is full: try another one", retryAfter: 5 * time.Second, servers: s.directory.hints()}
}

// begin begins the session, or continues it on this connection, and answers CONNECT.
func (p *peer) begin(c mqtt.Connect, m transport.Moment) *refusal {
	s, e := p.s, p.more.entering
	asked, tick, now := time.Duration(c.KeepAlive)*time.Second, s.clock.Stamp().Tick, time.Now()
	interval, lease, line := p.lives(asked, tick)
	class := s.table.Class(e.key.Namespace, e.key.Presence, p.probe)
	if p.viewer {
		p.probe, class = true, s.table.Viewers(e.key.Namespace, e.key.Presence)
	}
	p.rights = e.principal.Rights
	p.mu.Lock()
	p.parting = func() {}
	p.mu.Unlock()
	byDatagram := p.mayDatagram(c)
	attached, err := s.table.Attach(session.Arrival[peer]{
		Class: class, Client: e.key.Client, Principal: e.principal.Name, Lease: lease, Rights: uint8(p.rights),
		Link: p, Now: tick, WallClock: now.UnixMilli(), Datagrams: byDatagram,
	})
	if err != nil {
		p.greet() // nobody else knows this peer
		return otherPrincipal
	}
	p.doubtful = attached.New && !m.Trusted
	p.session, p.arrival = attached.Session, attached.Arrival
	p.forget()
	if n := c.ReceiveMaximum; n > 0 && n < maxInFlight {
		p.extra().takes = n
	}
	if line != nil {
		p.extra().lifeline = line
		s.hold(line)
	}
	if attached.Before != nil {
		s.takenHere(attached.Before, p)
		attached.Before.goodbye(mqtt.Goodbye{Reason: mqtt.SessionTakenOver})
	}
	if !p.probe {
		s.recorder.Online(recorder.Arrival{
			Key: e.key, Number: attached.Arrival, Proof: m.Proof(), Gaps: m.Stamp.Gaps, Left: reasonLeft(c.User), Witness: p.rights.Has(auth.Report),
			Session: record.Session{Principal: e.principal.Name, Since: attached.Began, Interval: interval.Milliseconds(), Will: e.will},
		})
		s.checkHeld(e.key, attached, now)
	}
	p.log("Client connected", "presence", class, "probe", p.probe, "viewer", p.viewer, "resumed", !attached.New)
	if e.foreignWill {
		p.dropped(c.Will.Topic, refusal{why: refusals.Will, detail: "a will is published on its client's own topic only, which is " +
			wire.PresenceTopic(e.key.Namespace, e.key.Presence, e.key.Client)})
	}
	answer := mqtt.Connack{
		Version: p.version, Reason: mqtt.Success,
		KeepAlive: uint16(interval / time.Second), HasKeepAlive: interval != asked,
		NoSessionExpiry: c.SessionExpiry > 0, MaximumPacket: uint32(p.longest()), ReceiveMaximum: receiveMaximum,
	}
	if p.version == mqtt.V5 { // others can't be told
		answer.User = append([]mqtt.User{
			{Name: wire.PropServer, Value: s.name}, {Name: wire.PropIncarnation, Value: s.cfg.Incarnation},
		}, refusal{servers: p.reaches(s.directory.hints())}.users()...)
	}
	if c.ClientID == "" {
		answer.AssignedClientID = e.key.Client
	}
	if p.presence.MaxSkew > 0 && p.presence.Kind == presences.Clients && !p.probe {
		var secret string
		p.extra().signature, secret = newSignature()
		answer.User = append(answer.User, mqtt.User{Name: wire.PropHeartbeatKey, Value: secret})
	}
	if byDatagram {
		answer.User = append(answer.User, s.datagrams.grant(attached.Place, attached.Arrival, tick))
	}
	*p.out = answer.Append(*p.out, p.limit)
	return nil
}

// checkHeld records a client as offline if its session has ended before it was recorded.
func (s *Server) checkHeld(key record.SessionKey, a session.Attached[peer], now time.Time) {
	if !s.table.Holds(a.Session, a.Arrival) {
		s.recorder.Offline(key, a.Arrival, now, now)
	}
}

// otherPrincipal refuses a client whose ID has a session of another credential.
var otherPrincipal = &refusal{
	why: refusals.Principal, reason: mqtt.NotAuthorized, detail: "another credential is connected with this client ID: give each client its own ID",
}

func property(users []mqtt.User, name string) string {
	for _, u := range users {
		if u.Name == name {
			return u.Value
		}
	}
	return ""
}

// reasonLeft returns why a client left its last server, if it says so.
func reasonLeft(users []mqtt.User) string {
	_, reason, _ := strings.Cut(property(users, wire.PropLeftServer), " ")
	return reason
}

// first returns the server list with an address moved or added to its front.
func first(address string, l []wire.ServerHint) []wire.ServerHint {
	out := []wire.ServerHint{{Address: address}}
	for _, h := range l {
		if h.Address == address {
			out[0].Load = h.Load
		} else {
			out = append(out, h)
		}
	}
	return out[:min(len(out), maxHints)]
}

func milliseconds(d time.Duration) string { return strconv.FormatInt(max(d.Milliseconds(), 1), 10) }
