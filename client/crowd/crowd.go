// Package crowd runs many clients in one process.
//
// Deprecated: it is a test tool of Rollcall, and gets no new features. Use package client.
package crowd

import "github.com/rollcall-dev/rollcall/internal/client/crowd"

// Defaults of Config.
const (
	DefaultPrefix     = crowd.DefaultPrefix
	DefaultInterval   = crowd.DefaultInterval
	DefaultAckTimeout = crowd.DefaultAckTimeout
	DefaultMisses     = crowd.DefaultMisses
	DefaultStartRate  = crowd.DefaultStartRate
)

type (
	// Config configures a Crowd.
	Config = crowd.Config
	// Line describes a connection event of one simulated client.
	Line = crowd.Line
	// Snapshot is the state of a Crowd.
	Snapshot = crowd.Snapshot
	// Crowd is a group of simulated clients in one process.
	Crowd = crowd.Crowd
)

// New returns a Crowd.
func New(cfg Config) (*Crowd, error) { return crowd.New(cfg) }
