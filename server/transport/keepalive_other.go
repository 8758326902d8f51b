//go:build !linux

package transport

import "time"

// KeepAlive does nothing on this operating system.
func KeepAlive(Link, time.Duration) {}

// LastAnswer always returns 0 and true: without TCP_INFO, a client with an open connection counts as alive.
func LastAnswer(Link) (ago time.Duration, ok bool) { return 0, true }
