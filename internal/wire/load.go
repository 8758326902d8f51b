package wire

const (
	// LoadFloor is the lowest load that observers begin to report, in percent.
	LoadFloor = 30
	// loadStep is how many points a load must move before observers report it again.
	loadStep = 10
)

// SteadyLoad returns the value for Observation.Load, from the last one and the present estimate. It
// ignores low loads and small changes, because each change is written to etcd.
func SteadyLoad(reported, now int) int {
	switch {
	case now < LoadFloor-loadStep, reported == 0 && now < LoadFloor:
		return 0
	case max(now-reported, reported-now) < loadStep:
		return reported
	}
	return now
}
