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
	// Remote returns the client's address, for use in logs. It is a function because getting the address
	// takes a system call. It is nil if the address is unknown.
	Remote func() string
	// Certificate is the client's verified TLS certificate, or nil if the client presented no trusted
	// certificate.
	Certificate *x509.Certificate
}

// Rights is a bit set of the actions that a principal may take.
type Rights uint8

// These are the rights that a principal can have.
const (
	// Connect allows a client to have a session.
	Connect Rights = 1 << iota
	// Report allows a client to probe servers and to report the results. Node agents have this right.
	Report
	// Watch allows a client to subscribe to the online state of other clients.
	Watch
	// Impersonate allows a client to use a client ID that doesn't match its credential. An Authenticator
	// includes this right only for clients that use such an ID.
	Impersonate
)

// AllRights is the union of all rights.
const AllRights = Connect | Report | Watch | Impersonate

// Has reports whether r contains all of these rights.
func (r Rights) Has(rights Rights) bool { return r&rights == rights }

// Principal is an authenticated user and its rights. A session belongs to the principal that started it.
type Principal struct {
	Name   string
	Rights Rights
}

// ErrCredentials means that the credentials are invalid. Any other error from an Authenticator is temporary,
// and the client may retry.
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

// Watchers is an optional interface of an Authenticator. It decides whether a principal may watch a Presence
// other than the one that it is connected to. MayWatch must not block.
type Watchers interface {
	MayWatch(namespace, presence, principal string) bool
}

// Revalidator is an optional interface of an Authenticator whose principals can lose rights.
type Revalidator interface {
	// Revalidate returns the present rights of a principal. If a session has more rights than
	// these, the server ends it. Revalidate must not block.
	Revalidate(namespace, presence, principal string) Rights
}
