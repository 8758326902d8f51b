package sever

import (
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/decision/policy"
)

// History knows what a pod did before the severer got an order for it, and between the severer's own scans. Each method
// returns zero if it doesn't know. sampler.Sampler implements it.
type History interface {
	// WorkedAt returns when the pod last worked for a client of its main port.
	WorkedAt(pod types.UID) time.Time
	// SilentSince returns since when the pod has left several requests to its main port without an answer.
	SilentSince(pod types.UID) time.Time
	// AnsweredAt returns when the pod last answered a request on a port.
	AnsweredAt(pod types.UID, port uint16, now time.Time) time.Time
	// BackendWait reports whether the clients of a port wait for an application behind a proxy in the pod. workedAt then
	// takes the place of AnsweredAt, and leaves out the proxy's errors. isCurrent is false if there are newer answers,
	// which may be good ones.
	BackendWait(pod types.UID, port uint16) (workedAt time.Time, isCurrent, isAwaited bool)
	// ScanSessions returns what the counts of requests show about the sessions of a port. It sets only Waiting, Answers and
	// LaggedSince.
	ScanSessions(pod types.UID, port uint16) policy.SessionScan
}

// noHistory knows nothing.
type noHistory struct{}

func (noHistory) WorkedAt(types.UID) time.Time                      { return time.Time{} }
func (noHistory) SilentSince(types.UID) time.Time                   { return time.Time{} }
func (noHistory) AnsweredAt(types.UID, uint16, time.Time) time.Time { return time.Time{} }
func (noHistory) ScanSessions(types.UID, uint16) policy.SessionScan { return policy.SessionScan{} }
func (noHistory) BackendWait(types.UID, uint16) (time.Time, bool, bool) {
	return time.Time{}, false, false
}
