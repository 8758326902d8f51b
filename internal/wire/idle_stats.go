package wire

import (
	"slices"
	"time"
)

// This file suggests a heartbeat interval for a network. Clients report for how long their connections
// were idle, and whether the connections survived.

// idleTimeBucketBounds are the lower bounds of the buckets that group idle times by their length.
var idleTimeBucketBounds = [...]time.Duration{
	30 * time.Second, time.Minute, 90 * time.Second, 2 * time.Minute, 3 * time.Minute, 4 * time.Minute, 270 * time.Second,
	5 * time.Minute, 6 * time.Minute, 8 * time.Minute, 10 * time.Minute, 15 * time.Minute, 20 * time.Minute, 30 * time.Minute,
	time.Hour, 2 * time.Hour, 4 * time.Hour, 8 * time.Hour,
}

const (
	// numClientHashGroups is the number of groups that clients are hashed into. Counting by group needs less memory
	// than counting each client.
	numClientHashGroups = 64
	// maxSamplesPerGroup caps the number of connections that one group of clients contributes to an idle-time
	// bucket. Above the cap, the group's counts are scaled down, so that old reports lose weight.
	maxSamplesPerGroup = 32
	// minSamplesPerBucket is the number of connections that must be reported for an idle-time bucket before
	// its loss rate is trusted. The outlier group doesn't count (see sumWithoutOutlier), so at least eight
	// clients must report. A loss rate of 1 % then shows as two lost connections.
	minSamplesPerBucket = 200
	// An idle time becomes safe if at most one in 100 connections was lost. It stays safe while at most one
	// in 50 is lost. This hysteresis keeps the advised interval from changing by chance.
	samplesPerLossToBecomeSafe, samplesPerLossToStaySafe = 100, 50
)

// IdleStats counts, for one network, how many connections survived each idle time. It takes 9 KiB, and its
// zero value is empty.
type IdleStats struct {
	countsByBucketAndGroup [len(idleTimeBucketBounds)][numClientHashGroups]connSurvivalCount
}

// connSurvivalCount counts the connections that survived an idle time, and those that were lost. The counts are
// floats because they are scaled down over time.
type connSurvivalCount struct{ survived, lost float32 }

func (c connSurvivalCount) total() float32 { return c.survived + c.lost }

// sumWithoutOutlier adds up the counts of all client groups except one outlier, so that a single client can't
// determine the result. The outlier is the group that lost the most connections or, in a tie, the group with
// the most reports.
func sumWithoutOutlier(groups *[numClientHashGroups]connSurvivalCount) connSurvivalCount {
	var sum, outlier connSurvivalCount
	for _, c := range groups {
		sum.survived += c.survived
		sum.lost += c.lost
		if c.lost > outlier.lost || c.lost == outlier.lost && c.survived > outlier.survived {
			outlier = c
		}
	}
	return connSurvivalCount{sum.survived - outlier.survived, sum.lost - outlier.lost}
}

// bucketIndex returns the index of the bucket for an idle time, or -1 if the time is below all buckets.
func bucketIndex(idle time.Duration) int {
	i, exact := slices.BinarySearch(idleTimeBucketBounds[:], idle)
	if !exact {
		i--
	}
	return i
}

// IdleBucketLowerBound returns the lower bound of the bucket for an idle time, or 0 if the time is below all buckets.
func IdleBucketLowerBound(idle time.Duration) time.Duration {
	if i := bucketIndex(idle); i >= 0 {
		return idleTimeBucketBounds[i]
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
	c := &t.countsByBucketAndGroup[bucket][clientHash%numClientHashGroups]
	c.survived += float32(survived)
	c.lost += float32(lost)
	if total := c.total(); total > maxSamplesPerGroup {
		c.survived *= maxSamplesPerGroup / total
		c.lost *= maxSamplesPerGroup / total
	}
}

// MaxSafeInterval returns the longest idle time that nearly all connections survive, or 0 if there aren't
// enough reports. previous is the result of the last call.
//
// It examines the idle-time buckets from shortest to longest, and stops at the first one that loses too many
// connections. If no shorter bucket has enough reports, it returns the bucket just below that one.
func (t *IdleStats) MaxSafeInterval(previous time.Duration) time.Duration {
	best := time.Duration(0)
	for i, s := range idleTimeBucketBounds {
		c := sumWithoutOutlier(&t.countsByBucketAndGroup[i])
		if c.total() < minSamplesPerBucket {
			continue
		}
		samplesPerLoss := float32(samplesPerLossToBecomeSafe)
		if s <= previous {
			samplesPerLoss = samplesPerLossToStaySafe
		}
		if c.lost*samplesPerLoss > c.total() {
			if best == 0 {
				best = idleTimeBucketBounds[max(i-1, 0)]
			}
			return best
		}
		best = s
	}
	return best
}
