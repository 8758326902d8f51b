package core

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/record"
)

func TestRecordingWithRenamedClientsReplaysTheSame(t *testing.T) {
	secrets := []string{"alice", "bob\n\"x\"", strings.Repeat("long", 200), "a and disconnect", "7", "<é>", "zoe"}
	c := New(Config{}, benchStart)
	now := benchStart
	var recording bytes.Buffer
	recorder := NewRecorder(&recording)
	apply := func(in Input) {
		if err := recorder.WriteInput(now, in); err != nil {
			t.Fatal(err)
		}
		c.Apply(now, in)
	}
	decide := func() {
		if err := recorder.WriteDecision(now, 0, c.Decide(now, 0)); err != nil {
			t.Fatal(err)
		}
		now = now.Add(10 * time.Minute)
	}
	duplicatesOf := func(clients ...string) (all []record.DuplicateClientID) {
		for i, id := range clients {
			all = append(all, record.DuplicateClientID{Presence: "im/apps", Client: id, Addresses: []string{"192.0.2.1:1", "192.0.2.2:2"}, Since: benchStart.Add(-time.Duration(i) * time.Second)})
		}
		return all
	}
	serverUpdate := func(clients ...string) ServerUpdate {
		return ServerUpdate{Put: map[string]record.Server{"im/server-0": {Incarnation: "a", DuplicateClientIDs: duplicatesOf(clients...)}}}
	}
	c.Apply(now, ObjectUpdate{Presence: &v1alpha1.Presence{Namespace: "im", Name: "apps", Spec: v1alpha1.PresenceSpec{Clients: &v1alpha1.ClientsSpec{}}}})
	c.Apply(now, LeadershipChange{Term: 1})
	for _, in := range []Input{
		ServerUpdate{Reset: true}, ObservationUpdate{Reset: true}, SuspicionUpdate{Reset: true}, AgentSessionUpdate{Reset: true}, DirectiveUpdate{Reset: true},
		FailoverPauseUpdate{Reset: true}, FallbackAssignmentUpdate{Reset: true}, PendingFailbackUpdate{Reset: true}, FlapPenaltyUpdate{Reset: true},
		serverUpdate(secrets[:2]...),
	} {
		c.Apply(now, in)
	}
	if err := recorder.WriteHeader(now, c.Snapshot()); err != nil {
		t.Fatal(err)
	}
	decide()
	apply(serverUpdate(secrets...))
	for range 5 {
		decide()
	}

	var renamed bytes.Buffer
	hash := func(id string) string { return fmt.Sprintf("%x", sha256.Sum256([]byte("key"+id)))[:16] }
	if err := RenameClients(bytes.NewReader(recording.Bytes()), &renamed, hash); err != nil {
		t.Fatal(err)
	}
	for _, id := range secrets {
		if id == "7" {
			id = `"client":"7"`
		}
		if short := strings.Trim(quoteClientID(id), `"…`); strings.Contains(renamed.String(), short[:min(len(short), 100)]) {
			t.Errorf("the recording still has %q", short)
		}
	}
	named := map[string]bool{}
	err := Replay(bytes.NewReader(renamed.Bytes()), func(at time.Time, now, recorded []byte) error {
		for _, id := range secrets {
			if bytes.Contains(recorded, []byte(`client ID \"`+hash(id)+`\"`)) {
				named[id] = true
			}
		}
		if !bytes.Equal(now, recorded) {
			return fmt.Errorf("at %v, the decision is\n%s\nand in the recording\n%s", at, now, recorded)
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	if len(named) != len(secrets) {
		t.Errorf("Events name %d clients, want %d", len(named), len(secrets))
	}
}
