package outcomes

import (
	"errors"
	"fmt"
	"net/netip"

	"github.com/cilium/ebpf"

	"github.com/rollcall-dev/rollcall/severer/session"
)

// maxSignatures and maxContinuations are MAX_SIGNATURES and MAX_CONTINUATIONS in bpf/sessions.h.
const maxSignatures, maxContinuations = 24, 16

// setSignatures gives the program the table of package session.
func setSignatures(spec *ebpf.CollectionSpec) error {
	err := errors.Join(
		spec.Variables["signatures"].Set(padded(session.Signatures(), maxSignatures)),
		spec.Variables["continuations"].Set(padded(session.Continuations(), maxContinuations)))
	if err != nil {
		return fmt.Errorf("set the signatures of sessions: %w", err)
	}
	return nil
}

// padded adds entries that fit no packet, because their value has a bit that their mask lacks.
func padded(all []session.Signature, length int) []session.Signature {
	for len(all) < length {
		all = append(all, session.Signature{Value: [session.SignatureSize]byte{1}})
	}
	return all
}

// Session returns the kind of session that a client has begun, once the application has answered. Until then, the
// client's bytes are a request that must not run late.
//
// The program reads no header of HTTP/1.x. So it knows a WebSocket only once its client has sent a message.
func (c *Counter) Session(local, client netip.AddrPort) session.Kind {
	var found conn
	if key, _, isCounted := c.findConn(local, client); !isCounted || c.kernel.Conns.Lookup(&key, &found) != nil {
		return session.None
	}
	if found.IsNew || found.Subscription == subscribing || found.Session == session.Upgraded {
		return session.None
	}
	return found.Session
}
