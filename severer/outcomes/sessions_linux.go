package outcomes

import (
	"fmt"
	"net/netip"

	"github.com/cilium/ebpf"

	"github.com/rollcall-dev/rollcall/severer/session"
)

// maxSignatures is MAX_SIGNATURES in bpf/sessions.h.
const maxSignatures = 24

// setSignatures gives the program the table of package session. An unused entry fits no packet, because its value has a
// bit that its mask lacks.
func setSignatures(spec *ebpf.CollectionSpec) error {
	all := session.Signatures()
	for len(all) < maxSignatures {
		all = append(all, session.Signature{Value: [session.SignatureSize]byte{1}})
	}
	if err := spec.Variables["signatures"].Set(all); err != nil {
		return fmt.Errorf("set the signatures of sessions: %w", err)
	}
	return nil
}

// Session returns the kind of session that a client has begun, once the application has answered. Until then, the
// client's bytes are a request that must not run late.
//
// The result is never session.WebSocket. The program counts every upgrade of HTTP/1.x as one, and reads no header.
func (c *Counter) Session(local, client netip.AddrPort) session.Kind {
	var found conn
	if key, _, isCounted := c.findConn(local, client); !isCounted || c.kernel.Conns.Lookup(&key, &found) != nil {
		return session.None
	}
	if found.IsNew || found.Subscription == subscribing || found.Session == session.WebSocket {
		return session.None
	}
	return found.Session
}
