package drain

import (
	"time"

	"github.com/rollcall-dev/rollcall/internal/record"
)

// Rewound forgets the highest leader term that the Drain has seen.
//
// Deprecated: use ResetTerm.
func (d *Drain) Rewound() { d.ResetTerm() }

// Stands reports whether the directive with this number is still in effect.
//
// Deprecated: use IsDirectiveActive.
func (d *Drain) Stands(number uint16) bool { return d.IsDirectiveActive(number) }

// Refuge returns the server to which new clients are redirected.
//
// Deprecated: use RedirectTarget.
func (d *Drain) Refuge() (record.MoveTarget, bool) { return d.RedirectTarget() }

// Heard records that a client has received its redirect.
//
// Deprecated: use MarkRedirected.
func (d *Drain) Heard(now time.Time, key record.SessionKey) { d.MarkRedirected(now, key) }
