// Package sweep closes the connections of this node's clients to the pods of a failed node.
//
// Deprecated: it is a part of the severer, and gets no new features. Run `rollcall sever`.
package sweep

import "github.com/rollcall-dev/rollcall/internal/severer/sweep"

type (
	// Config configures a Sweeper.
	Config = sweep.Config
	// Reporter receives the results of sweeps.
	Reporter = sweep.Reporter
	// Sweeper carries out the orders of the Failovers of failed nodes.
	Sweeper = sweep.Sweeper
)

// New returns a Sweeper.
func New(cfg Config) (*Sweeper, error) { return sweep.New(cfg) }
