package history

import (
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/store/storetest"
	"github.com/rollcall-dev/rollcall/test/harness"
	"github.com/rollcall-dev/rollcall/test/process"
)

var (
	seed = flag.Uint64("seed", 0, "seed for faults and clients (0: random)")
	long = flag.Duration("for", 0, "how long to cause faults (0: each one once)")
)

const (
	servers = 3
	members = 6
	// patience limits how long porcupine may take. It is long, because the machine may be busy.
	patience = 90 * time.Second
)

// chooseSeed sets a random seed unless the flag has set one, and logs it.
func chooseSeed(t *testing.T) {
	if *seed == 0 {
		*seed = rand.Uint64()
	}
	t.Logf("To repeat this run: -seed %d -for %v", *seed, *long)
}

// world is an etcd with servers. Each server connects to etcd through a proxy of its own.
type world struct {
	t       testing.TB
	etcd    *storetest.Server
	client  *clientv3.Client
	record  *recorder
	spawner *process.Spawner
	ways    []*storetest.Proxy
	unwatch func()

	mu    sync.Mutex
	lives []*life // the current process of each server
}

func newWorld(t testing.TB) *world {
	w := &world{t: t, etcd: storetest.Start(t), spawner: process.NewSpawner()}
	t.Cleanup(w.spawner.Close)
	w.client = w.etcd.Client()
	w.record = newRecorder(t, w.client)
	w.watch(1)
	for i := range servers {
		w.ways = append(w.ways, w.etcd.NewProxy())
		w.lives = append(w.lives, nil)
		w.revive(i)
	}
	return w
}

// watch records the changes in etcd, beginning with a revision, until unwatch.
func (w *world) watch(from int64) {
	ctx, cancel := context.WithCancel(context.Background())
	var both sync.WaitGroup
	both.Go(func() { w.record.watch(ctx, from) })
	both.Go(func() { w.record.sample(ctx) })
	w.unwatch = sync.OnceFunc(func() {
		cancel()
		both.Wait()
	})
	w.t.Cleanup(w.unwatch)
}

// revive starts a server, for the first time or after it was killed.
func (w *world) revive(i int) {
	l, err := w.start(w.ways[i].Endpoints()[0], fmt.Sprint("server-", i))
	if err != nil {
		w.t.Fatalf("Starting a server: %v", err)
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.lives[i] = l
}

func (w *world) pick(r *rand.Rand) *life { return w.life(r.IntN(servers)) }

func (w *world) life(i int) *life {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.lives[i]
}

// records returns the records in etcd and their revisions, by client.
func (w *world) records(opts ...clientv3.OpOption) (map[string]record.Session, map[string]int64, error) {
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	got, err := w.client.Get(ctx, sessionsRoot, append(opts, clientv3.WithPrefix())...)
	if err != nil {
		return nil, nil, err
	}
	sessions, revisions := map[string]record.Session{}, map[string]int64{}
	for _, kv := range got.Kvs {
		client := strings.TrimPrefix(string(kv.Key), sessionsRoot)
		var s record.Session
		if err := json.Unmarshal(kv.Value, &s); err != nil {
			return nil, nil, err
		}
		sessions[client], revisions[client] = s, kv.ModRevision
	}
	return sessions, revisions, nil
}

// isAt reports whether etcd records a client as online at a server.
func (w *world) isAt(client string, l *life) bool {
	sessions, _, err := w.records()
	s := sessions[client]
	return err == nil && !s.Offline && s.Incarnation == w.record.incarnation(l.number)
}

// save makes a backup of etcd. It returns when the recorder has seen all records in it.
func (w *world) save() storetest.Backup {
	c := w.etcd.TakeBackup()
	harness.Eventually(w.t, "the recorder has seen all records in the backup", func() bool {
		_, revisions, err := w.records(clientv3.WithRev(c.Revision))
		if err != nil {
			return false
		}
		w.record.mu.Lock()
		defer w.record.mu.Unlock()
		for client, revision := range revisions {
			if w.record.numbers[client][revision] == 0 {
				return false
			}
		}
		return true
	})
	return c
}

// unsettled describes the clients that aren't recorded at the server that answered them last.
func (w *world) unsettled(all []*member) []string {
	sessions, _, err := w.records()
	if err != nil {
		return []string{err.Error()}
	}
	var l []string
	last := map[string]*beat{}
	w.record.mu.Lock()
	defer w.record.mu.Unlock()
	for _, b := range w.record.beats {
		if b.back != 0 {
			last[b.Client] = b
		}
	}
	for _, m := range all {
		b, s := last[m.name], sessions[m.name]
		if b == nil || s.Offline || s.Incarnation != w.record.incarnation(b.Server) {
			l = append(l, fmt.Sprintf("%s: the last answered packet is %+v, the record %+v", m.name, b, s))
		}
	}
	return l
}

// check runs porcupine on the history of each client. It also fails if too few clients changed
// their server to prove anything.
func (w *world) check(all []*member) {
	w.t.Helper()
	ops := w.record.history()
	takeovers, offline, beats := 0, 0, len(w.record.beats)
	owner := map[int]int{}
	for _, p := range w.record.puts {
		owner[p.Number] = p.Server
		switch {
		case p.Offline:
			offline++
		case p.Base != 0 && owner[p.Base] != p.Server:
			takeovers++
		}
	}
	w.t.Logf("%d packets from %d clients; etcd accepted %d writes: %d changed the server, and %d marked the client as offline; %d server processes",
		beats, len(all), len(w.record.puts), takeovers, offline, len(w.record.names))
	if takeovers < members {
		w.t.Errorf("Records changed their server %d times, which is too few to prove anything", takeovers)
	}
	for _, part := range byClient(ops) {
		result, info := porcupine.CheckOperationsVerbose(Model(), part, patience)
		if result == porcupine.Ok {
			continue
		}
		w.t.Errorf("A server has wrongly overwritten the record of %s (porcupine: %s)", clientOf(part[0].Input), result)
		if dir := os.Getenv("ROLLCALL_TEST_KEEP"); dir != "" {
			path := fmt.Sprintf("%s/%s-%d.html", dir, clientOf(part[0].Input), *seed)
			w.t.Logf("Wrote a diagram of the history to %s (error: %v)", path, porcupine.VisualizePath(Model(), info, path))
		}
	}
}
