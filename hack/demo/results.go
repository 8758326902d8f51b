package main

import "fmt"

// demoResults is the last line that --once prints. Times are in seconds since the fault, or -1 if the event
// never happened.
type demoResults struct {
	Fault             string  `json:"fault"`
	VerdictSeconds    float64 `json:"verdictSeconds"`
	FirstMovedSeconds float64 `json:"firstMovedSeconds"`
	AllMovedSeconds   float64 `json:"allMovedSeconds"`
	Clients           int     `json:"clients"`
	// AffectedClients is how many clients were connected to the server at the time of the fault.
	AffectedClients int `json:"affected"`
	// OfflineClients is how many clients were ever marked Offline.
	OfflineClients int `json:"offline"`
	// StaleWrites is how many records the repaired server wrote about clients that hadn't come back
	// to it.
	StaleWrites int `json:"staleWrites"`
	// MaxReceiverLoad is the highest load of any other server, divided by their mean load.
	MaxReceiverLoad float64       `json:"maxReceiverLoad"`
	MovedBy         movedByCounts `json:"movedBy"`
	// FailbackSeconds is the time from the repair until the server had its share of the clients again.
	FailbackSeconds float64 `json:"backSeconds"`
	FailbackClients int     `json:"backClients"`
}

type movedByCounts struct {
	Directive  int `json:"directive"`
	OwnTimeout int `json:"ownTimeout"`
	Severed    int `json:"severed"`
}

// The limits for demoResults.
const (
	maxVerdictSeconds        = 2.0
	maxFirstMovedSeconds     = 3.0
	maxAllMovedSeconds       = 8.0
	maxReceiverLoadRatio     = 1.25
	minMovedByDirectiveRatio = 0.9 // share of a slow server's clients that a directive must move
)

// missedLimits lists the results that exceed their limits.
func (f demoResults) missedLimits(o options) []string {
	var m []string
	miss := func(format string, args ...any) { m = append(m, fmt.Sprintf(format, args...)) }
	checkLimit := func(name string, got, limit float64) {
		if got < 0 {
			miss("%s never came", name)
		} else if got > limit {
			miss("%s %.2f > %.2f", name, got, limit)
		}
	}
	if f.OfflineClients > 0 {
		miss("offline %d > 0", f.OfflineClients)
	}
	if f.StaleWrites > 0 {
		miss("staleWrites %d > 0", f.StaleWrites)
	}
	if o.withoutController && o.fault == faultSlow {
		// Nothing can move the clients: there is no controller, and 800 ms is within their own timeout.
		if n := f.MovedBy.Directive + f.MovedBy.OwnTimeout + f.MovedBy.Severed; n > 0 || f.FirstMovedSeconds >= 0 {
			miss("%d clients were moved while there was no controller", n)
		}
		return m
	}
	if !o.withoutController {
		checkLimit("verdictSeconds", f.VerdictSeconds, maxVerdictSeconds)
	}
	checkLimit("firstMovedSeconds", f.FirstMovedSeconds, maxFirstMovedSeconds)
	checkLimit("allMovedSeconds", f.AllMovedSeconds, maxAllMovedSeconds)
	if f.MaxReceiverLoad > maxReceiverLoadRatio {
		miss("maxReceiverLoad %.2f > %.2f", f.MaxReceiverLoad, maxReceiverLoadRatio)
	}
	if o.fault == faultSlow && float64(f.MovedBy.Directive) < minMovedByDirectiveRatio*float64(f.AffectedClients) {
		miss("movedBy.directive %d is under 90%% of %d", f.MovedBy.Directive, f.AffectedClients)
	}
	if !o.withoutController && f.FailbackSeconds < 0 {
		miss("the server never got its share back (%d clients)", f.FailbackClients)
	}
	return m
}
