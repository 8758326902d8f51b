package maintenance

import (
	"context"
	"time"
)

// etcdResponseTimeout is how long a command waits for each response from etcd.
const etcdResponseTimeout = 10 * time.Second

// Watchdog cancels a command if etcd doesn't respond for etcdResponseTimeout.
type Watchdog struct {
	timer       *time.Timer
	LastResetAt time.Time
	// ProgressNote describes what the command has done so far, for the error message.
	ProgressNote string
}

// NewWatchdog returns a running watchdog. The caller must stop it.
func NewWatchdog(cancel context.CancelCauseFunc) *Watchdog {
	return &Watchdog{timer: time.AfterFunc(etcdResponseTimeout, func() { cancel(context.DeadlineExceeded) })}
}

// Reset restarts the timeout, and records what the command has done so far.
func (w *Watchdog) Reset(progressNote string) {
	w.timer.Reset(etcdResponseTimeout)
	w.LastResetAt, w.ProgressNote = time.Now(), progressNote
}

// Stop suspends the watchdog until the next reset, so that the command can wait for something other than
// etcd.
func (w *Watchdog) Stop() { w.timer.Stop() }
