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
