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
	seed          = flag.Uint64("seed", 0, "seed for faults and clients (0: random)")
	faultDuration = flag.Duration("for", 0, "how long to cause faults (0: each one once)")
)

const (
	serverCount = 3
	clientCount = 6
	// checkTimeout limits how long porcupine may take. It is long, because the machine may be busy.
	checkTimeout = 90 * time.Second
)

// chooseSeed sets a random seed unless the flag has set one, and logs it.
func chooseSeed(t *testing.T) {
	if *seed == 0 {
		*seed = rand.Uint64()
	}
	t.Logf("To repeat this run: -seed %d -for %v", *seed, *faultDuration)
}

// testCluster is an etcd with servers. Each server connects to etcd through a proxy of its own.
type testCluster struct {
	t             testing.TB
	etcd          *storetest.Server
	client        *clientv3.Client
	recorder      *historyRecorder
	spawner       *process.Spawner
	etcdProxies   []*storetest.Proxy
	stopRecording func()

	mu        sync.Mutex
	instances []*serverInstance // the current process of each server
}

func newTestCluster(t testing.TB) *testCluster {
	w := &testCluster{t: t, etcd: storetest.Start(t), spawner: process.NewSpawner()}
	t.Cleanup(w.spawner.Close)
	w.client = w.etcd.Client()
	w.recorder = newHistoryRecorder(t, w.client)
	w.startRecording(1)
	for i := range serverCount {
		w.etcdProxies = append(w.etcdProxies, w.etcd.NewProxy())
		w.instances = append(w.instances, nil)
		w.startServer(i)
	}
	return w
}

// startRecording records the changes in etcd, beginning with a revision, until stopRecording is called.
func (w *testCluster) startRecording(from int64) {
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	wg.Go(func() { w.recorder.watchWrites(ctx, from) })
	wg.Go(func() { w.recorder.sampleRevisions(ctx) })
	w.stopRecording = sync.OnceFunc(func() {
		cancel()
		wg.Wait()
	})
	w.t.Cleanup(w.stopRecording)
}

// startServer starts a server, for the first time or after it was killed.
func (w *testCluster) startServer(i int) {
	l, err := w.spawnServer(w.etcdProxies[i].Endpoints()[0], fmt.Sprint("server-", i))
	if err != nil {
		w.t.Fatalf("Starting a server: %v", err)
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.instances[i] = l
}

func (w *testCluster) randomInstance(r *rand.Rand) *serverInstance {
	return w.instance(r.IntN(serverCount))
}

func (w *testCluster) instance(i int) *serverInstance {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.instances[i]
}

// readSessions returns the records in etcd and their revisions, by client.
func (w *testCluster) readSessions(opts ...clientv3.OpOption) (map[string]record.Session, map[string]int64, error) {
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	got, err := w.client.Get(ctx, sessionKeyPrefix, append(opts, clientv3.WithPrefix())...)
	if err != nil {
		return nil, nil, err
	}
	sessions, revisions := map[string]record.Session{}, map[string]int64{}
	for _, kv := range got.Kvs {
		client := strings.TrimPrefix(string(kv.Key), sessionKeyPrefix)
		var s record.Session
		if err := json.Unmarshal(kv.Value, &s); err != nil {
			return nil, nil, err
		}
		sessions[client], revisions[client] = s, kv.ModRevision
	}
	return sessions, revisions, nil
}

// isOnlineAt reports whether etcd records a client as online at a server.
func (w *testCluster) isOnlineAt(client string, l *serverInstance) bool {
	sessions, _, err := w.readSessions()
	s := sessions[client]
	return err == nil && !s.Offline && s.Incarnation == w.recorder.incarnation(l.id)
}

// takeBackup makes a backup of etcd. It returns when the recorder has seen all records in it.
func (w *testCluster) takeBackup() storetest.Backup {
	backup := w.etcd.TakeBackup()
	harness.Eventually(w.t, "the recorder has seen all records in the backup", func() bool {
		_, revisions, err := w.readSessions(clientv3.WithRev(backup.Revision))
		if err != nil {
			return false
		}
		w.recorder.mu.Lock()
		defer w.recorder.mu.Unlock()
		for client, revision := range revisions {
			if w.recorder.putNumbers[client][revision] == 0 {
				return false
			}
		}
		return true
	})
	return backup
}

// describeMismatches describes the clients that aren't recorded at the server that answered them last.
func (w *testCluster) describeMismatches(clients []*roamingClient) []string {
	sessions, _, err := w.readSessions()
	if err != nil {
		return []string{err.Error()}
	}
	var l []string
	last := map[string]*recordedHeartbeat{}
	w.recorder.mu.Lock()
	defer w.recorder.mu.Unlock()
	for _, b := range w.recorder.heartbeats {
		if b.answeredAt != 0 {
			last[b.Client] = b
		}
	}
	for _, m := range clients {
		b, s := last[m.name], sessions[m.name]
		if b == nil || s.Offline || s.Incarnation != w.recorder.incarnation(b.Server) {
			l = append(l, fmt.Sprintf("%s: the last answered packet is %+v, the record %+v", m.name, b, s))
		}
	}
	return l
}

// checkHistory runs porcupine on the history of each client. It also fails if too few clients changed
// their server to prove anything.
func (w *testCluster) checkHistory(clients []*roamingClient) {
	w.t.Helper()
	ops := w.recorder.operations()
	takeovers, offline, beats := 0, 0, len(w.recorder.heartbeats)
	owner := map[int]int{}
	for _, p := range w.recorder.puts {
		owner[p.Number] = p.Server
		switch {
		case p.Offline:
			offline++
		case p.Base != 0 && owner[p.Base] != p.Server:
			takeovers++
		}
	}
	w.t.Logf("%d packets from %d clients; etcd accepted %d writes: %d changed the server, and %d marked the client as offline; %d server processes",
		beats, len(clients), len(w.recorder.puts), takeovers, offline, len(w.recorder.serverNames))
	if takeovers < clientCount {
		w.t.Errorf("Records changed their server %d times, which is too few to prove anything", takeovers)
	}
	for _, part := range partitionByClient(ops) {
		result, info := porcupine.CheckOperationsVerbose(SessionModel(), part, checkTimeout)
		if result == porcupine.Ok {
			continue
		}
		w.t.Errorf("A server has wrongly overwritten the record of %s (porcupine: %s)", clientOf(part[0].Input), result)
		if dir := os.Getenv("ROLLCALL_TEST_KEEP"); dir != "" {
			path := fmt.Sprintf("%s/%s-%d.html", dir, clientOf(part[0].Input), *seed)
			w.t.Logf("Wrote a diagram of the history to %s (error: %v)", path, porcupine.VisualizePath(SessionModel(), info, path))
		}
	}
}
