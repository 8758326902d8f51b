package core

import (
	"fmt"
	"maps"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/assess"
	"github.com/rollcall-dev/rollcall/decision/effect"
	"github.com/rollcall-dev/rollcall/internal/record"
)

const (
	// duplicateIDEventInterval is the shortest time between two Events about the same client ID. The API server
	// keeps Events for an hour.
	duplicateIDEventInterval = 30 * time.Minute
	// maxDuplicateIDEvents limits how many client IDs of one Presence get an Event within
	// duplicateIDEventInterval.
	maxDuplicateIDEvents   = 5
	duplicateIDEventReason = v1alpha1.EventDuplicateClientID
	maxQuotedClientIDBytes = 600
)

// duplicateIDEventTimes records, for each client ID that several devices share, when the last Kubernetes
// Event about it was sent.
type duplicateIDEventTimes map[duplicateClientKey]time.Time

type duplicateClientKey struct {
	presence string
	client   string
}

// dueEvents returns Kubernetes Events about client IDs that several devices share. It rate-limits the Events
// per client ID and per Presence.
func (d duplicateIDEventTimes) dueEvents(r *assess.Result) (events []effect.Effect) {
	now := r.Controller.Now
	maps.DeleteFunc(d, func(_ duplicateClientKey, at time.Time) bool { return now.Sub(at) >= duplicateIDEventInterval })
	if len(r.DuplicateClients) == 0 {
		return nil
	}
	recentEvents := map[string]int{} // the number of recent Events, by Presence
	for k := range d {
		recentEvents[k.presence]++
	}
	for _, dup := range r.DuplicateClients {
		k := duplicateClientKey{dup.Presence, dup.Client}
		if _, sent := d[k]; sent || recentEvents[dup.Presence] >= maxDuplicateIDEvents {
			continue
		}
		d[k] = now
		recentEvents[dup.Presence]++
		if p := r.Groups[parseNamespacedName(dup.Presence)]; p != nil {
			events = append(events, duplicateClientEvent(effect.RefOf("Presence", p.Presence), dup))
		}
	}
	return events
}

// duplicateClientEvent returns the Event about devices that share a client ID and so disconnect each other.
func duplicateClientEvent(presence effect.ObjectRef, d record.DuplicateClientID) effect.Event {
	return effect.Event{
		Regarding: presence, Type: corev1.EventTypeWarning, Reason: duplicateIDEventReason, Action: "Connect",
		Note: fmt.Sprintf("Several devices use the client ID %s and disconnect each other. They connect from %s. Give each device an ID of its own.",
			quoteClientID(d.Client), strings.Join(d.Addresses[:min(len(d.Addresses), 4)], " and ")),
	}
}

// quoteClientID escapes control characters in a client ID, and shortens it.
func quoteClientID(client string) string {
	quoted := fmt.Sprintf("%q", client)
	if len(quoted) > maxQuotedClientIDBytes {
		quoted = strings.ToValidUTF8(quoted[:maxQuotedClientIDBytes], "") + "…"
	}
	return quoted
}
