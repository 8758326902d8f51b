package main

import "github.com/rollcall-dev/rollcall/client"

// roleState tracks whether this member is the primary or the standby. The member becomes the primary when its
// peer is offline. Both members can briefly believe that they are the primary, because changes arrive with a
// delay. The ledger's fencing check keeps that safe.
type roleState struct {
	peerID string

	// hasSynced is true when the watch has reported all members that are online. isPeerOnline is true if the
	// other member is online.
	hasSynced, isPeerOnline bool
	// lastRevision is the latest revision from the watch. It becomes the fencing token of the next primary,
	// because revisions only increase.
	lastRevision int64
	// fencingToken is what the primary sends with each write. It is 0 while this member is the standby.
	fencingToken int64
}

// applyChange handles a change from the watch.
func (r *roleState) applyChange(c client.Change) {
	r.lastRevision = max(r.lastRevision, c.Revision)
	switch c.Client {
	case "":
		r.hasSynced = true
	case r.peerID:
		r.isPeerOnline = c.Online
	}
	if r.hasSynced && !r.isPeerOnline && r.fencingToken == 0 {
		r.fencingToken = r.lastRevision
	}
}

// resetWatch forgets what the previous watch has reported.
func (r *roleState) resetWatch() { r.hasSynced, r.isPeerOnline = false, false }

// stepDown makes this member the standby, until a new watch reports that the other one is offline.
func (r *roleState) stepDown() {
	r.resetWatch()
	r.fencingToken = 0
}
