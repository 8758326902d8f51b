package main

import (
	"context"
	"errors"
	"log/slog"
)

// quietCancellationHandler lowers records about a cancelled context to the level debug. Rollcall cancels each write
// that has become outdated, and client-go logs an error if the answer has already begun.
type quietCancellationHandler struct{ slog.Handler }

// Handle implements slog.Handler.
func (h quietCancellationHandler) Handle(ctx context.Context, r slog.Record) error {
	for attr := range r.Attrs {
		if err, isError := attr.Value.Any().(error); isError && errors.Is(err, context.Canceled) {
			r.Level = min(r.Level, slog.LevelDebug)
		}
	}
	if !h.Enabled(ctx, r.Level) {
		return nil
	}
	return h.Handler.Handle(ctx, r)
}

// WithAttrs implements slog.Handler.
func (h quietCancellationHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return quietCancellationHandler{h.Handler.WithAttrs(attrs)}
}

// WithGroup implements slog.Handler.
func (h quietCancellationHandler) WithGroup(name string) slog.Handler {
	return quietCancellationHandler{h.Handler.WithGroup(name)}
}
