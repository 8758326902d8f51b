package main

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"time"

	"github.com/rollcall-dev/rollcall/agent/gossip"
)

// gossipKeysReloadInterval is how often the agent rereads --gossip-key-file. The kubelet updates the file up
// to two minutes after the Secret has changed.
const gossipKeysReloadInterval = 10 * time.Second

// readGossipKeys reads --gossip-key-file. It returns no keys if path is empty.
func readGossipKeys(path string) (gossip.Keys, error) {
	if path == "" {
		return nil, nil
	}
	raw, err := os.ReadFile(path)
	if err != nil {
		return nil, fmt.Errorf("--gossip-key-file: %w", err)
	}
	keys, err := gossip.ParseKeys(string(raw))
	if err != nil {
		return nil, fmt.Errorf("--gossip-key-file %s must contain keys of 16, 24 or 32 bytes in base64, one per line: %w", path, err)
	}
	return keys, nil
}

// watchGossipKeys rereads the file at each interval and passes its keys to setKeys, until ctx ends. setKeys
// reports whether the keys have changed. If the file can't be read, the agent keeps its keys.
func watchGossipKeys(ctx context.Context, path string, interval time.Duration, setKeys func(gossip.Keys) (bool, error), log *slog.Logger) error {
	tick := time.NewTicker(interval)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}
		keys, err := readGossipKeys(path)
		changed := false
		if err == nil {
			changed, err = setKeys(keys)
		}
		switch {
		case err != nil:
			log.Warn("Could not use the changed gossip keys; still using the old ones", "file", path, "error", err)
		case changed:
			log.Info("Now using the changed gossip keys", "keys", len(keys))
		}
	}
}
