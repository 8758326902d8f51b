package main

import (
	"context"
	"errors"

	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/store"
)

// readPause returns the current pause from etcd, or nil if Rollcall isn't paused.
func readPause(ctx context.Context, s *store.Store) (*record.FailoverPause, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	for u := range s.WatchPause(ctx) {
		if p, ok := u.Put[record.PauseKey]; ok {
			return &p, nil
		}
		if u.Reset {
			return nil, nil
		}
	}
	return nil, errors.New("could not read from etcd whether Rollcall is paused")
}

// formatPause gives the time, the author and the reason of a pause, for example "since 2026-03-01
// 03:12:07 UTC by ann: network maintenance".
func formatPause(p *record.FailoverPause) string {
	s := "since " + p.Since.UTC().Format("2006-01-02 15:04:05 UTC")
	if p.PausedBy != "" {
		s += " by " + p.PausedBy
	}
	if p.Reason != "" {
		s += ": " + p.Reason
	}
	return s
}
