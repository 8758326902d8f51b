package history

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/store"
	"github.com/rollcall-dev/rollcall/internal/store/storetest"
	"github.com/rollcall-dev/rollcall/test/harness"
)

// electionOp is the beginning of a leader's term. directiveOp is a directive that etcd accepted, with the
// term of its writer.
type (
	electionOp  struct{ term int64 }
	directiveOp struct{ term int64 }
)

// singleLeaderModel holds the rule for leaders: after the next term has begun, etcd accepts no directive
// of an earlier one.
func singleLeaderModel() porcupine.Model {
	return porcupine.Model{
		Init: func() any { return int64(0) },
		Step: func(previous, input, _ any) (bool, any) {
			term := previous.(int64)
			switch op := input.(type) {
			case electionOp:
				return op.term > term, op.term
			case directiveOp:
				return op.term == term, term
			}
			return false, previous
		},
		DescribeOperation: func(input, _ any) string { return fmt.Sprintf("%T %+v", input, input) },
	}
}

const (
	candidateCount = 3
	// directedServer is the server to which all directives apply.
	directedServer = "rollcall-system/server-0"
)

// electionRunner runs the candidates of a leader election, and records which directives etcd accepts. Each
// leader writes directives as fast as it can.
type electionRunner struct {
	t         *testing.T
	startedAt time.Time

	mu             sync.Mutex
	leader         int // the candidate that was elected last
	termCount      int
	refusedLeaders int
	ops            []porcupine.Operation
	writeStartedAt map[string]int64 // when the leader began to write each directive, by its Failover
}

func (p *electionRunner) elapsedNanos() int64 { return int64(time.Since(p.startedAt)) }

// runCandidate runs candidate i until the context ends.
func (p *electionRunner) runCandidate(ctx context.Context, i int, s *store.Store) {
	for ctx.Err() == nil {
		call := p.elapsedNanos()
		l, err := s.Campaign(ctx, fmt.Sprint("candidate-", i))
		if err != nil {
			continue
		}
		p.mu.Lock()
		p.leader, p.termCount = i, p.termCount+1
		p.ops = append(p.ops, porcupine.Operation{ClientId: i, Input: electionOp{l.Term()}, Call: call, Return: p.elapsedNanos()})
		p.mu.Unlock()
		// The candidate never checks whether it still leads, because a leader that was paused wouldn't know
		// that its term has ended.
		for n := 0; ctx.Err() == nil; n++ {
			failover := fmt.Sprintf("f/%d-%d", l.Term(), n)
			p.mu.Lock()
			p.writeStartedAt[failover] = p.elapsedNanos()
			p.mu.Unlock()
			err := l.PutDirective(ctx, directedServer, record.Directive{Failover: failover})
			if errors.Is(err, store.ErrNotLeader) {
				p.mu.Lock()
				p.refusedLeaders++
				p.mu.Unlock()
				break
			}
		}
		_ = l.Resign(ctx)
	}
}

// watchDirectives records the directives that etcd has accepted.
func (p *electionRunner) watchDirectives(ctx context.Context, client *clientv3.Client) {
	for response := range client.Watch(ctx, "/rollcall/v1/directives/"+directedServer, clientv3.WithRev(1)) {
		for _, event := range response.Events {
			var d record.Directive
			if err := json.Unmarshal(event.Kv.Value, &d); err != nil {
				p.t.Errorf("the directive %s: %v", event.Kv.Value, err)
			}
			p.mu.Lock()
			p.ops = append(p.ops, porcupine.Operation{Input: directiveOp{d.LeaderTerm}, Call: p.writeStartedAt[d.Failover], Return: p.elapsedNanos()})
			p.mu.Unlock()
		}
	}
}

// Each leader loses its connection to etcd, or is removed, until another one leads. etcd must
// refuse what it writes afterwards.
func TestReplacedLeaderCantWrite(t *testing.T) {
	if testing.Short() {
		t.Skip("waits until the leases of leaders end")
	}
	chooseSeed(t)
	random := rand.New(rand.NewPCG(*seed, 2<<32))
	etcd := storetest.Start(t)
	p := &electionRunner{t: t, startedAt: time.Now(), leader: -1, writeStartedAt: map[string]int64{}}
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	client := etcd.Client()
	wg.Go(func() { p.watchDirectives(ctx, client) })
	var proxies []*storetest.Proxy
	for i := range candidateCount {
		proxies = append(proxies, etcd.NewProxy())
		s, err := store.Open(ctx, store.Config{Endpoints: proxies[i].Endpoints(), Logger: slog.New(slog.DiscardHandler)})
		if err != nil {
			t.Fatal(err)
		}
		wg.Go(func() {
			p.runCandidate(ctx, i, s)
			_ = s.Close() // the test has ended
		})
	}
	adminStore, err := store.Open(ctx, store.Config{Endpoints: etcd.Endpoints(), Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	defer adminStore.Close()
	snapshot := func() (leader, terms, refused int) {
		p.mu.Lock()
		defer p.mu.Unlock()
		return p.leader, p.termCount, p.refusedLeaders
	}
	const leaderChanges = 6
	for n := range leaderChanges {
		harness.Eventually(t, "a candidate leads", func() bool { leader, _, _ := snapshot(); return leader >= 0 })
		leader, terms, refused := snapshot()
		proxy := proxies[leader]
		fault := []string{"is cut off", "isn't answered", "is unseated", "isn't answered and is unseated"}[random.IntN(4)]
		t.Logf("change %d: candidate %d %s in term %d", n, leader, fault, terms)
		switch fault {
		case "is cut off":
			proxy.Disconnect()
		case "isn't answered", "isn't answered and is unseated":
			proxy.HoldResponses() // etcd receives its directives, but the leader gets no answer
		}
		if strings.HasSuffix(fault, "unseated") {
			revoked, err := adminStore.RevokeLeadership(ctx, func(id string) bool { return id == fmt.Sprint("candidate-", leader) })
			if err != nil {
				t.Fatal(err)
			}
			t.Logf("unseated: %v", revoked)
		}
		harness.Eventually(t, "another candidate leads", func() bool { current, _, _ := snapshot(); return current != leader })
		proxy.Heal()
		harness.Eventually(t, "etcd refuses the former leader", func() bool { _, _, current := snapshot(); return current > refused })
	}
	cancel()
	wg.Wait()
	directives := 0
	for _, op := range p.ops {
		if _, ok := op.Input.(directiveOp); ok {
			directives++
		}
	}
	_, terms, refused := snapshot()
	t.Logf("%d terms, %d directives accepted, %d leaders refused", terms, directives, refused)
	if directives < leaderChanges {
		t.Errorf("%d accepted directives are too few to prove anything", directives)
	}
	if result := porcupine.CheckOperationsTimeout(singleLeaderModel(), p.ops, checkTimeout); result != porcupine.Ok {
		t.Errorf("etcd accepted a directive from a former leader (porcupine: %s)", result)
	}
}
