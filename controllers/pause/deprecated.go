package pause

import (
	"github.com/rollcall-dev/rollcall/controllers/lead"
	"github.com/rollcall-dev/rollcall/internal/record"
)

// Keeper is the old name of Reconciler.
//
// Deprecated: use Reconciler.
type Keeper = Reconciler

// Note is the old name of Checkpoint.
//
// Deprecated: use Checkpoint.
type Note = Checkpoint

// Keep calls CopyIfChanged.
//
// Deprecated: use CopyIfChanged.
func (r *Reconciler) Keep(t *lead.Term, paused *record.FailoverPause) { r.CopyIfChanged(t, paused) }
