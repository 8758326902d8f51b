//go:build !linux

package sockets

import (
	"context"
	"net/netip"
	"os"
	"time"
)

// DiagConn only works on Linux.
type DiagConn struct{}

// Open returns ErrUnsupported.
func Open(*os.File) (*DiagConn, error) { return nil, ErrUnsupported }

// Close returns ErrUnsupported.
func (*DiagConn) Close() error { return ErrUnsupported }

// CountInUse returns ErrUnsupported.
func (*DiagConn) CountInUse() (int, error) { return 0, ErrUnsupported }

// RunInNamespace returns ErrUnsupported.
func (*DiagConn) RunInNamespace(func() error) error { return ErrUnsupported }

// FamiliesInUse returns nil.
func (*DiagConn) FamiliesInUse() []Family { return nil }

// List returns ErrUnsupported.
func (*DiagConn) List(context.Context, Query, func(Socket) error) error { return ErrUnsupported }

// Refresh returns ErrUnsupported.
func (*DiagConn) Refresh(context.Context, []Socket, func(Socket)) error { return ErrUnsupported }

// Find returns ErrUnsupported.
func (*DiagConn) Find(context.Context, []Path, func(int, Socket)) error { return ErrUnsupported }

// Destroy returns ErrUnsupported.
func (*DiagConn) Destroy(context.Context, Socket) error { return ErrUnsupported }

// NamespaceInode returns ErrUnsupported.
func (*DiagConn) NamespaceInode() (uint64, error) { return 0, ErrUnsupported }

// ListConntrack returns ErrUnsupported.
func (*DiagConn) ListConntrack(func(ConntrackEntry)) error { return ErrUnsupported }

// CheckDestroySupport returns ErrUnsupported.
func (*DiagConn) CheckDestroySupport() error { return ErrUnsupported }

// RunInNamespace returns ErrUnsupported.
func RunInNamespace(*os.File, func() error) error { return ErrUnsupported }

// OpenNamespace returns ErrUnsupported.
func OpenNamespace(string) (*os.File, error) { return nil, ErrUnsupported }

// FindNamespace returns ErrUnsupported.
func FindNamespace(context.Context, string, []netip.Addr) (*os.File, error) {
	return nil, ErrUnsupported
}

// ForEachNamespace returns ErrUnsupported.
func ForEachNamespace(context.Context, string, func(*os.File) error) error { return ErrUnsupported }

// ReachableAddresses returns ErrUnsupported.
func ReachableAddresses(*os.File, []netip.AddrPort, time.Duration) ([]netip.AddrPort, error) {
	return nil, ErrUnsupported
}

// Conntrack only works on Linux.
type Conntrack struct{}

// OpenConntrack returns ErrUnsupported.
func OpenConntrack(*os.File) (*Conntrack, error) { return nil, ErrUnsupported }

// Close returns ErrUnsupported.
func (*Conntrack) Close() error { return ErrUnsupported }

// List returns ErrUnsupported.
func (*Conntrack) List(func(ConntrackEntry)) error { return ErrUnsupported }

// Find returns ErrUnsupported.
func (*Conntrack) Find(context.Context, []Path, func(int, ConntrackEntry)) error {
	return ErrUnsupported
}

// OpenNodeNetwork returns ErrUnsupported.
func OpenNodeNetwork(string) (*os.File, *Conntrack, error) { return nil, nil, ErrUnsupported }

// Delete returns ErrUnsupported.
func (*Conntrack) Delete(ConntrackEntry) error { return ErrUnsupported }

// SetFilter does nothing.
func (*DiagConn) SetFilter(func(*Socket) bool) {}

// SetDestroyFallback does nothing.
func (*DiagConn) SetDestroyFallback(func(context.Context, Socket) error) {}

// ListUnix returns ErrUnsupported.
func (*DiagConn) ListUnix(func(UnixSocket)) error { return ErrUnsupported }
