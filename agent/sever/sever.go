// Package sever closes client connections of servers that hang.
//
// Deprecated: it is a part of the severer, and gets no new features. Run `rollcall sever`.
package sever

import (
	"context"
	"net/netip"

	"github.com/rollcall-dev/rollcall/internal/severer/sever"
	"github.com/rollcall-dev/rollcall/internal/severer/sockets"
)

type (
	// Config configures a Severer.
	Config = sever.Config
	// Severer carries out the orders of the Failovers of its node.
	Severer = sever.Severer
	// Sweeper receives the Failovers of failed nodes.
	Sweeper = sever.Sweeper
)

// New returns a Severer.
func New(cfg Config) (*Severer, error) { return sever.New(cfg) }

// Enter opens the network namespace in dir that has a pod's addresses.
func Enter(ctx context.Context, dir string, addresses []netip.Addr) (*sockets.DiagConn, error) {
	return sever.Enter(ctx, dir, addresses)
}
