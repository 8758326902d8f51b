package failover

import (
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/policy"
)

func TestWhichFailoversCloseSessions(t *testing.T) {
	now := time.Unix(1e9, 0)
	earlier := func(reason v1alpha1.FailoverReason) (all []*v1alpha1.Failover) {
		for _, ago := range []time.Duration{time.Minute, 2 * time.Minute} {
			fo := &v1alpha1.Failover{Spec: v1alpha1.FailoverSpec{Reason: reason}}
			fo.CreationTimestamp = metav1.NewTime(now.Add(-ago))
			fo.Status.Severed = &v1alpha1.Severed{Sessions: 1, LastAt: new(metav1.NewMicroTime(now.Add(-ago)))}
			all = append(all, fo)
		}
		return all
	}
	after := func(d time.Duration, hasStalled bool) v1alpha1.SessionOrder {
		return v1alpha1.SessionOrder{PerSecond: 10, After: &metav1.Duration{Duration: d}, HasStalled: hasStalled}
	}
	const hang, slow, drain = v1alpha1.FailoverOverloaded, v1alpha1.FailoverSlow, v1alpha1.FailoverDrain
	for name, c := range map[string]struct {
		reason     v1alpha1.FailoverReason
		in         SessionInput
		isOff      bool
		stalledFor time.Duration
		closed     int32
		want       v1alpha1.SessionOrder
	}{
		"a stall of 3 s":                       {reason: hang, stalledFor: 3 * time.Second, want: after(4*time.Second, false)},
		"a stall of 5 s":                       {reason: hang, stalledFor: 5 * time.Second, want: after(4*time.Second, true)},
		"a hang without the setting":           {reason: hang, stalledFor: time.Minute, isOff: true},
		"a pod that only fails requests":       {reason: hang, in: SessionInput{OnlyFailsRequests: true}},
		"a pod that is a bit slow":             {reason: slow},
		"a pod that is far slower":             {reason: slow, in: SessionInput{IsFarSlower: true}, want: after(time.Second, false)},
		"one that gets quicker as they go":     {reason: v1alpha1.FailoverSurplus, closed: 3, want: after(time.Second, false)},
		"peers without room":                   {reason: hang, stalledFor: time.Minute, in: SessionInput{Fit: policy.DoesNotFit}},
		"peers that may lack room":             {reason: hang, in: SessionInput{Fit: policy.MayFit}, want: v1alpha1.SessionOrder{PerSecond: 3, After: &metav1.Duration{Duration: 4 * time.Second}}},
		"a user's drain to peers without room": {reason: drain, in: SessionInput{Fit: policy.DoesNotFit}, want: v1alpha1.SessionOrder{PerSecond: 10}},
		"the third move":                       {reason: hang, stalledFor: time.Minute, in: SessionInput{Siblings: earlier(slow)}},
		"the third, with an unready pod's":     {reason: hang, in: SessionInput{Siblings: earlier(slow)[:1], HaveLeftUnreadyPod: true}},
		"a hang after two drains":              {reason: hang, in: SessionInput{Siblings: earlier(drain)}, want: after(4*time.Second, false)},
		"a user's drain of a hung pod":         {reason: drain, stalledFor: 5 * time.Second, want: v1alpha1.SessionOrder{PerSecond: 10, HasStalled: true}},
		"a user's drain, even as the third":    {reason: drain, in: SessionInput{Siblings: earlier(hang)}, want: v1alpha1.SessionOrder{PerSecond: 10}},
	} {
		fo := &v1alpha1.Failover{Spec: v1alpha1.FailoverSpec{Reason: c.reason}}
		fo.CreationTimestamp, fo.Spec.Clients = metav1.NewTime(now), 30
		in := StepInput{Now: now, Sever: SeverInput{Sessions: c.in}, SevererReport: &v1alpha1.Severed{Sessions: c.closed}}
		in.Sever.Sessions.MayMove, in.Sever.Sessions.Deadline = !c.isOff, 4*time.Second
		if c.stalledFor > 0 {
			in.Sever.StalledSince = now.Add(-c.stalledFor)
		}
		if diff := cmp.Diff(c.want, in.sessionOrder(fo, 10)); diff != "" {
			t.Errorf("%s (-want +got):\n%s", name, diff)
		}
	}
}

func TestASampleDecidesWhetherTheOtherSessionsFollow(t *testing.T) {
	now := time.Unix(1e9, 0)
	const (
		asSlow, quicker, judged = policy.SampleIsAsSlow, policy.SampleIsFarQuicker, policy.SessionSampleTime
		all                     = 30
	)
	for name, c := range map[string]struct {
		in        SessionInput
		closed    int32 // as a sample
		closedAgo time.Duration
		want      int32 // how many sessions the severer may close in all
	}{
		"the peers are idle":                 {in: SessionInput{NeedsSample: true}, want: 3},
		"only newcomers' handshakes":         {in: SessionInput{Sample: quicker}},
		"the sample's handshakes were quick": {in: SessionInput{IsFarSlower: true, Sample: quicker}, closed: 3, closedAgo: 5 * time.Second, want: 3},
		"the sample gets quick answers":      {in: SessionInput{NeedsSample: true, Sample: quicker}, closed: 3, closedAgo: judged, want: all},
		"the sample waits as long as before": {in: SessionInput{NeedsSample: true, Sample: asSlow}, closed: 3, closedAgo: judged},
		"the sample has come back":           {in: SessionInput{NeedsSample: true}, closed: 3, closedAgo: judged, want: 6},
		"the second sample has come back":    {in: SessionInput{NeedsSample: true}, closed: 6, closedAgo: judged},
		"no session is left for a second":    {in: SessionInput{NeedsSample: true}, closed: 3, closedAgo: 2 * judged},
	} {
		fo, in := sampledFailover(now, c.closed, c.closedAgo)
		in.Sever.Sessions = c.in
		in.Sever.Sessions.MayMove = true
		order := in.sessionOrder(fo, 10)
		got := order.SampleSize
		if got == 0 && order.PerSecond > 0 {
			got = all
		}
		if got != c.want {
			t.Errorf("%s: the severer may close %d sessions, want %d", name, got, c.want)
		}
	}
}

func TestAPauseDoesNotEndTheWaitForASample(t *testing.T) {
	fo, in := sampledFailover(time.Unix(1e9, 0), 3, time.Second)
	in.Sever.Sessions = SessionInput{MayMove: true, Sample: policy.SampleIsFarQuicker}
	fo.Status.Sever.Sessions = in.sessionOrder(fo, 0)
	if paused, resumed := fo.Status.Sever.Sessions, in.sessionOrder(fo, 10); paused.PerSecond != 0 || resumed.SampleSize != 3 {
		t.Errorf("the order is %+v during the pause, and %+v after it", paused, resumed)
	}
}

// sampledFailover returns the Failover for the surplus of a pod with 30 sessions, which has closed some as a sample.
func sampledFailover(now time.Time, closed int32, ago time.Duration) (*v1alpha1.Failover, StepInput) {
	fo := &v1alpha1.Failover{Spec: v1alpha1.FailoverSpec{Reason: v1alpha1.FailoverSurplus, Clients: 30, Keep: new(int32(15)), Count: new(int32(30))}}
	fo.Status.Sever = &v1alpha1.SeverOrder{Sessions: v1alpha1.SessionOrder{SampleSize: closed}}
	return fo, StepInput{Now: now, SevererReport: &v1alpha1.Severed{Sessions: closed, LastAt: new(metav1.NewMicroTime(now.Add(-ago)))}}
}

func TestARoundMovesSessionsOnlyBeyondASample(t *testing.T) {
	for name, c := range map[string]struct {
		order                       v1alpha1.SessionOrder
		closed                      int32
		awaitsSample, movesSessions bool
	}{
		"none is closed yet":         {order: v1alpha1.SessionOrder{PerSecond: 3}},
		"the first of a full move":   {order: v1alpha1.SessionOrder{PerSecond: 3}, closed: 1, movesSessions: true},
		"a full move is on hold":     {closed: 7, movesSessions: true},
		"a sample is closed":         {order: v1alpha1.SessionOrder{PerSecond: 3, SampleSize: 3}, closed: 3, awaitsSample: true},
		"a sample has shown no gain": {closed: 3},
	} {
		fo := &v1alpha1.Failover{Spec: v1alpha1.FailoverSpec{Reason: v1alpha1.FailoverSurplus, Clients: 30, Keep: new(int32(15)), Count: new(int32(30))}}
		fo.Status.Sever, fo.Status.Severed = &v1alpha1.SeverOrder{Sessions: c.order}, &v1alpha1.Severed{Port: 8080, Sessions: c.closed}
		got := RebalanceProgressOf(time.Unix(1e9, 0), []*v1alpha1.Failover{fo}, false, nil)
		if got.AwaitsSample != c.awaitsSample || got.MovesSessions != c.movesSessions {
			t.Errorf("%s: got %+v", name, got)
		}
	}
}

func TestAFailoverThatHasClosedSessionsIsKeptWhileItCounts(t *testing.T) {
	closedAt := time.Unix(1e9, 0)
	fo := &v1alpha1.Failover{}
	fo.Status.Severed = &v1alpha1.Severed{Sessions: 1, LastAt: new(metav1.NewMicroTime(closedAt))}
	owned := Owned{aboveLimit: []*v1alpha1.Failover{fo, {}}}
	for age, want := range map[time.Duration]int{9 * time.Minute: 1, 10 * time.Minute: 2} {
		if got := owned.Prune(closedAt.Add(age), func(*v1alpha1.Failover) bool { return false }); len(got) != want {
			t.Errorf("after %v, %d Failovers are deleted, want %d", age, len(got), want)
		}
	}
}
