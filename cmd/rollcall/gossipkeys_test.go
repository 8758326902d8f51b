package main

import (
	"bytes"
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/agent/gossip"
)

func TestAgentsReloadGossipKeyFile(t *testing.T) {
	oldKey, newKey := bytes.Repeat([]byte{1}, 32), bytes.Repeat([]byte{2}, 32)
	file := filepath.Join(t.TempDir(), "key")
	write := func(text string) {
		t.Helper()
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	write(gossip.Keys{oldKey}.Format())
	got := make(chan gossip.Keys, 100)
	last := ""
	set := func(k gossip.Keys) (bool, error) {
		if k.Format() == last {
			return false, nil
		}
		last = k.Format()
		got <- k
		return true, nil
	}
	ctx, stop := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- watchGossipKeys(ctx, file, time.Millisecond, set, slog.New(slog.DiscardHandler)) }()
	if k := <-got; len(k) != 1 {
		t.Errorf("got %d keys", len(k))
	}
	write("rubbish")
	write(gossip.Keys{newKey, oldKey}.Format())
	if k := <-got; len(k) != 2 || k[0][0] != 2 {
		t.Errorf("%v", k)
	}
	stop()
	if err := <-done; err != nil {
		t.Error(err)
	}
}
