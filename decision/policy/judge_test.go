package policy

import (
	"testing"
	"time"
)

// atSecond returns a time of a test.
func atSecond(n float64) time.Time {
	return time.Unix(1000, 0).Add(time.Duration(n * float64(time.Second)))
}

func workingPod() Pod {
	return Pod{IsPeer: true, IsReachable: true, IsMeasured: true, HasTraffic: true}
}

func TestAPodIsJudgedBesideItsPeers(t *testing.T) {
	working, silent, lost := workingPod(), workingPod(), workingPod()
	silent.Unanswered, silent.Silence, lost.IsReachable = MinUnanswered, 8*time.Second, false
	current, hang := Kernel{IsCurrent: true}, Kernel{IsCurrent: true, ShowsHang: true, Since: atSecond(0)}
	early := Kernel{IsCurrent: true, ShowsHang: true, IsEarly: true, Since: atSecond(0)}
	waiting, idle, oftenStalled := workingPod(), workingPod(), workingPod()
	waiting.Waiting, idle.HasTraffic, oftenStalled.ShortStallEndedAt = 1, false, atSecond(-60)
	lostProbes := Probes{LostSince: atSecond(0), Round: 3 * time.Second}
	for _, c := range []struct {
		name     string
		e        Evidence
		peer     Pod
		want     Failure
		provenAt time.Time
	}{
		{name: "it alone is silent", e: Evidence{Pod: silent, Kernel: current}, peer: working, want: Silent},
		{name: "its peer is silent too", e: Evidence{Pod: silent, Kernel: current}, peer: silent},
		{name: "a late severer begins no failure", e: Evidence{Pod: silent}, peer: working},
		{name: "a late severer ends no failure", e: Evidence{Pod: silent, WasSilent: true}, peer: working, want: Silent},
		{name: "a progress probe outranks a silence", e: Evidence{Pod: silent, Kernel: current, Probes: Probes{IncludeProgress: true}}, peer: working},
		{name: "unanswered probes outrank a silence", e: Evidence{Pod: silent, Kernel: current, Probes: Probes{AreUnanswered: true}}, peer: working},
		{name: "a hung process outranks a silence", e: Evidence{Pod: silent, Kernel: Kernel{IsCurrent: true, ShowsHungProcess: true}}, peer: working},
		{name: "the kernel alone fails no pod with probes", e: Evidence{Pod: working, Kernel: hang}, peer: working},
		{name: "it gets no probes and doesn't read", e: Evidence{Pod: silent, Kernel: hang, Probes: Probes{AreOff: true}}, peer: working, want: NotReading, provenAt: atSecond(1.5)},
		{name: "it alone ignores many requests", e: Evidence{Pod: waiting, Kernel: early, HandsOver: true}, peer: working, want: NotReading, provenAt: atSecond(0.5)},
		{name: "it ignores many, and they can't be handed over", e: Evidence{Pod: waiting, Kernel: early}, peer: working},
		{name: "it ignores many, and clients wait for its peer too", e: Evidence{Pod: waiting, Kernel: early, HandsOver: true}, peer: waiting},
		{name: "it ignores many, and its peer is idle", e: Evidence{Pod: waiting, Kernel: early, HandsOver: true}, peer: idle},
		{name: "it ignores many, and its peer has just had a short stall", e: Evidence{Pod: waiting, Kernel: early, HandsOver: true}, peer: oftenStalled},
		{name: "an early report alone fails a pod without probes no sooner", e: Evidence{Pod: waiting, Kernel: early, Probes: Probes{AreOff: true}}, peer: waiting, want: NotReading, provenAt: atSecond(2.5)},
		{name: "it alone is unreachable", e: Evidence{Pod: lost, Probes: lostProbes}, peer: working, want: CutOff, provenAt: atSecond(7)},
		{name: "its peer is unreachable too", e: Evidence{Pod: lost, Probes: lostProbes}, peer: lost},
		{name: "it is unreachable and has no severer", e: Evidence{Probes: lostProbes}, peer: working},
	} {
		var s Service
		s.Add(c.e.Pod)
		s.Add(c.peer)
		if got, at := s.Judge(&c.e); got != c.want || !at.Equal(c.provenAt) {
			t.Errorf("%s: got failure %d at %v, want %d at %v", c.name, got, at, c.want, c.provenAt)
		}
	}
}
