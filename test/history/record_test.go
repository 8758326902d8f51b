package history

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"
	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/store/storetest"
)

// sessionsRoot is the prefix of the clients' keys in etcd.
const sessionsRoot = "/rollcall/v1/sessions/" + presence + "/"

// unreadFor is the longest time that a packet waits at a running server before the server reads
// it. A server that was paused for longer notices that (session.GapAfter).
const unreadFor = time.Second

// recorder records the packets of the clients, and the writes that etcd accepts. All times are in
// nanoseconds since zero.
type recorder struct {
	t      testing.TB
	zero   time.Time
	client *clientv3.Client

	mu    sync.Mutex
	names []string // the server of each process, by its number
	beats []*beat
	stops []stop
	ops   []porcupine.Operation
	puts  []*put
	// samples are readings of etcd's current revision.
	samples []sample
	// era increases by 1 when a restore of etcd begins, and again when it ends. It is odd in between.
	era int
	// numbers are the Put.Number of the records in etcd, by client and revision.
	numbers map[string]map[int64]int
	number  int // of the last Put
}

type beat struct {
	Beat
	call int64
	// back is the time of the answer, or the time at which the server had closed the connection.
	// closed is the time at which the client closed the connection without an answer. Both are 0
	// until then.
	back, closed int64
}

// stop is a time in which a server was paused.
type stop struct {
	server   int
	from, to int64 // to is 0 while it is still paused
}

type put struct {
	Put
	era      int
	revision int64
	seen     int64
}

type sample struct {
	era        int
	revision   int64
	call, back int64
}

func newRecorder(t testing.TB, client *clientv3.Client) *recorder {
	return &recorder{t: t, zero: time.Now(), client: client, numbers: map[string]map[int64]int{}}
}

func (r *recorder) now() int64 { return int64(time.Since(r.zero)) }

// born returns the number for a new process of a server.
func (r *recorder) born(name string) int {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.names = append(r.names, name)
	if len(r.names) > MaxServers {
		r.t.Errorf("There are more than %d server processes", MaxServers)
	}
	return len(r.names) - 1
}

func (r *recorder) incarnation(number int) string { return fmt.Sprintf("life.%d", number) }

// sent records a packet that a client is about to send.
func (r *recorder) sent(client string, server int) *beat {
	b := &beat{Beat: Beat{Client: client, Server: server}, call: r.now()}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.beats = append(r.beats, b)
	return b
}

// ended sets a time of a packet to now.
func (r *recorder) ended(at *int64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	*at = r.now()
}

// stopped records that a server has been paused. Call woken just before you resume it.
func (r *recorder) stopped(server int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.stops = append(r.stops, stop{server: server, from: r.now()})
}

func (r *recorder) woken(server int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for i := range r.stops {
		if s := &r.stops[i]; s.server == server && s.to == 0 {
			s.to = r.now()
		}
	}
}

// last returns the latest time at which the server can have read a packet.
func (r *recorder) last(b *beat, end int64) int64 {
	switch {
	case b.back != 0:
		return b.back
	case b.closed == 0:
		return end
	}
	last := b.closed + int64(unreadFor)
	for _, s := range r.stops {
		// A server that was paused ignores the packets that arrived in the meantime, because they may
		// be old.
		if s.server == b.Server && (s.to == 0 || s.to > b.closed) {
			last = min(last, max(s.from, b.closed))
		}
	}
	return last
}

// sample reads etcd's revision every 10 ms until the context ends. The readings before and after a
// write show when etcd accepted it.
func (r *recorder) sample(ctx context.Context) {
	tick := time.NewTicker(10 * time.Millisecond)
	defer tick.Stop()
	for ctx.Err() == nil {
		r.mu.Lock()
		s := sample{era: r.era, call: r.now()}
		r.mu.Unlock()
		one, cancel := context.WithTimeout(ctx, time.Second)
		got, err := r.client.Get(one, "/nothing", clientv3.WithCountOnly())
		cancel()
		r.mu.Lock()
		if err == nil && s.era == r.era && s.era%2 == 0 {
			s.revision, s.back = got.Header.Revision, r.now()
			r.samples = append(r.samples, s)
		}
		r.mu.Unlock()
		select {
		case <-ctx.Done():
		case <-tick.C:
		}
	}
}

// watch records all writes, beginning with a revision, until the context ends.
func (r *recorder) watch(ctx context.Context, from int64) {
	for ctx.Err() == nil {
		responses := r.client.Watch(clientv3.WithRequireLeader(ctx), sessionsRoot, clientv3.WithPrefix(), clientv3.WithPrevKV(), clientv3.WithRev(from))
		for response := range responses {
			for _, event := range response.Events {
				r.saw(event)
				from = event.Kv.ModRevision + 1
			}
		}
	}
}

// saw records a write.
func (r *recorder) saw(event *clientv3.Event) {
	client, revision := strings.TrimPrefix(string(event.Kv.Key), sessionsRoot), event.Kv.ModRevision
	r.mu.Lock()
	defer r.mu.Unlock()
	var session record.Session
	if event.Type == mvccpb.Event_DELETE {
		r.t.Errorf("The record of %s was deleted", client)
		return
	}
	if err := json.Unmarshal(event.Kv.Value, &session); err != nil {
		r.t.Errorf("Reading the record of %s: %v", client, err)
		return
	}
	r.number++
	p := &put{Put: Put{Client: client, Number: r.number, Offline: session.Offline}, era: r.era, revision: revision, seen: r.now()}
	if _, err := fmt.Sscanf(session.Incarnation, "life.%d", &p.Server); err != nil {
		r.t.Errorf("The record of %s names an unknown incarnation %q", client, session.Incarnation)
	}
	if event.PrevKv != nil {
		base, known := r.numbers[client][event.PrevKv.ModRevision]
		if !known {
			r.t.Errorf("The record of %s at revision %d replaces one at revision %d, which the watch has missed", client, revision, event.PrevKv.ModRevision)
		}
		p.Base = base
	}
	if r.numbers[client] == nil {
		r.numbers[client] = map[int64]int{}
	}
	r.numbers[client][revision] = p.Number
	r.puts = append(r.puts, p)
}

// restored records that etcd went back to a revision. The restore began at begin.
func (r *recorder) restored(begin, revision int64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for client, numbers := range r.numbers {
		back, last := Restore{Client: client}, int64(0)
		for at, number := range numbers {
			switch {
			case at > revision:
				delete(numbers, at)
			case at > last:
				last, back.To = at, number
			}
		}
		for _, p := range r.puts {
			if p.Number == back.To {
				back.Server, back.Offline = p.Server, p.Offline
			}
		}
		r.ops = append(r.ops, porcupine.Operation{Input: back, Call: begin, Return: r.now()})
	}
}

// restore calls do, which restores etcd from a backup, and records the changes from there on.
func (w *world) restore(c storetest.Backup, do func()) {
	w.unwatch()
	w.record.turn()
	begin := w.record.now()
	do()
	w.record.restored(begin, c.Revision)
	w.record.turn()
	w.watch(c.Revision + 1)
}

// turn marks the beginning or the end of a restore.
func (r *recorder) turn() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.era++
}

// history returns all records as operations for porcupine.
func (r *recorder) history() []porcupine.Operation {
	r.mu.Lock()
	defer r.mu.Unlock()
	end := r.now()
	all := slices.Clone(r.ops)
	for _, b := range r.beats {
		all = append(all, porcupine.Operation{ClientId: b.Server, Input: b.Beat, Call: b.call, Return: max(r.last(b, end), b.call)})
	}
	for _, p := range r.puts {
		op := porcupine.Operation{ClientId: p.Server, Input: p.Put, Return: p.seen}
		for _, s := range r.samples {
			switch {
			case s.era < p.era, s.era == p.era && s.revision < p.revision:
				op.Call = max(op.Call, s.call)
			case s.era == p.era:
				op.Return = min(op.Return, s.back)
			}
		}
		all = append(all, op)
	}
	return all
}
