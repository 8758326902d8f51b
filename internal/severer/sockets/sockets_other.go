//go:build !linux

package sockets

import (
	"context"
	"net/netip"
	"os"
	"time"
)

// Conn only works on Linux.
type Conn struct{}

// Open returns ErrUnsupported.
func Open(*os.File) (*Conn, error) { return nil, ErrUnsupported }

// Close returns ErrUnsupported.
func (*Conn) Close() error { return ErrUnsupported }

// InUse returns ErrUnsupported.
func (*Conn) InUse() (int, error) { return 0, ErrUnsupported }

// FamiliesInUse returns nil.
func (*Conn) FamiliesInUse() []Family { return nil }

// List returns ErrUnsupported.
func (*Conn) List(context.Context, Query, func(Socket) error) error { return ErrUnsupported }

// Look returns ErrUnsupported.
func (*Conn) Look(context.Context, []Socket, func(Socket)) error { return ErrUnsupported }

// Destroy returns ErrUnsupported.
func (*Conn) Destroy(context.Context, Socket) error { return ErrUnsupported }

// CanDestroy returns ErrUnsupported.
func (*Conn) CanDestroy() error { return ErrUnsupported }

// Do returns ErrUnsupported.
func Do(*os.File, func() error) error { return ErrUnsupported }

// OpenNamespace returns ErrUnsupported.
func OpenNamespace(string) (*os.File, error) { return nil, ErrUnsupported }

// FindNamespace returns ErrUnsupported.
func FindNamespace(context.Context, string, []netip.Addr) (*os.File, error) {
	return nil, ErrUnsupported
}

// EachNamespace returns ErrUnsupported.
func EachNamespace(context.Context, string, func(*os.File) error) error { return ErrUnsupported }

// Answering returns ErrUnsupported.
func Answering(*os.File, []netip.AddrPort, time.Duration) ([]netip.AddrPort, error) {
	return nil, ErrUnsupported
}

// Conntrack only works on Linux.
type Conntrack struct{}

// OpenConntrack returns ErrUnsupported.
func OpenConntrack(*os.File) (*Conntrack, error) { return nil, ErrUnsupported }

// Close returns ErrUnsupported.
func (*Conntrack) Close() error { return ErrUnsupported }

// List returns ErrUnsupported.
func (*Conntrack) List(func(Flow)) error { return ErrUnsupported }

// Delete returns ErrUnsupported.
func (*Conntrack) Delete(Flow) error { return ErrUnsupported }
