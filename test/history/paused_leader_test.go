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
	leaderChildPrefix = "leader "
	// directiveInterval is the time between two directives of a leader. It is short, so that each term has many.
	directiveInterval = 5 * time.Millisecond
)

// runCandidateProcess runs a candidate in the leader election. While it leads, it writes directives until
// etcd refuses one. It prints "elected TERM" when its term begins, and "refused TERM" when etcd
// has refused a directive. It never checks whether it still leads, because a leader that was
// paused wouldn't know that its term has ended.
func runCandidateProcess(ctx context.Context, fields []string) error {
	s, err := store.Open(ctx, store.Config{Endpoints: fields[1:2], Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		return err
	}
	defer s.Close()
	tick := time.NewTicker(directiveInterval)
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

// electionLog holds the terms and directives in the order of etcd's revisions, which doesn't depend
// on any clock.
type electionLog struct {
	candidateRevisions map[string]int64 // the revision that created each candidate's key
	leaderRevision     int64            // the revision that created the leader's key
	ops                []porcupine.Operation
}

// addEvent records a change of an election key or a directive in etcd.
func (c *electionLog) addEvent(t *testing.T, e *clientv3.Event) {
	const election, directive = "/rollcall/v1/election/", "/rollcall/v1/directives/"
	index := int64(len(c.ops))
	add := func(input any) {
		c.ops = append(c.ops, porcupine.Operation{Input: input, Call: 2 * index, Return: 2*index + 1})
	}
	switch key := string(e.Kv.Key); {
	case strings.HasPrefix(key, election):
		delete(c.candidateRevisions, key)
		if e.Type == clientv3.EventTypePut {
			c.candidateRevisions[key] = e.Kv.CreateRevision
		}
		oldest := int64(0) // the candidate with the oldest key leads
		for _, created := range c.candidateRevisions {
			if oldest == 0 || created < oldest {
				oldest = created
			}
		}
		if oldest != 0 && oldest != c.leaderRevision {
			c.leaderRevision = oldest
			add(electionOp{oldest})
		}
	case strings.HasPrefix(key, directive) && e.Type == clientv3.EventTypePut:
		var d record.Directive
		if err := json.Unmarshal(e.Kv.Value, &d); err != nil {
			t.Errorf("the directive %s: %v", e.Kv.Value, err)
		}
		add(directiveOp{d.LeaderTerm})
	}
}

// candidateOutput holds what the candidates have printed.
type candidateOutput struct {
	mu           sync.Mutex
	leader       int // the candidate that was elected last, or -1 if there was none
	refusedTerms map[int64]bool
	term         int64
}

// readFrom reads the output of candidate i.
func (s *candidateOutput) readFrom(i int, from io.Reader) {
	for lines := bufio.NewScanner(from); lines.Scan(); {
		var event string
		var term int64
		if _, err := fmt.Sscan(lines.Text(), &event, &term); err != nil {
			continue
		}
		s.mu.Lock()
		if event == "refused" {
			s.refusedTerms[term] = true
		} else if term > s.term {
			s.leader, s.term = i, term
		}
		s.mu.Unlock()
	}
}

func (s *candidateOutput) currentLeader() (leader int, term int64) {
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
	output := &candidateOutput{leader: -1, refusedTerms: map[int64]bool{}}
	var processes []*process.Process
	var readers sync.WaitGroup
	for i := range candidateCount {
		p, read, err := spawnChild(spawner, fmt.Sprintf("%s%s candidate-%d", leaderChildPrefix, etcd.Endpoints()[0], i))
		if err != nil {
			t.Fatal(err)
		}
		processes = append(processes, p)
		readers.Go(func() { output.readFrom(i, read); read.Close() })
	}

	const leaderChanges = 4
	for n := range leaderChanges {
		harness.Eventually(t, "a candidate leads", func() bool { leader, _ := output.currentLeader(); return leader >= 0 })
		leader, term := output.currentLeader()
		if err := processes[leader].Pause(); err != nil {
			t.Fatal(err)
		}
		t.Logf("change %d: candidate %d is paused in term %d", n, leader, term)
		harness.Eventually(t, "another candidate leads", func() bool { current, _ := output.currentLeader(); return current != leader })
		if err := processes[leader].Resume(); err != nil {
			t.Fatal(err)
		}
		harness.Eventually(t, "etcd refuses the former leader", func() bool {
			output.mu.Lock()
			defer output.mu.Unlock()
			return output.refusedTerms[term]
		})
	}
	spawner.Close()
	readers.Wait()

	end, err := etcd.Client().Get(t.Context(), "/rollcall/v1/nothing")
	if err != nil {
		t.Fatal(err)
	}
	c := &electionLog{candidateRevisions: map[string]int64{}}
	ctx, cancel := context.WithTimeout(t.Context(), checkTimeout)
	defer cancel()
	directives := 0
	for response := range etcd.Client().Watch(ctx, "/rollcall/v1/", clientv3.WithPrefix(), clientv3.WithRev(1), clientv3.WithProgressNotify()) {
		if err := response.Err(); err != nil {
			t.Fatal(err)
		}
		for _, e := range response.Events {
			c.addEvent(t, e)
		}
		if response.Header.Revision >= end.Header.Revision {
			break
		}
	}
	terms := 0
	for _, op := range c.ops {
		if _, ok := op.Input.(directiveOp); ok {
			directives++
		} else {
			terms++
		}
	}
	t.Logf("%d terms, %d directives accepted", terms, directives)
	if terms <= leaderChanges || directives < leaderChanges {
		t.Errorf("%d terms and %d directives are too few to prove anything", terms, directives)
	}
	if !porcupine.CheckOperations(singleLeaderModel(), c.ops) {
		t.Error("etcd accepted a directive from a former leader")
	}
}
