package main

import (
	"bufio"
	"context"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/client"
	"github.com/rollcall-dev/rollcall/test/servers"
)

func TestMain(m *testing.M) {
	servers.InitTestMain()
	m.Run()
}

func TestAFriendComesIsMovedAndGoes(t *testing.T) {
	t.Parallel()
	s := servers.Start(t, servers.Config{Servers: 2})
	testCtx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	cfg := client.Config{Servers: s.Addresses(), Presence: servers.PresenceName}
	ctx, stop := context.WithCancel(testCtx)
	defer stop()
	out, in := io.Pipe()
	ended := make(chan error, 1)
	go func() {
		annConfig := cfg
		annConfig.ClientID = "ann"
		err := run(ctx, annConfig, []string{"bob", "cid"}, in)
		_ = in.CloseWithError(err)
		ended <- err
	}()
	lines := bufio.NewScanner(out)
	expect := func(want string) {
		t.Helper()
		if !lines.Scan() || !strings.HasPrefix(lines.Text(), want) {
			t.Fatalf("got the line %q (error %v), want %q", lines.Text(), lines.Err(), want)
		}
	}
	moved := make(chan client.Event, 10)
	bobConfig := cfg
	bobConfig.ClientID, bobConfig.AckTimeout = "bob", 10*time.Second
	bobConfig.OnEvent = func(_ *client.Client, e client.Event) { moved <- e }
	bob, err := client.Dial(testCtx, bobConfig)
	if err != nil {
		t.Fatal(err)
	}
	defer bob.Close()
	expect("bob is here")
	bob.Move()
	for e := range moved {
		if e.Kind == client.Moved {
			break
		}
	}
	_, server := bob.Server()
	s.Recorded(t, "bob", server)
	if err := bob.Close(); err != nil {
		t.Error(err)
	}
	expect("bob is gone") // the move isn't reported
	stop()
	if err := <-ended; err != nil {
		t.Error(err)
	}
}
