package sampler

import (
	"sync"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/decision/policy"
	"github.com/rollcall-dev/rollcall/severer/outcomes"
)

// history passes what the watchers know about their pods to package sever: see sever.History. On a nil history,
// set does nothing.
type history struct {
	mu   sync.Mutex
	pods map[types.UID]podHistory
}

type podHistory struct {
	// tap is nil unless the pod's requests are counted.
	tap outcomes.Tap
	// port is the main port, which the fields below describe.
	port uint16
	// servedAt and silentSince are the results of WorkedAt and SilentSince.
	servedAt, silentSince time.Time
	sessionsLagSince      time.Time
	backendWait           backendWait
}

// backendWait is zero unless clients wait for an application behind the pod's proxy.
type backendWait struct {
	isAwaited bool
	// workedAt is the time of the last good answer among the first judgedAnswers of outcomes.Counts.Answered.
	workedAt      time.Time
	judgedAnswers uint64
}

func newHistory() *history { return &history{pods: map[types.UID]podHistory{}} }

func (h *history) set(pod types.UID, known podHistory) {
	if h == nil {
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.pods[pod] = known
	if known == (podHistory{}) {
		delete(h.pods, pod)
	}
}

func (h *history) get(pod types.UID) podHistory {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.pods[pod]
}

// WorkedAt implements sever.History.
func (h *history) WorkedAt(pod types.UID) time.Time { return h.get(pod).servedAt }

// SilentSince implements sever.History.
func (h *history) SilentSince(pod types.UID) time.Time { return h.get(pod).silentSince }

// BackendWait implements sever.History.
func (h *history) BackendWait(pod types.UID, port uint16) (workedAt time.Time, isCurrent, isAwaited bool) {
	known := h.get(pod)
	if !known.backendWait.isAwaited || known.port != port {
		return time.Time{}, false, false
	}
	var counts outcomes.Counts
	err := known.tap.Read(port, &counts) // the pod's watcher reports the error
	return known.backendWait.workedAt, err == nil && counts.Answered == known.backendWait.judgedAnswers, true
}

// ScanSessions implements sever.History.
func (h *history) ScanSessions(pod types.UID, port uint16) (scan policy.SessionScan) {
	known := h.get(pod)
	if known.tap == nil {
		return scan
	}
	if port == known.port {
		scan.LaggedSince = known.sessionsLagSince
	}
	waits, _ := known.tap.Waits(port) // the pod's watcher reports the error
	scan.Waiting, scan.Answers = waits.LateSessions, waits.SessionAnswers
	return scan
}

// AnsweredAt implements sever.History.
func (h *history) AnsweredAt(pod types.UID, port uint16, now time.Time) time.Time {
	tap := h.get(pod).tap
	if tap == nil {
		return time.Time{}
	}
	waits, err := tap.Waits(port)
	if err != nil {
		// Assume that the pod works, which keeps its connections open. Its watcher reports the error.
		return now
	}
	return waits.AnsweredAt(now)
}
