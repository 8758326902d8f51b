//go:build !linux

package main

import (
	"context"
	"log/slog"
)

// releasePages does nothing on systems other than Linux.
func releasePages(context.Context, *slog.Logger) error { return nil }
