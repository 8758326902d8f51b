package busy

import (
	"bufio"
	"encoding/json"
	"io"
	"maps"
	"strings"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/rollcall-dev/rollcall/client"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/test/crowd"
)

const runningPrefix, watcherID = "running", "watcher"

// tracker collects what etcd, a watcher and the clients themselves say about each client.
type tracker struct {
	mu      sync.Mutex
	clients map[string]*clientHistory
	// reconnects counts the connections of running clients after their first one, by the reason.
	reconnects map[string]int
}

type clientHistory struct {
	isOnline, isOnlineForWatcher bool
	lastOfflineAt                time.Time // zero if etcd never had the client as offline
	wasOfflineForWatcher         bool
	moveReasons                  []string
}

// result is the outcome of a scenario. Fields are about running clients unless their name says otherwise.
type result struct {
	offline, offlineForWatcher int
	offlineBySecond            map[int]int // by the tens of seconds after the clients died
	moves, mostMoves           int
	reconnects                 map[string]int
	clientsByMoves             map[string]int // by the reasons of all their moves
	deadStillOnline            int
	deadOfflineAfter           time.Duration // of the last dead client
}

func newTracker() *tracker {
	return &tracker{clients: map[string]*clientHistory{}, reconnects: map[string]int{}}
}

func (k *tracker) update(id string, f func(*clientHistory)) {
	if id == "" || id == watcherID {
		return
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.clients[id] == nil {
		k.clients[id] = &clientHistory{}
	}
	f(k.clients[id])
}

// watchEtcd uses etcd's own client, because package store merges changes that follow each other quickly.
func (k *tracker) watchEtcd(t *testing.T, endpoint string) {
	etcd, err := clientv3.New(clientv3.Config{Endpoints: []string{endpoint}})
	if err != nil {
		t.Fatal(err)
	}
	const prefix = "/rollcall/v1/sessions/" + presence + "/"
	changes := etcd.Watch(t.Context(), prefix, clientv3.WithPrefix())
	runUntilCleanup(t, func() {
		defer etcd.Close()
		for batch := range changes {
			for _, e := range batch.Events {
				var s record.Session
				isOnline := json.Unmarshal(e.Kv.Value, &s) == nil && !s.Offline // a deleted record has no value
				k.update(strings.TrimPrefix(string(e.Kv.Key), prefix), func(h *clientHistory) {
					if h.isOnline && !isOnline {
						h.lastOfflineAt = time.Now()
					}
					h.isOnline = isOnline
				})
			}
		}
		if t.Context().Err() == nil {
			t.Error("the watch of etcd has ended early")
		}
	})
}

func (k *tracker) watchAsClient(t *testing.T, c *client.Client) {
	runUntilCleanup(t, func() {
		for change, err := range c.Watch(t.Context(), presence, "") {
			if err != nil {
				t.Errorf("the watcher: %v", err)
			}
			k.update(change.Client, func(h *clientHistory) {
				h.isOnlineForWatcher, h.wasOfflineForWatcher = change.Online, h.wasOfflineForWatcher || !change.Online
			})
		}
	})
}

// runUntilCleanup runs f, which must return when the test's context ends.
func runUntilCleanup(t *testing.T, f func()) {
	var wg sync.WaitGroup
	wg.Go(f)
	t.Cleanup(wg.Wait)
}

// crowdOutput returns a writer for the events that the program test/crowd/cmd/crowd prints.
func (k *tracker) crowdOutput(t *testing.T) io.Writer {
	r, w := io.Pipe()
	t.Cleanup(func() { r.Close() })
	go func() {
		for lines := bufio.NewScanner(r); lines.Scan(); {
			var l crowd.Line
			if json.Unmarshal(lines.Bytes(), &l) != nil || !strings.HasPrefix(l.Client, runningPrefix) {
				continue
			}
			k.update(l.Client, func(h *clientHistory) {
				if l.Kind == client.Moved {
					h.moveReasons = append(h.moveReasons, l.Reason)
				}
				if l.From != "" && (l.Kind == client.Moved || l.Kind == client.Connected) {
					k.reconnects[l.Reason]++
				}
			})
		}
	}()
	return w
}

// areOnline reports whether etcd and the watcher have n clients as online.
func (k *tracker) areOnline(n int) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, h := range k.clients {
		if h.isOnline && h.isOnlineForWatcher {
			n--
		}
	}
	return n == 0
}

// forgetMoves leaves out the moves so far. On a small machine, the first handshakes can make a server late too.
func (k *tracker) forgetMoves() {
	k.mu.Lock()
	defer k.mu.Unlock()
	clear(k.reconnects)
	for _, h := range k.clients {
		h.moveReasons = nil
	}
}

func (k *tracker) result(diedAt time.Time) result {
	k.mu.Lock()
	defer k.mu.Unlock()
	r := result{reconnects: maps.Clone(k.reconnects), offlineBySecond: map[int]int{}, clientsByMoves: map[string]int{}}
	for id, h := range k.clients {
		switch {
		case strings.HasPrefix(id, runningPrefix):
			r.moves, r.mostMoves = r.moves+len(h.moveReasons), max(r.mostMoves, len(h.moveReasons))
			r.clientsByMoves[strings.Join(h.moveReasons, "+")]++
			if !h.lastOfflineAt.IsZero() {
				r.offline++
				r.offlineBySecond[int(h.lastOfflineAt.Sub(diedAt).Seconds())/10*10]++
			}
			if h.wasOfflineForWatcher {
				r.offlineForWatcher++
			}
		case h.isOnline:
			r.deadStillOnline++
			r.deadOfflineAfter = time.Since(diedAt)
		default:
			r.deadOfflineAfter = max(r.deadOfflineAfter, h.lastOfflineAt.Sub(diedAt))
		}
	}
	return r
}
