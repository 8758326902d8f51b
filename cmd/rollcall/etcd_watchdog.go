package main

import (
	"context"
	"time"
)

// etcdResponseTimeout is how long a command waits for each response from etcd.
const etcdResponseTimeout = 10 * time.Second

// etcdWatchdog cancels a command if etcd doesn't respond for etcdResponseTimeout.
type etcdWatchdog struct {
	timer       *time.Timer
	LastResetAt time.Time
	// ProgressNote describes what the command has done so far, for the error message.
	ProgressNote string
}

// newEtcdWatchdog returns a running watchdog. The caller must stop it.
func newEtcdWatchdog(cancel context.CancelCauseFunc) *etcdWatchdog {
	return &etcdWatchdog{timer: time.AfterFunc(etcdResponseTimeout, func() { cancel(context.DeadlineExceeded) })}
}

// Reset restarts the timeout, and records what the command has done so far.
func (w *etcdWatchdog) Reset(progressNote string) {
	w.timer.Reset(etcdResponseTimeout)
	w.LastResetAt, w.ProgressNote = time.Now(), progressNote
}

// Stop suspends the watchdog until the next reset, so that the command can wait for something other than
// etcd.
func (w *etcdWatchdog) Stop() { w.timer.Stop() }
