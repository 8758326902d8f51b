package server

import (
	"crypto/rand"
	"fmt"
	"strings"
	"time"

	"github.com/rollcall-dev/rollcall/internal/mqtt"
	"github.com/rollcall-dev/rollcall/internal/wire"
	"github.com/rollcall-dev/rollcall/server/auth"
	"github.com/rollcall-dev/rollcall/server/refusals"
	"github.com/rollcall-dev/rollcall/server/session"
)

// A viewer is a client that only subscribes. It has no client ID of its own, or may not
// connect with the one that it names. It isn't a member of the Presence: it is neither counted
// nor recorded.

// viewerLease is for viewers without a keep-alive. If a viewer vanishes, the kernel closes its
// connection.
const viewerLease = 30 * 24 * time.Hour

// assignedID is the beginning of the IDs that the server assigns. Clients that reconnect with
// such an ID, as MQTT 5 libraries do, are viewers again.
const assignedID = "viewer~"

// named checks the client ID, and assigns one if it is empty.
func (p *peer) named(c mqtt.Connect) *refusal {
	bad := func(detail string) *refusal {
		return &refusal{why: refusals.ClientID, reason: mqtt.InvalidClientID, detail: detail}
	}
	switch n := len(c.ClientID); {
	case n > wire.MaxClientIDBytes:
		return bad(fmt.Sprintf("the client ID has %d bytes, and %d are allowed: choose a shorter one", n, wire.MaxClientIDBytes))
	case wire.ValidClientID(c.ClientID):
		return nil
	case n > 0: // only by HTTP: the MQTT parser refuses such an ID
		return bad("the client ID is not UTF-8, or contains U+0000: percent-encode its UTF-8 bytes in the path")
	case c.Version == mqtt.V311 && !c.Clean: // [3.1.1: MQTT-3.1.3-8]
		return bad("the client ID is empty: set one, or set clean session")
	}
	p.more.entering.key.Client = assignedID + unique()
	return nil
}

// unique makes the IDs of viewers differ, so that they don't take over each other's session.
func unique() string { return strings.ToLower(rand.Text()[:13]) }

// viewing reports whether an authenticated client becomes a viewer, or refuses it.
func (p *peer) viewing(c mqtt.Connect) (bool, *refusal) {
	e := &p.more.entering
	named := c.ClientID != "" && !strings.HasPrefix(c.ClientID, assignedID)
	if p.probe || !e.mayView || named && (e.principal.Rights.Has(auth.Connect) || !e.principal.Rights.Has(auth.Watch)) {
		return false, nil
	}
	if e.principal.Rights&(auth.Connect|auth.Watch) == 0 {
		return false, &refusal{why: refusals.ClientID, reason: mqtt.InvalidClientID, detail: fmt.Sprintf(
			"a client without a client ID can only watch, and this credential may not watch %s: set a client ID", p.presenceName())}
	}
	if named {
		e.key.Client = c.ClientID + "~" + unique()
	}
	e.principal.Rights &= auth.Watch
	e.will = nil
	p.viewer = true
	return true, nil
}

func (p *peer) presenceName() string {
	key := p.key()
	return key.Namespace + "/" + key.Presence
}

// closedToViewer refuses a viewer if the server drains or is full.
func (s *Server) closedToViewer(p *peer, asked time.Duration) *refusal {
	if r := s.closing(p, asked); r != nil {
		return r
	}
	n := s.table.Live()
	for _, c := range s.table.Classes() {
		if c.Viewer {
			n += c.Live()
		}
	}
	return s.beyondCapacity(n)
}

// leaseOfViewer returns 1.5 times the keep-alive [MQTT-3.1.2-22].
func leaseOfViewer(asked time.Duration) session.Lease {
	lasts := viewerLease
	if asked > 0 {
		lasts = asked * 3 / 2
	}
	return session.Lease{Interval: asked, Late: lasts, Offline: lasts}
}

// notMember refuses a viewer's heartbeat.
var notMember = &refusal{
	why: refusals.ClientID, reason: mqtt.NotAuthorized, detail: "this client is no member: connect with a client ID, and a credential that may connect with it",
}
