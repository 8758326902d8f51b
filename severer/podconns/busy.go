package podconns

import (
	"time"

	"github.com/rollcall-dev/rollcall/internal/wire"
)

const (
	// An exchange is one segment with data in each direction. A connection becomes busy once it has been observed for
	// minBusyPeriod, and has had at least minBusyExchanges, less than maxBusyExchangeInterval apart on average.
	// Keepalive pings are rarer than that. A connection stops being busy after maxBusyPeriod with fewer exchanges.
	minBusyPeriod, maxBusyPeriod              = 2 * time.Second, 25 * time.Second
	minBusyExchanges, maxBusyExchangeInterval = 2, 5 * time.Second
	// Each report is a write to etcd. So a change of at least minLargeBusyChange connections is reported at
	// most every largeBusyChangeInterval, and a smaller one at most every smallBusyChangeInterval.
	minLargeBusyChange                               = 3
	largeBusyChangeInterval, smallBusyChangeInterval = 4 * time.Second, 30 * time.Second
)

// BusyCounter counts the busy, long-lived connections of a pod: those that stay open from one scan to the
// next, and carry requests and answers all the time. Moving such a connection moves load. That isn't so for
// an idle connection, or for one with a single request, however long the upload or the answer takes.
//
// The zero value is ready to use.
type BusyCounter struct {
	previous, current map[uint64]connTraffic
	// hasNewConns is true if the last scan found a new connection that has received data. hadNewConns is the same for
	// the scan before. All scans within minBusyPeriod after newConnsCheckedAt count as one scan, because they are too
	// close together to show which connections are busy.
	hasNewConns, hadNewConns bool
	newConnsCheckedAt        time.Time
	// hasUnjudgedConns is true if a connection in use is too young to tell whether it is busy.
	hasUnjudgedConns     bool
	count, reportedCount int
	reportChangedAt      time.Time
}

// connTraffic holds the counters of a connection at the start of a period of observation.
type connTraffic struct {
	since                          time.Time
	segmentsReceived, segmentsSent uint32
	isBusy, isJudged               bool
}

// StartScan starts a scan. Call AddConnection for each connection of a client, and then FinishScan.
func (b *BusyCounter) StartScan() {
	b.current = map[uint64]connTraffic{}
}

// AddConnection adds a connection to the scan. The counters are those of TCP segments with data.
func (b *BusyCounter) AddConnection(now time.Time, id uint64, segmentsReceived, segmentsSent uint32) {
	if len(b.current) > wire.MaxFewConnections {
		return
	}
	next := connTraffic{since: now, segmentsReceived: segmentsReceived, segmentsSent: segmentsSent}
	if last, known := b.previous[id]; known {
		period := now.Sub(last.since)
		exchanges := int64(min(segmentsReceived-last.segmentsReceived, segmentsSent-last.segmentsSent))
		next.isBusy = period >= minBusyPeriod && exchanges >= minBusyExchanges && exchanges-1 > int64(period/maxBusyExchangeInterval)
		next.isJudged = next.isBusy || period >= maxBusyPeriod
		if !next.isJudged {
			next = last // too early to tell
		}
	}
	b.current[id] = next
}

// FinishScan ends the scan, and returns the number of busy connections to report. If the reported number has changed
// only recently, FinishScan repeats it, unless isUrgent is true. A pod with more than wire.MaxFewConnections counts
// as having no busy connections.
func (b *BusyCounter) FinishScan(now time.Time, isUrgent bool) int {
	if len(b.current) > wire.MaxFewConnections {
		b.current = nil
	}
	b.count, b.hasUnjudgedConns = 0, false
	if now.Sub(b.newConnsCheckedAt) >= minBusyPeriod {
		b.hadNewConns, b.hasNewConns, b.newConnsCheckedAt = b.hasNewConns, false, now
	}
	for id, c := range b.current {
		if c.isBusy {
			b.count++
		}
		if _, known := b.previous[id]; !known && c.segmentsReceived > 0 {
			b.hasNewConns = true
		}
		if !c.isJudged && c.segmentsReceived > 0 {
			b.hasUnjudgedConns = true
		}
	}
	b.previous, b.current = b.current, nil
	change, since := max(b.count-b.reportedCount, b.reportedCount-b.count), now.Sub(b.reportChangedAt)
	if change > 0 && (isUrgent || since >= smallBusyChangeInterval || since >= largeBusyChangeInterval && change >= minLargeBusyChange) {
		b.reportedCount, b.reportChangedAt = b.count, now
	}
	return b.reportedCount
}

// NeedsEarlyScan reports whether the next scan should follow in a few seconds, to tell whether new
// connections are busy. It is false for a pod that gets new connections all the time, to save CPU.
func (b *BusyCounter) NeedsEarlyScan() bool { return b.hasNewConns && !b.hadNewConns }

// IsSettled reports whether another scan of the same connections would probably lead to the same report.
func (b *BusyCounter) IsSettled() bool { return !b.hasUnjudgedConns && b.count == b.reportedCount }
