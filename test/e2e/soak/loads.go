package main

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"time"
)

type period struct{ from, to time.Time }

func (p period) overlaps(other period) bool {
	return p.from.Before(other.to) && other.from.Before(p.to)
}

// tally counts runs of a load. A run fails if any of its clients sees an error.
type tally struct{ passed, failed int }

func (t *tally) add(result string) {
	if result == "passed" {
		t.passed++
	} else {
		t.failed++
	}
}

func (t tally) total() int { return t.passed + t.failed }

// String formats the tally for a table.
func (t tally) String() string { return fmt.Sprintf("%d of %d", t.passed, t.total()) }

// isWorseThan reports whether the share of failed runs is more than three standard deviations above the twin's, if a
// failure is as likely on one side as on the other.
func (t tally) isWorseThan(twin tally) bool {
	if t.total() == 0 || twin.total() == 0 {
		return false
	}
	n, m := float64(t.total()), float64(twin.total())
	share := float64(t.failed+twin.failed) / (n + m)
	return float64(t.failed)/n-float64(twin.failed)/m > 3*math.Sqrt(share*(1-share)*(1/n+1/m))
}

// loads are the runs of a program's load on one side. A rollout breaks connections on both sides, and a run can then
// fail at once. So the number of runs in rollouts is mostly chance.
type loads struct {
	betweenRollouts, inRollouts tally
	// errors has the end of what the clients have printed, for each run that has failed between rollouts.
	errors []string
}

// maxErrorLines is how many lines of a failed run are kept.
const maxErrorLines = 15

// countLoads reads the log of the function load_for_ever in programs/soak/run.
func countLoads(log string, rollouts []period) (l loads) {
	var printed []string
	for line := range strings.Lines(log) {
		var result string
		var from, to int64
		if _, err := fmt.Sscanf(line, "soak: the run from %d to %d has %s", &from, &to, &result); err != nil {
			printed = append(printed, line)
			continue
		}
		switch isInRollout := slices.ContainsFunc(rollouts, period{time.UnixMicro(from), time.UnixMicro(to)}.overlaps); {
		case isInRollout:
			l.inRollouts.add(result)
		case result != "passed":
			l.errors = append(l.errors, time.UnixMicro(to).Format(time.TimeOnly)+"\n"+strings.Join(printed[max(0, len(printed)-maxErrorLines):], ""))
			fallthrough
		default:
			l.betweenRollouts.add(result)
		}
		printed = nil
	}
	return l
}
