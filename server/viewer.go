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

// defaultViewerLease is the lease of a viewer without a keep-alive. If such a viewer vanishes, the kernel
// closes its connection.
const defaultViewerLease = 30 * 24 * time.Hour

// assignedIDPrefix is the beginning of the IDs that the server assigns. Clients that reconnect with
// such an ID, as MQTT 5 libraries do, are viewers again.
const assignedIDPrefix = "viewer~"

// checkClientID checks the client ID, and assigns one if it is empty.
func (p *clientPeer) checkClientID(c mqtt.Connect) *refusal {
	bad := func(detail string) *refusal {
		return &refusal{cause: refusals.ClientID, reasonCode: mqtt.InvalidClientID, detail: detail}
	}
	switch n := len(c.ClientID); {
	case n > wire.MaxClientIDBytes:
		return bad(fmt.Sprintf("the client ID has %d bytes, and %d are allowed: choose a shorter one", n, wire.MaxClientIDBytes))
	case wire.ValidClientID(c.ClientID):
		return nil
	case n > 0: // the ID is invalid, which is possible only by HTTP: the MQTT parser has refused it earlier
		return bad("the client ID is not UTF-8, or contains U+0000: percent-encode its UTF-8 bytes in the path")
	case c.Version == mqtt.V311 && !c.CleanStart: // [3.1.1: MQTT-3.1.3-8]
		return bad("the client ID is empty: set one, or set clean session")
	}
	p.extras.connecting.key.Client = assignedIDPrefix + randomIDSuffix()
	return nil
}

// randomIDSuffix makes the IDs of viewers differ, so that they don't take over each other's session.
func randomIDSuffix() string { return strings.ToLower(rand.Text()[:13]) }

// tryBecomeViewer makes an authenticated client a viewer (a client that only subscribes) if it has no ID of
// its own, or has only the right to watch. It reports whether it did so, or returns a refusal.
func (p *clientPeer) tryBecomeViewer(c mqtt.Connect) (bool, *refusal) {
	e := &p.extras.connecting
	hasOwnID := c.ClientID != "" && !strings.HasPrefix(c.ClientID, assignedIDPrefix)
	if p.isProbeOrViewer || !e.canBeViewer || hasOwnID && (e.principal.Rights.Has(auth.Connect) || !e.principal.Rights.Has(auth.Watch)) {
		return false, nil
	}
	if e.principal.Rights&(auth.Connect|auth.Watch) == 0 {
		return false, &refusal{cause: refusals.ClientID, reasonCode: mqtt.InvalidClientID, detail: fmt.Sprintf(
			"a client without a client ID can only watch, and this credential may not watch %s: set a client ID", p.presenceName())}
	}
	if hasOwnID {
		e.key.Client = c.ClientID + "~" + randomIDSuffix()
	}
	e.principal.Rights &= auth.Watch
	e.will = nil
	p.isViewer = true
	return true, nil
}

func (p *clientPeer) presenceName() string {
	key := p.sessionKey()
	return key.Namespace + "/" + key.Presence
}

// checkViewerAdmission refuses a viewer if the server drains or is full.
func (s *Server) checkViewerAdmission(p *clientPeer, requested time.Duration) *refusal {
	if r := s.checkNotDraining(p, requested); r != nil {
		return r
	}
	n := s.sessions.Live()
	for _, c := range s.sessions.Classes() {
		if c.Viewer {
			n += c.Live()
		}
	}
	return s.checkSessionLimit(n)
}

// viewerLease returns the lease of a subscribe-only client: 1.5 times its keep-alive [MQTT-3.1.2-22].
func viewerLease(requested time.Duration) session.Lease {
	duration := defaultViewerLease
	if requested > 0 {
		duration = requested * 3 / 2
	}
	return session.Lease{Interval: requested, Late: duration, Offline: duration}
}

// notMemberRefusal refuses a viewer's heartbeat.
var notMemberRefusal = &refusal{
	cause: refusals.ClientID, reasonCode: mqtt.NotAuthorized, detail: "this client is no member: connect with a client ID, and a credential that may connect with it",
}
