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

// sessionKeyPrefix is the prefix of the clients' keys in etcd.
const sessionKeyPrefix = "/rollcall/v1/sessions/" + presenceName + "/"

// maxReadDelay is the longest time that a packet waits at a running server before the server reads
// it. A server that was paused for longer notices that (session.GapAfter).
const maxReadDelay = time.Second

// historyRecorder records the packets of the clients, and the writes that etcd accepts. All times are in
// nanoseconds since startedAt.
type historyRecorder struct {
	t         testing.TB
	startedAt time.Time
	client    *clientv3.Client

	mu          sync.Mutex
	serverNames []string // the server of each process, by instance ID
	heartbeats  []*recordedHeartbeat
	pauses      []serverPause
	ops         []porcupine.Operation
	puts        []*recordedPut
	// revisionSamples are readings of etcd's current revision.
	revisionSamples []revisionSample
	// restoreEpoch increases by 1 when a restore of etcd begins, and again when it ends. It is odd in between.
	restoreEpoch int
	// putNumbers has the PutOp.Number of the records in etcd, by client and revision.
	putNumbers    map[string]map[int64]int
	lastPutNumber int
}

type recordedHeartbeat struct {
	HeartbeatOp
	sentAt int64
	// answeredAt is the time of the answer, or the time at which the server had closed the connection.
	// closedAt is the time at which the client closed the connection without an answer. Both are 0 until
	// then.
	answeredAt, closedAt int64
}

// serverPause is a time in which a server was paused.
type serverPause struct {
	server              int
	pausedAt, resumedAt int64 // resumedAt is 0 while the server is still paused
}

type recordedPut struct {
	PutOp
	restoreEpoch int
	revision     int64
	seenAt       int64
}

type revisionSample struct {
	restoreEpoch            int
	revision                int64
	requestedAt, answeredAt int64
}

func newHistoryRecorder(t testing.TB, client *clientv3.Client) *historyRecorder {
	return &historyRecorder{t: t, startedAt: time.Now(), client: client, putNumbers: map[string]map[int64]int{}}
}

func (r *historyRecorder) elapsedNanos() int64 { return int64(time.Since(r.startedAt)) }

// registerInstance returns the ID for a new process of a server.
func (r *historyRecorder) registerInstance(name string) int {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.serverNames = append(r.serverNames, name)
	if len(r.serverNames) > MaxServerProcesses {
		r.t.Errorf("There are more than %d server processes", MaxServerProcesses)
	}
	return len(r.serverNames) - 1
}

func (r *historyRecorder) incarnation(id int) string { return fmt.Sprintf("life.%d", id) }

// recordPacket records a packet that a client is about to send.
func (r *historyRecorder) recordPacket(client string, server int) *recordedHeartbeat {
	b := &recordedHeartbeat{Client: client, Server: server, sentAt: r.elapsedNanos()}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.heartbeats = append(r.heartbeats, b)
	return b
}

// setToNow sets a timestamp of a packet to the current time, under the lock.
func (r *historyRecorder) setToNow(at *int64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	*at = r.elapsedNanos()
}

// recordPause records that a server has been paused. Call recordResume just before you resume the server.
func (r *historyRecorder) recordPause(server int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.pauses = append(r.pauses, serverPause{server: server, pausedAt: r.elapsedNanos()})
}

func (r *historyRecorder) recordResume(server int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for i := range r.pauses {
		if s := &r.pauses[i]; s.server == server && s.resumedAt == 0 {
			s.resumedAt = r.elapsedNanos()
		}
	}
}

// latestReadTime returns the latest time at which the server can have read a packet.
func (r *historyRecorder) latestReadTime(b *recordedHeartbeat, end int64) int64 {
	switch {
	case b.answeredAt != 0:
		return b.answeredAt
	case b.closedAt == 0:
		return end
	}
	last := b.closedAt + int64(maxReadDelay)
	for _, s := range r.pauses {
		// A server that was paused ignores the packets that arrived in the meantime, because they may
		// be old.
		if s.server == b.Server && (s.resumedAt == 0 || s.resumedAt > b.closedAt) {
			last = min(last, max(s.pausedAt, b.closedAt))
		}
	}
	return last
}

// sampleRevisions reads etcd's revision every 10 ms until the context ends. The readings before and after a
// write show when etcd accepted it.
func (r *historyRecorder) sampleRevisions(ctx context.Context) {
	tick := time.NewTicker(10 * time.Millisecond)
	defer tick.Stop()
	for ctx.Err() == nil {
		r.mu.Lock()
		s := revisionSample{restoreEpoch: r.restoreEpoch, requestedAt: r.elapsedNanos()}
		r.mu.Unlock()
		getCtx, cancel := context.WithTimeout(ctx, time.Second)
		got, err := r.client.Get(getCtx, "/nothing", clientv3.WithCountOnly())
		cancel()
		r.mu.Lock()
		if err == nil && s.restoreEpoch == r.restoreEpoch && s.restoreEpoch%2 == 0 {
			s.revision, s.answeredAt = got.Header.Revision, r.elapsedNanos()
			r.revisionSamples = append(r.revisionSamples, s)
		}
		r.mu.Unlock()
		select {
		case <-ctx.Done():
		case <-tick.C:
		}
	}
}

// watchWrites records all writes, beginning with a revision, until the context ends.
func (r *historyRecorder) watchWrites(ctx context.Context, from int64) {
	for ctx.Err() == nil {
		responses := r.client.Watch(clientv3.WithRequireLeader(ctx), sessionKeyPrefix, clientv3.WithPrefix(), clientv3.WithPrevKV(), clientv3.WithRev(from))
		for response := range responses {
			for _, event := range response.Events {
				r.recordWrite(event)
				from = event.Kv.ModRevision + 1
			}
		}
	}
}

func (r *historyRecorder) recordWrite(event *clientv3.Event) {
	client, revision := strings.TrimPrefix(string(event.Kv.Key), sessionKeyPrefix), event.Kv.ModRevision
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
	r.lastPutNumber++
	p := &recordedPut{Client: client, Number: r.lastPutNumber, Offline: session.Offline, restoreEpoch: r.restoreEpoch, revision: revision, seenAt: r.elapsedNanos()}
	if _, err := fmt.Sscanf(session.Incarnation, "life.%d", &p.Server); err != nil {
		r.t.Errorf("The record of %s names an unknown incarnation %q", client, session.Incarnation)
	}
	if event.PrevKv != nil {
		base, known := r.putNumbers[client][event.PrevKv.ModRevision]
		if !known {
			r.t.Errorf("The record of %s at revision %d replaces one at revision %d, which the watch has missed", client, revision, event.PrevKv.ModRevision)
		}
		p.Base = base
	}
	if r.putNumbers[client] == nil {
		r.putNumbers[client] = map[int64]int{}
	}
	r.putNumbers[client][revision] = p.Number
	r.puts = append(r.puts, p)
}

// recordRestore records that etcd went back to a revision. The restore began at begin.
func (r *historyRecorder) recordRestore(begin, revision int64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for client, numbers := range r.putNumbers {
		op, last := RestoreOp{Client: client}, int64(0)
		for rev, number := range numbers {
			switch {
			case rev > revision:
				delete(numbers, rev)
			case rev > last:
				last, op.To = rev, number
			}
		}
		for _, p := range r.puts {
			if p.Number == op.To {
				op.Server, op.Offline = p.Server, p.Offline
			}
		}
		r.ops = append(r.ops, porcupine.Operation{Input: op, Call: begin, Return: r.elapsedNanos()})
	}
}

// restoreEtcd calls do, which restores etcd from a backup, and records the changes from there on.
func (w *testCluster) restoreEtcd(backup storetest.Backup, do func()) {
	w.stopRecording()
	w.recorder.advanceRestoreEpoch()
	begin := w.recorder.elapsedNanos()
	do()
	w.recorder.recordRestore(begin, backup.Revision)
	w.recorder.advanceRestoreEpoch()
	w.startRecording(backup.Revision + 1)
}

// advanceRestoreEpoch marks the beginning or the end of a restore.
func (r *historyRecorder) advanceRestoreEpoch() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.restoreEpoch++
}

// operations returns all records as operations for porcupine.
func (r *historyRecorder) operations() []porcupine.Operation {
	r.mu.Lock()
	defer r.mu.Unlock()
	end := r.elapsedNanos()
	all := slices.Clone(r.ops)
	for _, b := range r.heartbeats {
		all = append(all, porcupine.Operation{ClientId: b.Server, Input: b.HeartbeatOp, Call: b.sentAt, Return: max(r.latestReadTime(b, end), b.sentAt)})
	}
	for _, p := range r.puts {
		op := porcupine.Operation{ClientId: p.Server, Input: p.PutOp, Return: p.seenAt}
		for _, s := range r.revisionSamples {
			switch {
			case s.restoreEpoch < p.restoreEpoch, s.restoreEpoch == p.restoreEpoch && s.revision < p.revision:
				op.Call = max(op.Call, s.requestedAt)
			case s.restoreEpoch == p.restoreEpoch:
				op.Return = min(op.Return, s.answeredAt)
			}
		}
		all = append(all, op)
	}
	return all
}
