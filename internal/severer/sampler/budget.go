package sampler

import (
	"time"

	"golang.org/x/time/rate"

	"github.com/rollcall-dev/rollcall/internal/policy"
)

// A full scan takes milliseconds. Long polls would ask for one every 2 s, on every pod. So the pods of a node share
// a budget. Each also has a reserve for a silence, so that its neighbours can't hide its deadlock.
const (
	nodeScansPerSecond, nodeScanBurst = 2, 120
	// The reserve pays for a scan in each silenceStep, for a good minute.
	reserveScans, reserveRefillTime = 18, 2 * time.Minute
)

// scanNeed says how much a pod needs a full scan.
type scanNeed uint8

const (
	noScan scanNeed = iota
	// routineScan counts clients, and measures the waits of a server that works.
	routineScan
	// silenceScan follows a server that reads, and may answer no client.
	silenceScan
	// requiredScan has no limit. The server leaves input unread, or the controller doubts it.
	requiredScan
)

// scanBudget limits the full scans of one pod. The zero value has no limit.
type scanBudget struct{ node, reserve *rate.Limiter }

func newScanBudget(node *rate.Limiter) scanBudget {
	return scanBudget{node, rate.NewLimiter(rate.Every(reserveRefillTime), reserveScans)}
}

// take reports whether a scan may run, and pays for it.
func (b scanBudget) take(need scanNeed, lastScanAt, now time.Time) bool {
	if need == noScan {
		return false
	}
	return need == requiredScan || b.node == nil || b.node.AllowN(now, 1) || need == silenceScan && now.Sub(lastScanAt) >= silenceStep && b.reserve.AllowN(now, 1)
}

// scanNeed returns what the last full scan and the controller ask for.
func (w *serverWatcher) scanNeed(now time.Time) scanNeed {
	isCountDue, isRecheckDue := !now.Before(w.nextConnCountAt), now.Sub(w.lastFullScanAt) >= minConnCountInterval-quickScanInterval/2
	switch {
	case w.podSockets == nil, w.doesControllerNeedScans(), w.waits.HasBacklog, isRecheckDue && w.needsFrequentConnCounts(now), isCountDue && w.connCountInterval < maxConnCountInterval:
		return requiredScan
	case !isCountDue && !w.waits.IsUrgent && (!isRecheckDue || !w.waits.NeedsWatch && !w.isReportOutdated()):
		return noScan
	}
	return w.needOfSilence(w.waits.Silence)
}

// needOfSilence keeps the reserve for a silence that is unusual, and not the server's nature.
func (w *serverWatcher) needOfSilence(length time.Duration) scanNeed {
	if length > max(w.waits.UsualSilence, policy.MinWait) && w.waits.Silence < maxReportedTime {
		return silenceScan
	}
	return routineScan
}

// mayScan asks the budget. A pod that can't look at its silence reports one, so that it isn't the answering peer
// that proves another pod's failure.
func (w *serverWatcher) mayScan(need scanNeed, now time.Time) bool {
	if need != noScan && w.isServerSuspect() || w.budget.take(need, w.lastFullScanAt, now) {
		return true
	}
	if o := w.lastReportedObservation; need == silenceScan && now.Sub(w.lastFullScanAt) >= silenceStep && o.Waits.Silence == 0 {
		o.Waits.Silence = silenceStep
		w.reportObservation(o, now)
	}
	return false
}
