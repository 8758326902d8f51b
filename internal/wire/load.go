package wire

const (
	// MinReportedLoad is the lowest load that observers begin to report, in percent.
	MinReportedLoad = 30
	// minLoadChange is how many percentage points a load must change before observers report it again.
	minLoadChange = 10
)

// LoadToReport returns the value for Observation.Load, from the last reported value and the current estimate.
// It ignores low loads and small changes, because each change is written to etcd.
func LoadToReport(reported, current int) int {
	switch {
	case current < MinReportedLoad-minLoadChange, reported == 0 && current < MinReportedLoad:
		return 0
	case max(current-reported, reported-current) < minLoadChange:
		return reported
	}
	return current
}
