package policy

import (
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/internal/wire"
)

func TestAnIdlePodAfterARolloutMakesNoOtherSlow(t *testing.T) {
	busyFor := func(wait time.Duration) Pod {
		times := wire.AnswerTimes{Count: 230, Typical: wait, OthersTypical: wait}
		return Pod{IsPeer: true, IsInService: true, AreRequestsCounted: true, Connections: 30, Requests: requests{Ended: 230, Times: times}}
	}
	busy := busyFor(300 * time.Millisecond)
	// Each letter is a pod: busy, with a queue, idle, or terminating.
	kinds := map[rune]Pod{
		'b': busy, 'q': busyFor(time.Second), 'i': {IsPeer: true, IsInService: true, AreRequestsCounted: true},
		't': {IsTerminating: true, Requests: busy.Requests},
	}
	for name, c := range map[string]struct {
		steps []string // 20 s apart
		want  bool
	}{
		"a rollout":                  {[]string{"bbb", "bbti", "bbtti", "bbi", "bbi", "bbi", "bbi"}, false},
		"a StatefulSet's rollout":    {[]string{"bbb", "bbt", "bb", "bbi", "bbi", "bbi"}, false},
		"all pods are recreated":     {[]string{"bbb", "ttt", "", "bii", "bii", "bii"}, false},
		"the busy pods get a queue":  {[]string{"bbb", "bbti", "qqi", "qqti", "qqi"}, true},
		"a scale-up as a pod ends":   {[]string{"bbb", "bbt", "bbtiii", "bbiii"}, true},
		"a scale-up":                 {[]string{"bb", "bbi"}, true},
		"a scale-up after a rollout": {[]string{"bb", "bti", "bb", "bb", "bbi"}, true},
	} {
		var rollout Rollout
		standsOut := false
		for i, pods := range c.steps {
			var s Service
			for _, add := range []func(Pod){s.Add, s.AddShare} {
				for _, kind := range pods {
					add(kinds[kind])
				}
			}
			now := time.Unix(int64(20*i), 0)
			rollout = s.FollowRollout(now, rollout)
			for _, kind := range pods {
				standsOut = standsOut || s.NextSlowness(now, Slowness{}, new(kinds[kind]), false).ArePeersIdle
			}
		}
		if standsOut != c.want {
			t.Errorf("%s: a pod stands out: %t", name, standsOut)
		}
	}
}

func TestABusyPeerDoesNotDelayTheVerdictAfterAScaleUp(t *testing.T) {
	idle := Pod{IsPeer: true, IsInService: true, AreRequestsCounted: true}
	busyFor := func(wait time.Duration, connections int) Pod {
		p, times := idle, wire.AnswerTimes{Count: 100, Typical: wait, OthersTypical: wait}
		for i := range times.Late {
			if wait > wire.LateLimit(i) {
				times.Late[i] = 100
			}
		}
		p.Connections, p.Requests = connections, requests{Ended: 100, Times: times}
		return p
	}
	for peerWait, wantIdle := range map[time.Duration]bool{800 * time.Millisecond: true, 100 * time.Millisecond: false} {
		var s Service
		full := busyFor(2*time.Second, 21)
		for _, add := range []func(Pod){s.Add, s.AddShare} {
			for _, p := range []Pod{full, busyFor(peerWait, 11), idle, idle} {
				add(p)
			}
		}
		first := s.NextSlowness(time.Unix(0, 0), Slowness{}, &full, false)
		if got := s.NextSlowness(time.Unix(0, 0).Add(minSlowTime), first, &full, false); !got.IsSlow || got.ArePeersIdle != wantIdle {
			t.Errorf("beside a peer with waits of %v: got %+v, want a slow pod, and ArePeersIdle=%t", peerWait, got, wantIdle)
		}
	}
}
