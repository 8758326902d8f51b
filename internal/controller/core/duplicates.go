package core

import (
	"fmt"
	"maps"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/rollcall-dev/rollcall/internal/controller/core/effect"
	"github.com/rollcall-dev/rollcall/internal/controller/core/judge"
	"github.com/rollcall-dev/rollcall/internal/record"
)

const (
	// duplicateEvery is how often an Event names the same client ID. The API server keeps Events for
	// an hour.
	duplicateEvery = 30 * time.Minute
	// duplicatesAtOnce limits how many client IDs of one Presence are named by Events in that time.
	duplicatesAtOnce = 5
	// duplicateReason is the reason of these Events.
	duplicateReason = "DuplicateClientID"
	// maxClientID is how much of a client ID an Event quotes, in bytes.
	maxClientID = 600
)

// duplicates are the client IDs that several devices use, each with the time of its last Event.
type duplicates map[duplicate]time.Time

type duplicate struct {
	presence string `snapshot:"presence"`
	client   string `snapshot:"client"`
}

// due returns the Events to send now.
func (d duplicates) due(r *judge.Result) (events []effect.Effect) {
	now := r.World.Now
	maps.DeleteFunc(d, func(_ duplicate, at time.Time) bool { return now.Sub(at) >= duplicateEvery })
	if len(r.DuplicateClients) == 0 {
		return nil
	}
	lately := map[string]int{} // by Presence
	for k := range d {
		lately[k.presence]++
	}
	for _, one := range r.DuplicateClients {
		k := duplicate{one.Presence, one.Client}
		if _, told := d[k]; told || lately[one.Presence] >= duplicatesAtOnce {
			continue
		}
		d[k] = now
		lately[one.Presence]++
		if p := r.Groups[key(one.Presence)]; p != nil {
			events = append(events, clientIDShared(effect.RefOf("Presence", p.Presence), one))
		}
	}
	return events
}

// clientIDShared says which devices disconnect each other.
func clientIDShared(presence effect.ObjectRef, d record.DuplicateClientID) effect.Event {
	return effect.Event{
		Regarding: presence, Type: corev1.EventTypeWarning, Reason: duplicateReason, Action: "Connect",
		Note: fmt.Sprintf("Several devices use the client ID %s and disconnect each other. They connect from %s. Give each device an ID of its own.",
			quote(d.Client), strings.Join(d.Addresses[:min(len(d.Addresses), 4)], " and ")),
	}
}

// quote escapes control characters in a client ID, and shortens it.
func quote(client string) string {
	quoted := fmt.Sprintf("%q", client)
	if len(quoted) > maxClientID {
		quoted = strings.ToValidUTF8(quoted[:maxClientID], "") + "…"
	}
	return quoted
}
