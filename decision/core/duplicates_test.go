package core

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/assess"
	"github.com/rollcall-dev/rollcall/decision/cluster"
	"github.com/rollcall-dev/rollcall/decision/effect"
	"github.com/rollcall-dev/rollcall/internal/record"
)

func TestEventsAboutSharedClientIDsAreRateLimited(t *testing.T) {
	d := duplicateIDEventTimes{}
	result := &assess.Result{Groups: map[types.NamespacedName]*assess.MemberGroup{
		{Namespace: "im", Name: "phone"}: {PresenceSelection: cluster.PresenceSelection{Presence: &v1alpha1.Presence{}}},
	}}
	dup := record.DuplicateClientID{Presence: "im/phone", Client: "phone\n1", Addresses: []string{"10.0.0.1:1", "10.0.0.2:2"}}
	now := time.Unix(1000, 0)
	eventNotes := func(all ...record.DuplicateClientID) []string {
		result.Controller.Now, result.DuplicateClients = now, all
		var eventNotes []string
		for _, e := range d.dueEvents(result) {
			eventNotes = append(eventNotes, e.(effect.Event).Note)
		}
		return eventNotes
	}
	if got := eventNotes(dup); len(got) != 1 || !strings.Contains(got[0], `Several devices use the client ID "phone\n1"`) || !strings.Contains(got[0], "10.0.0.1:1 and 10.0.0.2:2") {
		t.Errorf("the first time: got Events %q, want one with the client ID and both addresses", got)
	}
	now = now.Add(duplicateIDEventInterval - time.Second)
	if got := eventNotes(dup); len(got) != 0 {
		t.Errorf("before duplicateIDEventInterval has passed: got Events %q, want none", got)
	}
	now = now.Add(time.Second)
	if got := eventNotes(dup); len(got) != 1 {
		t.Errorf("after duplicateIDEventInterval: got Events %q, want one", got)
	}
	many := []record.DuplicateClientID{{Presence: "im/unknown", Client: "c"}}
	for i := range 50 {
		many = append(many, record.DuplicateClientID{Presence: "im/phone", Client: fmt.Sprint(i)})
	}
	if got := eventNotes(many...); len(got) != maxDuplicateIDEvents-1 {
		t.Errorf("many duplicates: got %d Events, want %d", len(got), maxDuplicateIDEvents-1)
	}
	if long := duplicateClientEvent(effect.ObjectRef{}, record.DuplicateClientID{Client: strings.Repeat("ö", 512)}).Note; len(long) > 900 {
		t.Errorf("an Event with a long client ID has %d bytes", len(long))
	}
}
