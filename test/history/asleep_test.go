package history

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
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
	"github.com/rollcall-dev/rollcall/test/process"
)

const (
	leaderChild = "leader "
	// pace is the time between two directives of a leader. It is short, so that each term has many.
	pace = 5 * time.Millisecond
)

// govern runs a candidate in the leader election. While it leads, it writes directives until
// etcd refuses one. It prints "elected TERM" when its term begins, and "refused TERM" when etcd
// has refused a directive. It never checks whether it still leads, because a leader that was
// paused wouldn't know that its term has ended.
func govern(ctx context.Context, fields []string) error {
	s, err := store.Open(ctx, store.Config{Endpoints: fields[1:2], Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		return err
	}
	defer s.Close()
	tick := time.NewTicker(pace)
	defer tick.Stop()
	for {
		l, err := s.Campaign(ctx, fields[2])
		if err != nil {
			continue
		}
		fmt.Println("elected", l.Term())
		for n := 0; !errors.Is(err, store.ErrNotLeader); n++ {
			<-tick.C
			err = l.PutDirective(ctx, directedServer, record.Directive{Failover: fmt.Sprintf("f/%d-%d", l.Term(), n)})
		}
		fmt.Println("refused", l.Term())
		_ = l.Resign(ctx)
	}
}

// chronicle holds the terms and directives in the order of etcd's revisions, which doesn't depend
// on any clock.
type chronicle struct {
	stands map[string]int64 // the revision that created each candidate's key
	leads  int64            // that of the leader
	ops    []porcupine.Operation
}

// note adds a change in etcd.
func (c *chronicle) note(t *testing.T, e *clientv3.Event) {
	const election, directive = "/rollcall/v1/election/", "/rollcall/v1/directives/"
	at := int64(len(c.ops))
	add := func(input any) {
		c.ops = append(c.ops, porcupine.Operation{Input: input, Call: 2 * at, Return: 2*at + 1})
	}
	switch key := string(e.Kv.Key); {
	case strings.HasPrefix(key, election):
		delete(c.stands, key)
		if e.Type == clientv3.EventTypePut {
			c.stands[key] = e.Kv.CreateRevision
		}
		first := int64(0) // the candidate with the oldest key leads
		for _, created := range c.stands {
			if first == 0 || created < first {
				first = created
			}
		}
		if first != 0 && first != c.leads {
			c.leads = first
			add(elected{first})
		}
	case strings.HasPrefix(key, directive) && e.Type == clientv3.EventTypePut:
		var d record.Directive
		if err := json.Unmarshal(e.Kv.Value, &d); err != nil {
			t.Errorf("the directive %s: %v", e.Kv.Value, err)
		}
		add(directed{d.Term})
	}
}

// said holds what the candidates have printed.
type said struct {
	mu      sync.Mutex
	leader  int // the candidate that was elected last, or -1 if there was none
	refused map[int64]bool
	term    int64
}

// listen reads the output of candidate i.
func (s *said) listen(i int, from io.Reader) {
	for lines := bufio.NewScanner(from); lines.Scan(); {
		var what string
		var term int64
		if _, err := fmt.Sscan(lines.Text(), &what, &term); err != nil {
			continue
		}
		s.mu.Lock()
		if what == "refused" {
			s.refused[term] = true
		} else if term > s.term {
			s.leader, s.term = i, term
		}
		s.mu.Unlock()
	}
}

func (s *said) now() (leader int, term int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.leader, s.term
}

// Each leader is paused until another one leads, and then resumed. etcd must refuse what it writes.
func TestResumedFormerLeaderCantWrite(t *testing.T) {
	if testing.Short() {
		t.Skip("waits until the leases of leaders end")
	}
	etcd := storetest.Start(t)
	spawner := process.NewSpawner()
	t.Cleanup(spawner.Close)
	heard := &said{leader: -1, refused: map[int64]bool{}}
	var parliament []*process.Process
	var listening sync.WaitGroup
	for i := range candidates {
		p, read, err := spawn(spawner, fmt.Sprintf("%s%s candidate-%d", leaderChild, etcd.Endpoints()[0], i))
		if err != nil {
			t.Fatal(err)
		}
		parliament = append(parliament, p)
		listening.Go(func() { heard.listen(i, read); read.Close() })
	}

	const changes = 4
	for n := range changes {
		harness.Eventually(t, "a candidate leads", func() bool { leader, _ := heard.now(); return leader >= 0 })
		leader, term := heard.now()
		if err := parliament[leader].Pause(); err != nil {
			t.Fatal(err)
		}
		t.Logf("change %d: candidate %d is paused in term %d", n, leader, term)
		harness.Eventually(t, "another candidate leads", func() bool { now, _ := heard.now(); return now != leader })
		if err := parliament[leader].Resume(); err != nil {
			t.Fatal(err)
		}
		harness.Eventually(t, "etcd refuses the former leader", func() bool {
			heard.mu.Lock()
			defer heard.mu.Unlock()
			return heard.refused[term]
		})
	}
	spawner.Close()
	listening.Wait()

	end, err := etcd.Client().Get(t.Context(), "/rollcall/v1/nothing")
	if err != nil {
		t.Fatal(err)
	}
	c := &chronicle{stands: map[string]int64{}}
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	directives := 0
	for response := range etcd.Client().Watch(ctx, "/rollcall/v1/", clientv3.WithPrefix(), clientv3.WithRev(1), clientv3.WithProgressNotify()) {
		if err := response.Err(); err != nil {
			t.Fatal(err)
		}
		for _, e := range response.Events {
			c.note(t, e)
		}
		if response.Header.Revision >= end.Header.Revision {
			break
		}
	}
	terms := 0
	for _, op := range c.ops {
		if _, is := op.Input.(directed); is {
			directives++
		} else {
			terms++
		}
	}
	t.Logf("%d terms, %d directives accepted", terms, directives)
	if terms <= changes || directives < changes {
		t.Errorf("%d terms and %d directives are too few to prove anything", terms, directives)
	}
	if !porcupine.CheckOperations(oneLeader(), c.ops) {
		t.Error("etcd accepted a directive from a former leader")
	}
}
