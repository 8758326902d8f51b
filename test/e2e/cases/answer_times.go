package main

import (
	"errors"
	"slices"
	"time"
)

// reliefTime is how long after a fault the answers must be quick again.
const reliefTime = 20 * time.Second

// answerTimes are the durations of the requests that began at least reliefTime after the fault, and didn't fail.
type answerTimes []time.Duration

// answerTimesOf reads the events of one group. A request that is still open counts with its time so far.
func (sc scoring) answerTimesOf(all []event) (times answerTimes) {
	askedAt := map[int]time.Time{}
	for _, e := range all {
		if e.at.Sub(sc.faultAt) < reliefTime || e.at.After(sc.until) {
			continue
		}
		if since, isOpen := askedAt[e.client]; isOpen && e.kind == "gets" {
			times = append(times, e.at.Sub(since))
		}
		delete(askedAt, e.client)
		if e.kind == "asks" {
			askedAt[e.client] = e.at
		}
	}
	for _, since := range askedAt {
		times = append(times, sc.until.Sub(since))
	}
	return times
}

// percentile returns the shortest time within which this percentage of the requests has ended. Without any request,
// that is never.
func (t answerTimes) percentile(percent int) time.Duration {
	if len(t) == 0 {
		return never
	}
	return slices.Sorted(slices.Values(t))[(len(t)*percent+99)/100-1]
}

// percentOver returns the percentage of the requests that took longer than limit. Without any request, all clients
// wait for older ones, so that is 100.
func (t answerTimes) percentOver(limit time.Duration) float64 {
	if len(t) == 0 {
		return 100
	}
	late := slices.DeleteFunc(slices.Clone(t), func(d time.Duration) bool { return d <= limit })
	return 100 * float64(len(late)) / float64(len(t))
}

// mostMovesOf returns how often a client of one group has changed its server, at most.
func (sc scoring) mostMovesOf(all []event) (most int) {
	servers, moves := map[int]string{}, map[int]int{}
	for _, e := range all {
		if e.kind != "gets" || e.at.After(sc.until) {
			continue
		}
		if last := servers[e.client]; last != "" && last != e.text && e.at.After(sc.from) {
			moves[e.client]++
			most = max(most, moves[e.client])
		}
		servers[e.client] = e.text
	}
	return most
}

// lateInTwin makes sure that the fault is real: at least 5 % of the twin's answers take longer than limit.
func lateInTwin(limit time.Duration) expectation {
	return expectation{"a real fault", func(o *outcome) error {
		late := o.twin.answerTimes.percentOver(limit)
		return unless(late >= 5, "only %.1f %% of the twin's answers took over %v, so the case has tested nothing", late, limit)
	}}
}

// relieved demands that answers that take longer than limit are at most a fifth as frequent as in the twin. A fixed
// percentile would depend on how many clients the victim happens to have.
func relieved(limit time.Duration) expectation {
	return expectation{"quick again", func(o *outcome) error {
		w, t := o.watched.answerTimes.percentOver(limit), o.twin.answerTimes.percentOver(limit)
		return errors.Join(lateInTwin(limit).check(o), unless(w <= t/5, "%.1f %% of the answers took over %v, in the twin %.1f %%", w, limit, t))
	}}
}

// movesAtMost demands that Rollcall doesn't chase a client from pod to pod.
func movesAtMost(times int) expectation {
	return expectation{"chases no client", func(o *outcome) error {
		return unless(o.watched.mostMoves <= times, "a client changed its pod %d times, want at most %d", o.watched.mostMoves, times)
	}}
}
