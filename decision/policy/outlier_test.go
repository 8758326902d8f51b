package policy

import (
	"math/rand/v2"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/internal/wire"
)

type requests = wire.RequestCounts

func compareWith(own, peers requests, countsErrors bool) Comparison {
	var s Service
	pod := Pod{IsPeer: true, Requests: own}
	s.Add(pod)
	s.Add(Pod{IsPeer: true, Requests: peers})
	s.Add(Pod{Requests: requests{Ended: 1000, Dropped: 1000}}) // a failed pod is no peer
	return s.CompareRequests(pod, countsErrors)
}

// ofManyClients spreads the failures evenly.
func ofManyClients(r requests) requests {
	r.OthersEnded, r.OthersFailed = r.Ended, r.Failed()
	return r
}

var rejecting = requests{Ended: 230, Rejections: wire.Rejections{Count: 225, HitMostClients: true}, FailsNearlyAll: true}

func emptyCalls(wait time.Duration) requests {
	return ofManyClients(requests{Ended: 60, Errors: 30, SpeaksGRPC: true, DoMostClientsFail: true, Times: wire.AnswerTimes{Typical: wait}})
}

func rateLimited(hitsMostClients bool) requests {
	return requests{Ended: 230, Rejections: wire.Rejections{Count: 60, RateLimited: 60, HitMostClients: hitsMostClients}}
}

func TestWhichPodsStandOut(t *testing.T) {
	healthy := requests{Ended: 230}
	for _, c := range []struct {
		name               string
		own, peers         requests
		countsErrors, want bool
	}{
		{"clients time out", ofManyClients(requests{Ended: 60, Abandoned: 41}), healthy, false, true},
		{"the server drops requests", ofManyClients(requests{Ended: 60, Dropped: 12}), healthy, false, true},
		{"errors count on request", ofManyClients(requests{Ended: 60, Errors: 60}), healthy, true, true},
		{"so does 503", ofManyClients(requests{Ended: 60, Shed: 60}), healthy, true, true},
		{"errors don't count by default", ofManyClients(requests{Ended: 60, Errors: 30, Shed: 30}), healthy, false, false},
		{"it sheds most of its share", ofManyClients(requests{Ended: 230, Shed: 150}), healthy, true, true},
		{"it sheds only an excess", ofManyClients(requests{Ended: 400, Shed: 170}), healthy, true, false},
		{"an ingress may hide one tenant", ofManyClients(requests{Ended: 230, Shed: 150, MayHideTenants: true}), healthy, true, false},
		{"it sheds all behind an ingress", ofManyClients(requests{Ended: 230, Shed: 230, MayHideTenants: true, FailsNearlyAll: true}), healthy, true, true},
		{"the peers limit one tenant", ofManyClients(requests{Ended: 60, Errors: 30}), requests{Ended: 230, Shed: 90, ShedOfOneClient: 90}, true, true},
		{"the peers refuse more than the pod loses", ofManyClients(requests{Ended: 60, Abandoned: 20}), requests{Ended: 230, Rejections: wire.Rejections{Count: 200}}, false, false},
		{"the pod limits a second tenant", ofManyClients(requests{Ended: 60, Shed: 30}), requests{Ended: 230, Shed: 90, ShedOfOneClient: 90}, true, false},
		{"a cache times out", ofManyClients(requests{Ended: 60, Abandoned: 30, Rejections: wire.Rejections{Count: 29}}), rejecting, true, true},
		{"the peers may redirect before they get as far as a 404", requests{Ended: 60, Rejections: wire.Rejections{Count: 30, HitMostClients: true}}, healthy, true, false},
		{"nearly all requests get a 4xx", rejecting, healthy, true, true},
		{"4xx doesn't count by default", rejecting, healthy, false, false},
		{"half of the gRPC calls get no message", emptyCalls(0), healthy, true, true},
		{"only the pod gets as far as NOT_FOUND", emptyCalls(time.Second), healthy, true, false},
		{"a few clients get a 4xx", requests{Ended: 60, Rejections: wire.Rejections{Count: 50}}, healthy, true, false},
		{"four requests fail", ofManyClients(requests{Ended: 4, Abandoned: 4}), healthy, false, false},
		{"a tenth fails", ofManyClients(requests{Ended: 1000, Abandoned: 100}), healthy, false, false},
		{"the peers fail too", ofManyClients(requests{Ended: 600, Abandoned: 400}), requests{Ended: 2300, Errors: 400}, false, false},
		{"the peers are idle", ofManyClients(requests{Ended: 60, Abandoned: 60}), requests{}, false, false},
		{"the peers have had two requests", ofManyClients(requests{Ended: 60, Abandoned: 60}), requests{Ended: 2}, false, false},
		{"users leave long polls", ofManyClients(requests{Ended: 60, Abandoned: 40, AnsweredAsLate: 10}), healthy, false, false},
		{"the peers answer long polls", ofManyClients(requests{Ended: 12, Abandoned: 12, AbandonedAfter: 9 * time.Second}), requests{Ended: 2300, UsualWait: 32 * time.Second}, false, false},
		{"one client has all failures", requests{Ended: 160, Errors: 100, OthersEnded: 60, OthersFailed: 1}, healthy, true, false},
		{"the only client has one connection", requests{Ended: 100, Errors: 100}, healthy, true, false},
	} {
		if got := compareWith(c.own, c.peers, c.countsErrors).standsOut(); got != c.want {
			t.Errorf("%s: got %t, want %t", c.name, got, c.want)
		}
	}
}

func TestWhichPodsAreFull(t *testing.T) {
	for name, c := range map[string]struct {
		requests requests
		want     bool
	}{
		"it sheds one request in a hundred":           {requests{Ended: 230, Shed: 3}, true},
		"it sheds a rare request":                     {requests{Ended: 230, Shed: 1}, false},
		"it limits one tenant":                        {requests{Ended: 230, Shed: 90, ShedOfOneClient: 90}, false},
		"it is at its rate limit":                     {rateLimited(true), true},
		"it answers one tenant with 429":              {rateLimited(false), false},
		"it answers a few 429s beside its usual 404s": {requests{Ended: 230, Rejections: wire.Rejections{Count: 60, RateLimited: 5, HitMostClients: true}}, false},
		"its clients begin to time out":               {requests{Ended: 230, Abandoned: 3}, true},
		"a rare client leaves":                        {requests{Ended: 230, Abandoned: 2}, false},
	} {
		if got := IsFull(c.requests); got != c.want {
			t.Errorf("%s: got %t, want %t", name, got, c.want)
		}
	}
}

func TestEqualPodsDontStandOutByChance(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 1))
	draw := func(ended int, share float64) Tally {
		tally := Tally{Ended: ended}
		for range ended {
			if random.Float64() < share {
				tally.Failed++
			}
		}
		return tally
	}
	for range 50000 {
		ended, share := 5+random.IntN(40), 0.4*random.Float64()
		if own, peers := draw(ended, share), draw(2*ended, share); own.isClearlyWorseThan(peers) {
			t.Fatalf("%+v stands out from %+v, although %.2f of all requests fail", own, peers, share)
		}
	}
}

// followedPod has a report for each second.
type followedPod struct {
	Outlier
	now time.Time
}

// runUntil returns how long it takes until HasFailed is as wanted, or limit.
func (p *followedPod) runUntil(hasFailed bool, limit time.Duration, report func(now time.Time) Comparison) (took time.Duration) {
	for ; took < limit; took += time.Second {
		if p.Outlier = p.Next(p.now, report(p.now)); p.HasFailed(p.now) == hasFailed {
			break
		}
		p.now = p.now.Add(time.Second)
	}
	return took
}

func failing(now time.Time) Comparison {
	return Comparison{Own: ofManyClients(requests{Ended: 60, Abandoned: 41, LastFailureMillis: now.UnixMilli()}), Peers: Tally{Ended: 230}, CanPeersHelp: true}
}

func unused(time.Time) Comparison { return Comparison{Peers: Tally{Ended: 290}, CanPeersHelp: true} }

func TestAnOutlierReturnsLaterEachTime(t *testing.T) {
	p := followedPod{now: time.Unix(1000, 0)}
	for _, minutes := range []time.Duration{1, 2, 4, 8, 16, 16} {
		failsAfter := p.runUntil(true, time.Hour, failing)
		if returnsAfter := p.runUntil(false, time.Hour, unused); failsAfter != 3*time.Second || returnsAfter != minutes*time.Minute {
			t.Errorf("it fails after %v and returns after %v, want 3s and %v", failsAfter, returnsAfter, minutes*time.Minute)
		}
	}
	if p.runUntil(true, 17*time.Minute, unused); p.Outlier != (Outlier{}) {
		t.Errorf("its failures aren't forgotten: %+v", p.Outlier)
	}
}

func TestOneBurstOfFailuresProvesNothing(t *testing.T) {
	p := followedPod{now: time.Unix(1000, 0)}
	burst := failing(p.now)
	if took := p.runUntil(true, time.Minute, func(time.Time) Comparison { return burst }); took < time.Minute {
		t.Errorf("it fails after %v", took)
	}
}

func TestAnOutlierStaysOutWhileItsKeptAliveClientsFail(t *testing.T) {
	p := followedPod{now: time.Unix(1000, 0)}
	p.runUntil(true, time.Hour, failing)
	if took := p.runUntil(false, time.Hour, failing); took < time.Hour || p.Delay != time.Minute {
		t.Errorf("it returns after %v, with the delay %v", took, p.Delay)
	}
}

func TestNotFoundNeitherFailsAPodNorHidesItsTimeouts(t *testing.T) {
	calls := func(empty, abandoned int, doMostClientsFail bool) requests {
		return ofManyClients(requests{Ended: 200, Errors: empty, Abandoned: abandoned, SpeaksGRPC: empty > 0, DoMostClientsFail: doMostClientsFail})
	}
	healthy, halfEmpty := calls(0, 0, false), calls(100, 0, true)
	for _, c := range []struct {
		name       string
		own, peers requests
		fails      bool
	}{
		{"a few clients ask for missing keys", calls(190, 0, false), healthy, false},
		{"all pods answer NOT_FOUND", halfEmpty, halfEmpty, false},
		{"one of them also times out", calls(50, 100, true), halfEmpty, true},
		{"one pod fails for all its clients", halfEmpty, healthy, true},
	} {
		var o Outlier
		for second := range int64(10) {
			now, pod := time.Unix(second, 0), Pod{Requests: c.own}
			pod.Requests.LastFailureMillis = now.UnixMilli()
			var s Service
			s.Add(pod)
			s.Add(Pod{IsPeer: true, Requests: c.peers})
			o = s.NextOutlier(now, o, pod, true)
		}
		if o.IsProven != c.fails {
			t.Errorf("%s: the pod fails: %t", c.name, o.IsProven)
		}
	}
}

func TestAnIngressIsNoLimitedTenant(t *testing.T) {
	if ingress, monitor := (Tally{1000, 400}), (Tally{Ended: 20}); ingress.IsSingledOutFrom(monitor) {
		t.Error("an ingress beside a monitor counts as one client")
	}
	if tenant, users := (Tally{13, 5}), (Tally{Ended: 150}); !tenant.IsSingledOutFrom(users) {
		t.Error("a tenant beside other users doesn't")
	}
}
