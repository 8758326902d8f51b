// Package auth defines how a heartbeat server authenticates clients and finds out their rights.
// It contains a simple implementation with static tokens. Package access has the implementation
// for Kubernetes.
package auth

import (
	"context"
	"crypto/x509"
	"errors"

	"github.com/rollcall-dev/rollcall/server/presences"
)

// Credentials are what a client presents when it connects.
type Credentials struct {
	Namespace, Presence, ClientID string
	// Kind is the kind of the Presence.
	Kind     presences.Kind
	Password []byte
	// Remote returns the client's address, for logs. It costs a system call. Remote is nil if the address is
	// unknown.
	Remote func() string
	// Certificate is the client's verified certificate; nil: the client has no trusted certificate.
	Certificate *x509.Certificate
}

// Rights is a bit set of the actions that a principal may take.
type Rights uint8

// The rights of a principal.
const (
	// Connect allows a client to have a session.
	Connect Rights = 1 << iota
	// Report allows a client to send observations and to probe servers. Agents have this right.
	Report
	// Watch allows a client to subscribe to the online state of other clients.
	Watch
	// Impersonate allows client IDs that the credential doesn't prove. An Authenticator
	// returns it only if the session needs it.
	Impersonate
)

// AllRights is the union of all rights.
const AllRights = Connect | Report | Watch | Impersonate

// Has reports whether r contains all of these rights.
func (r Rights) Has(rights Rights) bool { return r&rights == rights }

// Principal is the owner of a credential, and of the sessions that begin with it.
type Principal struct {
	Name   string
	Rights Rights
}

// ErrCredentials means that credentials are wrong. After any other error of an
// Authenticator, the client may try again.
var ErrCredentials = errors.New("bad credentials")

// Authenticator verifies credentials.
type Authenticator interface {
	Authenticate(ctx context.Context, c Credentials) (Principal, error)
}

// Instant is an optional interface of an Authenticator that doesn't block. If the method Instant returns
// true, Authenticate takes a few microseconds at most, and the server calls it directly on its event loop.
type Instant interface {
	Instant() bool
}

// Watchers is an optional interface of an Authenticator that lets clients watch other Presences than their
// own. MayWatch must not block.
type Watchers interface {
	MayWatch(namespace, presence, principal string) bool
}

// Revalidator is an optional interface of an Authenticator whose principals can lose rights.
type Revalidator interface {
	// Revalidate returns the present rights of a principal. If a session has more rights than
	// these, the server ends it. Revalidate must not block.
	Revalidate(namespace, presence, principal string) Rights
}
