package sockets_test

import (
	"testing"

	"github.com/rollcall-dev/rollcall/internal/severer/sockets"
	"github.com/rollcall-dev/rollcall/internal/severer/sockets/namespacetest"
)

func TestPassiveOpensCountsConnectionsBeforeTheyAreAccepted(t *testing.T) {
	pod := namespacetest.New(t, "10.9.0.1/32", "10.9.0.2/32")
	namespacetest.Listen(t, pod, "tcp", "[::]:8080")
	conn, err := sockets.Open(pod)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	before, err := conn.PassiveOpens()
	if err != nil {
		t.Fatal(err)
	}
	for range 3 {
		namespacetest.Dial(t, pod, "10.9.0.2", "10.9.0.1:8080")
	}
	if after, err := conn.PassiveOpens(); after != before+3 || err != nil {
		t.Errorf("the count went from %d to %d (%v), want 3 more", before, after, err)
	}
}
