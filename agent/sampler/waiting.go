package sampler

import (
	"time"

	"github.com/rollcall-dev/rollcall/internal/severer/podconns"
	"github.com/rollcall-dev/rollcall/internal/severer/sockets"
)

// Each report is a write to etcd. So a change of the waiting connections by 1/largeWaitingChangeDivisor or more
// is reported at most every largeWaitingChangeInterval, and a smaller one at most every
// smallWaitingChangeInterval.
const (
	largeWaitingChangeDivisor                              = 4
	largeWaitingChangeInterval, smallWaitingChangeInterval = 2 * time.Second, 30 * time.Second
)

// waitingConnCounter counts the client connections that a server doesn't accept or read.
type waitingConnCounter struct {
	count, reportedCount int
	reportChangedAt      time.Time
}

func (w *waitingConnCounter) startScan() { w.count = 0 }

// considerConn counts a connection if its client still waits. Behind a sidecar, only the sidecar's connections
// show that.
func (w *waitingConnCounter) considerConn(c podconns.Conn) {
	isForClient := c.Peer == podconns.Sidecar || c.Peer == podconns.Client && !c.EndsAtSidecar
	if isForClient && c.State == sockets.Established && (c.ReadQueue > 0 || c.Inode == 0) {
		w.count++
	}
}

// finishScan returns the number to report. It is 0 unless the server is suspect.
func (w *waitingConnCounter) finishScan(now time.Time, isSuspect bool) int {
	change, since := max(w.count-w.reportedCount, w.reportedCount-w.count), now.Sub(w.reportChangedAt)
	isLarge := change*largeWaitingChangeDivisor >= w.reportedCount
	switch {
	case !isSuspect:
		w.reportedCount = 0
	case change > 0 && (since >= smallWaitingChangeInterval || since >= largeWaitingChangeInterval && isLarge):
		w.reportedCount, w.reportChangedAt = w.count, now
	}
	return w.reportedCount
}
