package main

import (
	"context"
	"io"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/client"
	"github.com/rollcall-dev/rollcall/test/servers"
)

func TestMain(m *testing.M) {
	servers.InitTestMain()
	m.Run()
}

func TestOthersSeeTheWorkerComeWorkAndGo(t *testing.T) {
	t.Parallel()
	s := servers.Start(t, servers.Config{Servers: 1})
	testCtx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	cfg := client.Config{Servers: s.Addresses(), Presence: servers.PresenceName, ClientID: "boss", AckTimeout: 10 * time.Second}
	watcher, err := client.Dial(testCtx, cfg)
	if err != nil {
		t.Fatal(err)
	}
	defer watcher.Close()
	ctx, stop := context.WithCancel(testCtx)
	defer stop()
	ended := make(chan error, 1)
	cfg.ClientID = "worker-1"
	go func() { ended <- run(ctx, cfg, io.Discard) }()
	worked, gone := false, false
	for change, err := range watcher.Watch(testCtx, servers.PresenceName, "worker-1") {
		if err != nil {
			t.Fatal(err)
		}
		if change.Attributes["doing"] == "work" && change.Online && !worked {
			worked = true
			stop()
		}
		if gone = worked && !change.Online; gone {
			break
		}
	}
	if !worked || !gone {
		t.Errorf("the worker was seen online %v and offline %v, want both", worked, gone)
	}
	if err := <-ended; err != nil {
		t.Error(err)
	}
}
