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

// elected is the beginning of a leader's term. directed is a directive of a term that etcd
// accepted.
type (
	elected  struct{ term int64 }
	directed struct{ term int64 }
)

// oneLeader holds the rule for leaders: after the next term has begun, etcd accepts no directive
// of an earlier one.
func oneLeader() porcupine.Model {
	return porcupine.Model{
		Init: func() any { return int64(0) },
		Step: func(was, input, _ any) (bool, any) {
			term := was.(int64)
			switch op := input.(type) {
			case elected:
				return op.term > term, op.term
			case directed:
				return op.term == term, term
			}
			return false, was
		},
		DescribeOperation: func(input, _ any) string { return fmt.Sprintf("%T %+v", input, input) },
	}
}

const (
	candidates = 3
	// directedServer is the server to which all directives apply.
	directedServer = "rollcall-system/server-0"
)

// parliament runs the candidates of a leader election. Each leader writes directives as fast as it
// can. It records which of them etcd accepts.
type parliament struct {
	t    *testing.T
	zero time.Time

	mu      sync.Mutex
	leader  int // the candidate that was elected last
	terms   int
	refused int
	ops     []porcupine.Operation
	begun   map[string]int64 // when the leader began to write each directive, by its Failover
}

func (p *parliament) now() int64 { return int64(time.Since(p.zero)) }

// rule runs candidate i until the context ends.
func (p *parliament) rule(ctx context.Context, i int, s *store.Store) {
	for ctx.Err() == nil {
		call := p.now()
		l, err := s.Campaign(ctx, fmt.Sprint("candidate-", i))
		if err != nil {
			continue
		}
		p.mu.Lock()
		p.leader, p.terms = i, p.terms+1
		p.ops = append(p.ops, porcupine.Operation{ClientId: i, Input: elected{l.Term()}, Call: call, Return: p.now()})
		p.mu.Unlock()
		// It never checks whether it still leads, because a leader that was paused wouldn't know that
		// its term has ended.
		for n := 0; ctx.Err() == nil; n++ {
			failover := fmt.Sprintf("f/%d-%d", l.Term(), n)
			p.mu.Lock()
			p.begun[failover] = p.now()
			p.mu.Unlock()
			err := l.PutDirective(ctx, directedServer, record.Directive{Failover: failover})
			if errors.Is(err, store.ErrNotLeader) {
				p.mu.Lock()
				p.refused++
				p.mu.Unlock()
				break
			}
		}
		_ = l.Resign(ctx)
	}
}

// watch records the directives that etcd has accepted.
func (p *parliament) watch(ctx context.Context, client *clientv3.Client) {
	for response := range client.Watch(ctx, "/rollcall/v1/directives/"+directedServer, clientv3.WithRev(1)) {
		for _, event := range response.Events {
			var d record.Directive
			if err := json.Unmarshal(event.Kv.Value, &d); err != nil {
				p.t.Errorf("the directive %s: %v", event.Kv.Value, err)
			}
			p.mu.Lock()
			p.ops = append(p.ops, porcupine.Operation{Input: directed{d.Term}, Call: p.begun[d.Failover], Return: p.now()})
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
	p := &parliament{t: t, zero: time.Now(), leader: -1, begun: map[string]int64{}}
	ctx, cancel := context.WithCancel(context.Background())
	var all sync.WaitGroup
	defer all.Wait()
	defer cancel()
	client := etcd.Client()
	all.Go(func() { p.watch(ctx, client) })
	var ways []*storetest.Proxy
	for i := range candidates {
		ways = append(ways, etcd.NewProxy())
		s, err := store.Open(ctx, store.Config{Endpoints: ways[i].Endpoints(), Logger: slog.New(slog.DiscardHandler)})
		if err != nil {
			t.Fatal(err)
		}
		all.Go(func() {
			p.rule(ctx, i, s)
			_ = s.Close() // the test has ended
		})
	}
	judge, err := store.Open(ctx, store.Config{Endpoints: etcd.Endpoints(), Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	defer judge.Close()
	look := func() (leader, terms, refused int) {
		p.mu.Lock()
		defer p.mu.Unlock()
		return p.leader, p.terms, p.refused
	}
	const changes = 6
	for n := range changes {
		harness.Eventually(t, "a candidate leads", func() bool { leader, _, _ := look(); return leader >= 0 })
		leader, terms, refused := look()
		way := ways[leader]
		how := []string{"is cut off", "isn't answered", "is unseated", "isn't answered and is unseated"}[random.IntN(4)]
		t.Logf("change %d: candidate %d %s in term %d", n, leader, how, terms)
		switch how {
		case "is cut off":
			way.Disconnect()
		case "isn't answered", "isn't answered and is unseated":
			way.HoldResponses() // etcd receives its directives, but the leader gets no answer
		}
		if strings.HasSuffix(how, "unseated") {
			unseated, err := judge.RevokeLeadership(ctx, func(id string) bool { return id == fmt.Sprint("candidate-", leader) })
			if err != nil {
				t.Fatal(err)
			}
			t.Logf("unseated: %v", unseated)
		}
		harness.Eventually(t, "another candidate leads", func() bool { now, _, _ := look(); return now != leader })
		way.Heal()
		harness.Eventually(t, "etcd refuses the former leader", func() bool { _, _, now := look(); return now > refused })
	}
	cancel()
	all.Wait()
	directives := 0
	for _, op := range p.ops {
		if _, is := op.Input.(directed); is {
			directives++
		}
	}
	_, terms, refused := look()
	t.Logf("%d terms, %d directives accepted, %d leaders refused", terms, directives, refused)
	if directives < changes {
		t.Errorf("%d accepted directives are too few to prove anything", directives)
	}
	if result := porcupine.CheckOperationsTimeout(oneLeader(), p.ops, patience); result != porcupine.Ok {
		t.Errorf("etcd accepted a directive from a former leader (porcupine: %s)", result)
	}
}
