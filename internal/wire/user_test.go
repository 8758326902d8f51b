package wire

import (
	"slices"
	"testing"
)

func TestTheUserComesFromTheCredential(t *testing.T) {
	for _, c := range []struct{ client, principal, want string }{
		{"alice", "jwt:alice", "alice"},
		{"alice:web", "jwt:alice", "alice"},
		{"alice-2", "certificate:alice", "alice"},
		{"alice.smith", "jwt:alice", "alice"},
		{"alice.smith:web", "jwt:alice.smith", "alice.smith"},
		{"alice:x", "jwt:alice", "alice"},
		{"alice:x", "jwt:alice:x", "alice:x"},
		{"alice:web", "alice", "alice"},
		{"worker-6d9f7c5b8-4xk2p", "system:serviceaccount:im:worker", "worker"},
		{"alice%3Ax:web", "jwt:alice:x", "alice%3Ax"},
		{"JWT/alice:web", "jwt:alice", "JWT/alice"},
		{"Certificate/alice", "certificate:alice", "Certificate/alice"},
		{"batch/worker-0", "system:serviceaccount:batch:worker", "batch/worker"},
		{"worker-pool/web-0", "system:serviceaccount:worker-pool:worker", ""},
		{"bob", "jwt:certificate:bob", ""},
		{"alicia", "jwt:ali", ""},
		{"alice:web", "system:serviceaccount:im:gateway", ""},
		{":web", "", ""},
	} {
		got := UserOf(c.client, c.principal)
		if got != c.want {
			t.Errorf("client %q of %q has the user %q, want %q", c.client, c.principal, got, c.want)
		}
		if possible := slices.Collect(PossibleUsers(c.client)); got != "" && !slices.Contains(possible, got) {
			t.Errorf("the possible users of %q are %q, without %q", c.client, possible, got)
		}
	}
}
