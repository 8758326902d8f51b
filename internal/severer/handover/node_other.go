//go:build !linux

package handover

import (
	"context"
	"errors"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/internal/severer/outcomes"
	"github.com/rollcall-dev/rollcall/internal/severer/sockets"
)

// Node does nothing, because a handover needs Linux.
type Node struct{}

// New returns errors.ErrUnsupported.
func New(string, string, *outcomes.Counter) (*Node, error) { return nil, errors.ErrUnsupported }

func (*Node) Run(context.Context) error                   { return nil }
func (*Node) Watch(map[types.UID]Target)                  {}
func (*Node) Problem(types.UID) error                     { return ErrNotGranted }
func (*Node) Owns(uint64) bool                            { return false }
func (*Node) DequeuedAt(types.UID) time.Time              { return time.Time{} }
func (*Node) Prospect(types.UID, sockets.Socket) Prospect { return None }
func (*Node) Round(context.Context, Order) (int, error)   { return 0, ErrNotGranted }
