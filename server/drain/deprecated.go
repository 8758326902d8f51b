package drain

import (
	"time"

	"github.com/rollcall-dev/rollcall/internal/record"
)

// Rewound calls ResetTerm.
//
// Deprecated: use ResetTerm.
func (d *Drain) Rewound() { d.ResetTerm() }

// Stands calls IsDirectiveActive.
//
// Deprecated: use IsDirectiveActive.
func (d *Drain) Stands(number uint16) bool { return d.IsDirectiveActive(number) }

// Refuge calls RedirectTarget.
//
// Deprecated: use RedirectTarget.
func (d *Drain) Refuge() (record.MoveTarget, bool) { return d.RedirectTarget() }

// Heard calls MarkRedirected.
//
// Deprecated: use MarkRedirected.
func (d *Drain) Heard(now time.Time, key record.SessionKey) { d.MarkRedirected(now, key) }
