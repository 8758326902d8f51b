package policy

import (
	"time"

	"github.com/rollcall-dev/rollcall/internal/wire"
)

// These are multiples of the mean over all pods.
const (
	// A busy pod has a surplus if it gives over surplusRatio times as many answers. For any other pod, a surplus
	// hardly explains long waits, so it must reach lightSurplusRatio.
	surplusRatio, lightSurplusRatio = 1.25, 1.75
	// A pod at its limit can't give more answers. So a busy pod also has a surplus with minLoadRatio times the load,
	// unless it gives fewer than minAnswerRatio times as many answers.
	minLoadRatio, minAnswerRatio = 1.15, 0.9
)

// AddShare notes whether a pod gives fewer or far quicker answers than the others, so that a slow pod can be compared with
// such pods alone. If MayHaveSlowPod, call it for every pod after FollowWaits.
func (s *Service) AddShare(p Pod) {
	if !p.sharesLoad() {
		return
	}
	if s.isSuddenlyQuick(&p.Requests.Times) {
		s.suddenlyQuick += p.Requests.Times.Count
	}
	if surplusRatio*float64(p.Requests.Times.Count*s.traffic.pods) < float64(s.traffic.answers) {
		s.underused = s.underused.plus(&p, 1)
	}
}

// surplusOf returns WaitComparison.Load and AnswersMost for one of the pods.
//
// The pod's share of the answers understates its load, because it answers no more than it can. Its share of the waiting
// time overstates the load, because a weak pod has long waits without any surplus. Between the two, its share of the
// connections decides.
func (t Traffic) surplusOf(p *Pod, peers Traffic) (load float64, answersMost bool) {
	ratioToMean := func(own, all int64) float64 { return float64(own) * float64(t.pods) / float64(max(1, all)) }
	answers := ratioToMean(int64(p.Requests.Times.Count), int64(t.answers))
	waited := ratioToMean(int64(p.Requests.Times.Total()), int64(t.waited))
	load = max(answers, min(ratioToMean(int64(p.Connections), int64(t.connections)), waited))
	switch isBusy := peers.wouldBeBusyWith(p.Requests.Times.Count); {
	case answers > lightSurplusRatio, isBusy && answers > surplusRatio:
		return load, true
	case isBusy && answers >= minAnswerRatio && load >= minLoadRatio:
		return load, false
	}
	return 0, false
}

// wouldBeBusyWith reports whether that many requests could cause a queue on one of these pods. That is so if they would
// take half of a single worker's time, or half of the CPU time that the pod can use.
func (t Traffic) wouldBeBusyWith(requests int) bool {
	wait := t.wait() + time.Millisecond // the kernel rounds each wait down
	return 2*time.Duration(requests)*wait >= wire.RequestWindow || 2*requests*t.cpuPercent > 100*t.answers
}
