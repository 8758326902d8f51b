//go:build !linux

package outcomes

import (
	"errors"
	"net/netip"
)

// Counter counts nothing on this system.
type Counter struct{}

// Load returns a Counter with a Problem.
func Load() *Counter { return &Counter{} }

// Problem returns why the Counter can't count.
func (*Counter) Problem() error { return errors.New("counting requests needs Linux") }

// Close does nothing.
func (*Counter) Close() error { return nil }

// SetObservers does nothing.
func (*Counter) SetObservers(map[netip.Addr]bool) error { return nil }

// Watch returns the Problem.
func (c *Counter) Watch(func(func() error) error, Target) (Tap, error) { return nil, c.Problem() }

// HasMissedStart returns false.
func (*Counter) HasMissedStart(_, _ netip.AddrPort) bool { return false }
