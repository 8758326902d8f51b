package recording

import "time"

// Due calls NeedsNewSegment.
//
// Deprecated: use NeedsNewSegment.
func (r *Recording) Due(now time.Time) bool { return r.NeedsNewSegment(now) }
