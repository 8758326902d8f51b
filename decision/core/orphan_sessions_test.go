package core

import (
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/assess"
	"github.com/rollcall-dev/rollcall/decision/cluster"
	"github.com/rollcall-dev/rollcall/decision/effect"
	"github.com/rollcall-dev/rollcall/decision/evidence"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// orphanCase describes what happens after a server was lost. Times are in seconds since then.
type orphanCase struct {
	name                                    string
	isAgent                                 bool
	goneAt                                  int // when the pod disappears; until then, the server may hold connections
	failoverUntil, arrivalsUntil, fullUntil int
	wantOfflineAt                           int
}

// The clients have an interval of 10 s, and so 30 s to reconnect. Agents have 3 s.
func TestOrphanIsOfflineOnceItHadTimeToReconnect(t *testing.T) {
	const never = 10000
	for _, c := range []orphanCase{
		{name: "the time starts when the server is lost", wantOfflineAt: 30},
		{name: "a client of a server that is gone doesn't wait for the Failover", failoverUntil: never, wantOfflineAt: 30},
		{name: "the end of the Failover doesn't restart the time of such a client", failoverUntil: 20, wantOfflineAt: 30},
		{name: "a client of a hung server waits for the Failover", goneAt: never, failoverUntil: 60, wantOfflineAt: 90},
		{name: "the time starts when a hung server ends", goneAt: 40, failoverUntil: never, wantOfflineAt: 70},
		{name: "the end of a hung server doesn't restart the time after its Failover", goneAt: 70, failoverUntil: 60, wantOfflineAt: 90},
		{name: "the time starts when the last other client has arrived", arrivalsUntil: 100, wantOfflineAt: 130},
		{name: "other clients delay it as long as the Failover runs", failoverUntil: never, arrivalsUntil: 600, wantOfflineAt: 630},
		{name: "other clients delay it by at most two minutes after the Failover", failoverUntil: 60, arrivalsUntil: never, wantOfflineAt: 210},
		{name: "the time starts when a server has room", fullUntil: 50, wantOfflineAt: 80},
		{name: "full servers delay it by at most two minutes", fullUntil: never, wantOfflineAt: 150},
		{name: "an agent waits for the Failover", isAgent: true, failoverUntil: 20, wantOfflineAt: 23},
		{name: "an agent doesn't wait for other clients", isAgent: true, arrivalsUntil: 100, wantOfflineAt: 3},
	} {
		t.Run(c.name, func(t *testing.T) {
			if got := c.offlineAt(); got != c.wantOfflineAt {
				t.Errorf("it is offline after %d s, want %d s", got, c.wantOfflineAt)
			}
		})
	}
}

// offlineAt makes a decision every second, and returns when the orphan is offline, or -1.
func (c orphanCase) offlineAt() int {
	const installation = "rollcall-system"
	at := func(second int) time.Time { return time.Date(2030, 1, 1, 12, 0, second, 0, time.UTC) }
	key, interval := record.SessionKey{Namespace: "im", Presence: "phones", Client: "1"}, 10*time.Second
	if c.isAgent {
		key, interval = record.SessionKey{Namespace: installation, Presence: evidence.NodesPresenceName, Client: "node-1:0"}, time.Second
	}
	var rec orphansReconciler
	for now := range 1000 {
		other := record.Server{Incarnation: "uid-2.1", Capacity: 100}
		if now <= c.fullUntil {
			other.Sessions = map[string]int{"im/phones": 100}
		}
		r := &assess.Result{Servers: map[string]evidence.ServerInfo{
			"im/a": {RecordEverSeen: true, LivenessChangedAt: at(0), Record: record.Server{Incarnation: "uid-1.1"}},
			"im/b": {RecordEverSeen: true, HasLiveRecord: true, Record: other},
		}}
		r.Controller.Now = at(now)
		fo := &v1alpha1.Failover{Namespace: "im", Spec: v1alpha1.FailoverSpec{Server: "a"}}
		if now >= c.failoverUntil {
			fo.Status.Conditions = []metav1.Condition{{Type: v1alpha1.ConditionProcessing, Status: metav1.ConditionFalse}}
			fo.Status.CompletedAt = new(cluster.APIMicroTime(at(c.failoverUntil)))
		}
		r.Failovers = []*v1alpha1.Failover{fo}
		effects, _ := rec.decide(orphansInput{
			Result: r, LeaderTerm: 1,
			LastTakeoverAt: func(string) time.Time { return at(min(now, c.arrivalsUntil)) },
			LookupPod: func(server string) *cluster.Pod {
				if now >= c.goneAt {
					return nil
				}
				return &cluster.Pod{Name: server, UID: "uid-1", Terminating: true}
			},
		})
		for _, e := range effects {
			if request, ok := e.(effect.ExpireOrphans); ok {
				offline, _, next := DecideSessionExpiry(at(now), request, installation, key, interval)
				if offline {
					return now
				}
				rec.handleExpireResult(at(now), request, effect.Result{NextOrphanCheckAt: next})
			}
		}
	}
	return -1
}

func TestSleepingOrphanOutlastsItsWakeUpAndWillDelay(t *testing.T) {
	lostAt := time.Unix(1_700_000_000, 0)
	request := effect.ExpireOrphans{ServerLostAt: lostAt, ReconnectGraceStart: lostAt}
	key := record.SessionKey{Namespace: "im", Presence: "sensors", Client: "1"}
	for _, delay := range []uint32{0, 600} {
		s := record.Session{HeartbeatIntervalMillis: time.Hour.Milliseconds(), WillDelaySeconds: delay}
		due := lostAt.Add(150*time.Minute + defaultReconnectGrace + time.Duration(delay)*time.Second)
		if got, _, next := DecideSession(due.Add(-time.Second), request, "rollcall-system", key, s); got != nil || !next.Equal(due) {
			t.Errorf("will delay %d: got %+v and a check at %v, want no record and %v", delay, got, next, due)
		}
		if got, _, _ := DecideSession(due, request, "rollcall-system", key, s); got == nil || !got.Offline || got.OfflineReason != wire.OfflineLeaseEnded || got.Since != due.UnixMilli() {
			t.Errorf("will delay %d: got %+v, want it offline because its lease ended", delay, got)
		}
	}
}
