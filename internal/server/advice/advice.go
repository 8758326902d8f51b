// Package advice suggests a heartbeat interval for a network. Clients report for how long their connections
// were idle, and whether the connections survived. The package does no I/O.
package advice

import (
	"slices"
	"time"
)

// idleBuckets are the lower bounds of the buckets that group idle times by their length.
var idleBuckets = [...]time.Duration{
	30 * time.Second, time.Minute, 90 * time.Second, 2 * time.Minute, 3 * time.Minute, 4 * time.Minute, 270 * time.Second,
	5 * time.Minute, 6 * time.Minute, 8 * time.Minute, 10 * time.Minute, 15 * time.Minute, 20 * time.Minute, 30 * time.Minute,
	time.Hour, 2 * time.Hour, 4 * time.Hour, 8 * time.Hour,
}

const (
	// clientGroups is the number of groups that clients are hashed into. Counting by group needs less memory
	// than counting each client.
	clientGroups = 64
	// maxSamplesPerGroup is how many samples of one client group count in a bucket. Beyond it, the counts are
	// scaled down, so that old reports lose weight.
	maxSamplesPerGroup = 32
	// minSamples is how many samples a bucket needs before it is evaluated, without the outlier group (see
	// sumWithoutOutlier). With maxSamplesPerGroup, that takes at least eight clients. A loss rate of 1 % then
	// shows as two lost connections.
	minSamples = 200
	// An idle time becomes safe if at most one in 100 connections was lost. It stays safe while at most one
	// in 50 is lost. This hysteresis keeps the advised interval from changing by chance.
	samplesPerLossToRaise, samplesPerLossToKeep = 100, 50
)

// IdleStats counts, for one network, how many connections survived each idle time. It takes 9 KiB, and its
// zero value is empty.
type IdleStats struct {
	counts [len(idleBuckets)][clientGroups]survivalCount
}

// survivalCount counts the connections that survived an idle time, and those that were lost. The counts are
// floats because they are scaled down over time.
type survivalCount struct{ survived, lost float32 }

func (c survivalCount) total() float32 { return c.survived + c.lost }

// sumWithoutOutlier sums all client groups except one, so that no single client decides. It leaves out the
// group that lost the most connections, or else the group with the most reports.
func sumWithoutOutlier(groups *[clientGroups]survivalCount) survivalCount {
	var sum, outlier survivalCount
	for _, c := range groups {
		sum.survived += c.survived
		sum.lost += c.lost
		if c.lost > outlier.lost || c.lost == outlier.lost && c.survived > outlier.survived {
			outlier = c
		}
	}
	return survivalCount{sum.survived - outlier.survived, sum.lost - outlier.lost}
}

// bucketIndex returns the index of the bucket for an idle time, or -1 if the time is below all buckets.
func bucketIndex(idle time.Duration) int {
	i, exact := slices.BinarySearch(idleBuckets[:], idle)
	if !exact {
		i--
	}
	return i
}

// IdleBucket returns the lower bound of the bucket for an idle time, or 0 if the time is below all buckets.
func IdleBucket(idle time.Duration) time.Duration {
	if i := bucketIndex(idle); i >= 0 {
		return idleBuckets[i]
	}
	return 0
}

// AddReport counts a client's report: how many connections survived an idle time of about this length, and
// how many were lost. It ignores idle times below all buckets.
func (t *IdleStats) AddReport(clientHash uint64, idle time.Duration, survived, lost int) {
	bucket := bucketIndex(idle)
	if bucket < 0 || survived < 0 || lost < 0 {
		return
	}
	c := &t.counts[bucket][clientHash%clientGroups]
	c.survived += float32(survived)
	c.lost += float32(lost)
	if total := c.total(); total > maxSamplesPerGroup {
		c.survived *= maxSamplesPerGroup / total
		c.lost *= maxSamplesPerGroup / total
	}
}

// MaxSafeInterval returns the longest idle time that nearly all connections survive, or 0 if there aren't
// enough reports. previous is its last result.
//
// The search goes up and ends at the first bucket that isn't safe, because longer idle times can't be better.
// If no shorter bucket has enough reports, the result is the bucket before the unsafe one.
func (t *IdleStats) MaxSafeInterval(previous time.Duration) time.Duration {
	best := time.Duration(0)
	for i, s := range idleBuckets {
		c := sumWithoutOutlier(&t.counts[i])
		if c.total() < minSamples {
			continue
		}
		samplesPerLoss := float32(samplesPerLossToRaise)
		if s <= previous {
			samplesPerLoss = samplesPerLossToKeep
		}
		if c.lost*samplesPerLoss > c.total() {
			if best == 0 {
				best = idleBuckets[max(i-1, 0)]
			}
			return best
		}
		best = s
	}
	return best
}
