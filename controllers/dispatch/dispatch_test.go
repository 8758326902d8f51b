package dispatch

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/controllers/lead"
	"github.com/rollcall-dev/rollcall/decision/assess"
	"github.com/rollcall-dev/rollcall/decision/core"
	"github.com/rollcall-dev/rollcall/decision/effect"
	"github.com/rollcall-dev/rollcall/decision/verdict"
)

// bench runs a Queue while two nodes are dead. Its effects run until the test finishes them.
type bench struct {
	*Queue
	t      *testing.T
	result *assess.Result
	log    bytes.Buffer

	mu        sync.Mutex
	begun     []effect.Effect
	cancelled []string
	failed    []string
}

func runBench(t *testing.T, test func(*bench)) {
	synctest.Test(t, func(t *testing.T) {
		b := &bench{t: t, result: &assess.Result{OutagesByNode: map[string]verdict.Outage{"a": {Cause: verdict.OutageDead}, "b": {Cause: verdict.OutageDead}}}}
		b.Queue = New(NewThrottle(slog.New(slog.NewTextHandler(&b.log, nil))), b.noteResult)
		go func() { _ = b.Run(t.Context(), b) }()
		test(b)
	})
}

func (b *bench) Dispatch(_ context.Context, _ *lead.Term, start []effect.Effect, stop []string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.begun, b.cancelled = append(b.begun, start...), append(b.cancelled, stop...)
}

func (b *bench) noteResult(in core.Input) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if done := in.(core.EffectDone); done.Failed() {
		b.failed = append(b.failed, done.Request.Key())
	}
}

func (b *bench) submit(effects ...effect.Effect) {
	b.Submit(b.t.Context(), nil, core.Decision{JudgeResult: b.result, EffectsToStart: effects})
}

// wantBegun checks how many effects have begun since its last call, and returns them.
func (b *bench) wantBegun(want int) (begun []effect.Effect) {
	b.t.Helper()
	synctest.Wait()
	b.mu.Lock()
	defer b.mu.Unlock()
	begun, b.begun = b.begun, nil
	if len(begun) != want {
		b.t.Fatalf("%d effects have begun, want %d", len(begun), want)
	}
	return begun
}

func (b *bench) finish(effects ...effect.Effect) {
	for _, e := range effects {
		b.Enqueue(core.EffectDone{Request: effect.Envelope{Effect: e}})
	}
}

type refusingTransport struct{ retryAfter string }

func (r refusingTransport) RoundTrip(*http.Request) (*http.Response, error) {
	return &http.Response{StatusCode: http.StatusTooManyRequests, Header: http.Header{"Retry-After": {r.retryAfter}}, Body: http.NoBody}, nil
}

func (b *bench) refuse(method, path, retryAfter string) {
	response, err := b.throttle.Wrap(refusingTransport{retryAfter}).RoundTrip(&http.Request{Method: method, URL: &url.URL{Path: path}})
	if err != nil {
		b.t.Fatal(err)
	}
	_ = response.Body.Close()
}

func many(n int, build func(name string) effect.Effect) (all []effect.Effect) {
	for i := range n {
		all = append(all, build(fmt.Sprint(i)))
	}
	return all
}

func sliceWrite(name string) effect.Effect {
	return effect.SetOutOfService{Slice: types.NamespacedName{Name: name}}
}

func deletion(name string) effect.Effect {
	return effect.DeleteFailover{Failover: types.NamespacedName{Name: name}}
}

func presenceStatus(name, subject string, members int32) effect.Effect {
	return effect.WritePresenceStatus{Presence: types.NamespacedName{Name: name}, Status: v1alpha1.PresenceStatus{Subject: subject, Counts: v1alpha1.PresenceCounts{Members: members}}}
}

func nodeFailover(name string, round int32) *v1alpha1.Failover {
	fo := &v1alpha1.Failover{Name: name, Spec: v1alpha1.FailoverSpec{Server: name, Scope: v1alpha1.ScopeNode}}
	fo.Status.Node = &v1alpha1.NodeFailoverStatus{Sweep: &v1alpha1.SweepOrder{Round: round}}
	return fo
}

func nodeCreation(name string) effect.Effect {
	return effect.CreateFailover{Failover: nodeFailover(name, 0)}
}

func TestClientsNeverWaitForBookkeeping(t *testing.T) {
	runBench(t, func(b *bench) {
		b.submit(many(1000, nodeCreation)...)
		b.wantBegun(maxBulkWrites)
		b.refuse(http.MethodPost, "/failovers", "30")
		hung := &v1alpha1.Failover{Spec: v1alpha1.FailoverSpec{Server: "web-0", Reason: v1alpha1.FailoverOverloaded}}
		b.submit(effect.CreateFailover{Failover: hung}, effect.PutDirective{Pod: "web-0"}, sliceWrite("web"), effect.WriteFailoverStatus{Failover: hung})
		b.wantBegun(4)
	})
}

func TestBookkeepingYieldsWhileSlicesWait(t *testing.T) {
	runBench(t, func(b *bench) {
		b.submit(slices.Concat(many(100, nodeCreation), many(maxRoutingWrites+1, sliceWrite))...)
		begun := b.wantBegun(maxRoutingWrites + maxBulkWritesBesideRouting)
		b.finish(begun[0])
		b.wantBegun(1 + maxBulkWrites - maxBulkWritesBesideRouting)
	})
}

func TestBookkeepingBeginsInTheOrderOfItsUse(t *testing.T) {
	runBench(t, func(b *bench) {
		b.submit(many(maxBulkWrites, deletion)...)
		last := b.wantBegun(maxBulkWrites)[0]
		back := nodeFailover("back", 1)
		back.Status.Node.Sweep.Batched = true
		b.result.NodeFailovers = []*v1alpha1.Failover{back.DeepCopy(), nodeFailover("ordered", 1), nodeFailover("renewed", 1)}
		back.Status.Node = &v1alpha1.NodeFailoverStatus{ReturnedAt: &metav1.MicroTime{}}
		back.Status.Conditions = []metav1.Condition{{Type: v1alpha1.ConditionProcessing, Status: metav1.ConditionFalse, Reason: v1alpha1.ReasonRecovered}}
		want := []effect.Effect{
			presenceStatus("nodes", v1alpha1.SubjectNodes, 3),
			effect.WriteFailoverStatus{Failover: back, ReplacesStaleOrder: true},
			effect.WriteFailoverStatus{Failover: nodeFailover("ordered", 2)},
			nodeCreation("c"),
			presenceStatus("large", v1alpha1.SubjectServers, 200),
			presenceStatus("small", v1alpha1.SubjectServers, 10),
			effect.WriteFailoverStatus{Failover: nodeFailover("renewed", 1)},
			effect.CreateFailover{Failover: &v1alpha1.Failover{Spec: v1alpha1.FailoverSpec{Mode: v1alpha1.ModeAdvise}}},
			deletion("old"),
		}
		b.submit(effect.Event{})
		b.wantBegun(1)
		for _, e := range slices.Backward(want) {
			b.submit(e)
		}
		b.submit(effect.Event{})
		for i, e := range want[:len(want)-1] {
			b.finish(last)
			last = b.wantBegun(1)[0]
			if last.Key() != e.Key() {
				t.Fatalf("effect %d is %q, want %q", i, last.Key(), e.Key())
			}
		}
		b.finish(last)
		b.wantBegun(2) // the Event follows the last write
	})
}

func TestA429HoldsBookkeepingAndLosesNothing(t *testing.T) {
	runBench(t, func(b *bench) {
		for range 100 {
			b.refuse(http.MethodPatch, "/presences/web/status", "3")
		}
		b.submit(append(many(3*maxBulkWrites, deletion), effect.Event{})...)
		time.Sleep(3*time.Second - time.Millisecond)
		b.wantBegun(0)
		time.Sleep(time.Millisecond)
		b.finish(b.wantBegun(maxBulkWrites / 2)...)
		running := b.wantBegun(maxBulkWrites / 2)
		time.Sleep(recoveryStep)
		b.finish(append(running, b.wantBegun(1)...)...)
		time.Sleep(time.Minute)
		b.wantBegun(2 * maxBulkWrites) // the other writes, and the Event
		if warnings := strings.Count(b.log.String(), "\n"); warnings != 1 || len(b.failed) > 0 {
			t.Errorf("got %d warnings and the failures %q, want one warning", warnings, b.failed)
		}
	})
}

func TestOnlyTheRefusalOfAWriteMeansOverload(t *testing.T) {
	for _, tt := range []struct {
		name, method, path, retryAfter string
		wantHold                       time.Duration
	}{
		{"a disruption budget forbids an eviction", http.MethodPost, "/pods/web-0/eviction", "10", 0},
		{"a cache isn't filled yet", http.MethodGet, "/failovers", "1", 0},
		{"the header is missing", http.MethodPost, "/events", "", minHold},
		{"the header asks for a day", http.MethodPost, "/events", "86400", maxHold},
	} {
		t.Run(tt.name, func(t *testing.T) {
			runBench(t, func(b *bench) {
				b.refuse(tt.method, tt.path, tt.retryAfter)
				b.submit(deletion("old"))
				if tt.wantHold > 0 {
					time.Sleep(tt.wantHold - time.Millisecond)
					b.wantBegun(0)
					time.Sleep(time.Millisecond)
				}
				b.wantBegun(1)
			})
		})
	}
}

func TestWritesThatKeepFailingDoNotBlockOthers(t *testing.T) {
	runBench(t, func(b *bench) {
		b.submit(many(maxRoutingWrites+1, sliceWrite)...)
		b.wantBegun(maxRoutingWrites)
		time.Sleep(maxPlaceTime)
		b.wantBegun(1)
	})
}

func TestTheCoreLearnsOfEachEffectThatNeverBegins(t *testing.T) {
	runBench(t, func(b *bench) {
		created, written := nodeCreation("a"), sliceWrite("web")
		b.submit(created, written)
		b.wantBegun(2)
		b.refuse(http.MethodPost, "/failovers", "20")
		unwanted, outdated := deletion("unwanted"), effect.WriteFailoverStatus{Failover: nodeFailover("b", 1)}
		batched := effect.WriteFailoverStatus{Failover: nodeFailover("c", 1)}
		batched.Failover.Status.Node.Sweep.Batched = true
		b.submit(unwanted, outdated, batched, deletion("wanted"))
		b.Submit(b.t.Context(), nil, core.Decision{EffectKeysToStop: []string{unwanted.Key(), created.Key(), written.Key(), "unknown"}})
		time.Sleep(20 * time.Second)
		b.wantBegun(2)
		if want := []string{unwanted.Key(), outdated.Key()}; !slices.Equal(b.failed, want) {
			t.Errorf("got failures for %q, want %q", b.failed, want)
		}
		if want := []string{written.Key()}; !slices.Equal(b.cancelled, want) {
			t.Errorf("cancelled %q, want %q", b.cancelled, want)
		}
	})
}

func TestEventsAboutManyStatesDelayNeitherTheLogNorOtherEvents(t *testing.T) {
	runBench(t, func(b *bench) {
		const pods = eventBurst + 2*eventsPerSecond
		b.submit(append(slices.Repeat([]effect.Effect{effect.StateChanged{Event: &effect.Event{}}}, pods), effect.Event{})...)
		b.wantBegun(pods + eventBurst + 1)
		time.Sleep(2 * time.Second)
		b.wantBegun(pods - eventBurst)
	})
}

func TestARunningStatusOfANodeIsOnlyCancelledIfItHasAnOrder(t *testing.T) {
	runBench(t, func(b *bench) {
		final, order := finalStatus(nodeFailover("a", 0)), effect.WriteFailoverStatus{Failover: nodeFailover("b", 1)}
		b.submit(final, order)
		b.wantBegun(2)
		b.Submit(b.t.Context(), nil, core.Decision{EffectKeysToStop: []string{final.Key(), order.Key()}})
		b.wantBegun(0)
		if want := []string{order.Key()}; !slices.Equal(b.cancelled, want) {
			t.Errorf("cancelled %q, want %q", b.cancelled, want)
		}
	})
}
