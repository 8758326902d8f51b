package history

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/internal/store/storetest"
	"github.com/rollcall-dev/rollcall/test/harness"
)

// faultInjector causes faults in a random order.
type faultInjector struct {
	cluster    *testCluster
	rand       *rand.Rand
	lastBackup *storetest.Backup
	// dataLossCount counts how often etcd was restored or wiped.
	dataLossCount int
}

// faults are the faults that faultInjector causes. begin starts a fault, and the returned function repairs
// it. Some faults affect only one server.
var faults = []struct {
	name  string
	begin func(n *faultInjector, server int) (end func())
}{
	{"pause", (*faultInjector).pauseServer},
	{"cut off from etcd", func(n *faultInjector, server int) func() {
		n.cluster.etcdProxies[server].Disconnect()
		return n.cluster.etcdProxies[server].Heal
	}},
	// etcd receives the server's writes, but the server gets no answer.
	{"no answers from etcd", func(n *faultInjector, server int) func() {
		n.cluster.etcdProxies[server].HoldResponses()
		return n.cluster.etcdProxies[server].Heal
	}},
	// etcd's answers are held back, and the server is paused before it notices.
	{"no answers from etcd, and pause", func(n *faultInjector, server int) func() {
		n.cluster.etcdProxies[server].HoldResponses()
		n.sleepBetween(200*time.Millisecond, 200*time.Millisecond)
		resume := n.pauseServer(server)
		return func() { n.cluster.etcdProxies[server].Heal(); resume() }
	}},
	{"kill", func(n *faultInjector, server int) func() {
		l := n.cluster.instance(server)
		l.process.Kill()
		return func() { n.cluster.startServer(server) }
	}},
	{"etcd down", func(n *faultInjector, _ int) func() {
		n.cluster.etcd.Stop()
		return n.cluster.etcd.Restart
	}},
	{"etcd down, and pause", func(n *faultInjector, server int) func() {
		n.cluster.etcd.Stop()
		resume := n.pauseServer(server)
		return func() { n.cluster.etcd.Restart(); resume() }
	}},
	{"etcd restored", func(n *faultInjector, _ int) func() { n.restoreEtcd(); return func() {} }},
	{"etcd restored, and pause", func(n *faultInjector, server int) func() {
		resume := n.pauseServer(server)
		n.restoreEtcd()
		return resume
	}},
	{"etcd restored, and cut off", func(n *faultInjector, server int) func() {
		n.cluster.etcdProxies[server].Disconnect()
		n.restoreEtcd()
		return n.cluster.etcdProxies[server].Heal
	}},
	{"etcd wiped", func(n *faultInjector, _ int) func() {
		n.dataLossCount++
		n.cluster.restoreEtcd(storetest.Backup{}, n.cluster.etcd.Wipe)
		n.lastBackup = nil
		return func() {}
	}},
}

func (n *faultInjector) pauseServer(server int) (resume func()) {
	l := n.cluster.instance(server)
	if err := l.process.Pause(); err != nil {
		n.cluster.t.Errorf("Pausing a server: %v", err)
	}
	n.cluster.recorder.recordPause(l.id)
	return func() {
		n.cluster.recorder.recordResume(l.id)
		if err := l.process.Resume(); err != nil {
			n.cluster.t.Errorf("Resuming a server: %v", err)
		}
	}
}

// restoreEtcd restores etcd from the last backup, or wipes it if there is none.
func (n *faultInjector) restoreEtcd() {
	n.dataLossCount++
	if n.lastBackup == nil {
		n.cluster.restoreEtcd(storetest.Backup{}, n.cluster.etcd.Wipe)
		return
	}
	n.cluster.restoreEtcd(*n.lastBackup, func() { n.cluster.etcd.Restore(*n.lastBackup) })
}

// sleepBetween waits for a random time between shortest and longest.
func (n *faultInjector) sleepBetween(shortest, longest time.Duration) {
	sleepContext(n.cluster.t.Context(), shortest+time.Duration(n.rand.Int64N(int64(longest-shortest)+1)))
}

// injectFaults causes each fault once, in a random order, and then more of them until end.
func (n *faultInjector) injectFaults(end time.Time) {
	for first := true; first || time.Now().Before(end); first = false {
		for _, i := range n.rand.Perm(len(faults)) {
			if n.lastBackup == nil || n.rand.IntN(5) == 0 {
				c := n.cluster.takeBackup()
				n.lastBackup = &c
				n.sleepBetween(200*time.Millisecond, time.Second)
			}
			server := n.rand.IntN(serverCount)
			if faults[i].name == "kill" && n.cluster.instance(server).id >= MaxServerProcesses-serverCount {
				continue
			}
			n.cluster.t.Logf("%6.2fs %s (server %d)", float64(n.cluster.recorder.elapsedNanos())/1e9, faults[i].name, server)
			repair := faults[i].begin(n, server)
			n.sleepBetween(1500*time.Millisecond, 3500*time.Millisecond)
			repair()
			n.sleepBetween(300*time.Millisecond, time.Second)
			if n.cluster.t.Failed() || !first && time.Now().After(end) {
				return
			}
		}
	}
}

// Clients move from server to server during all faults, and leave unread packets behind.
func TestServersDontOverwriteOtherServersSessions(t *testing.T) {
	if testing.Short() {
		t.Skip("causes faults for half a minute")
	}
	chooseSeed(t)
	w := newTestCluster(t)
	roamCtx, stopRoaming := context.WithCancel(context.Background())
	stayCtx, disconnect := context.WithCancel(context.Background())
	var clients []*roamingClient
	var wg sync.WaitGroup
	defer wg.Wait()
	defer disconnect()
	defer stopRoaming()
	for i := range clientCount {
		m := &roamingClient{cluster: w, name: fmt.Sprint("member-", i), rand: rand.New(rand.NewPCG(*seed, uint64(i)))}
		clients = append(clients, m)
		wg.Go(func() { m.run(roamCtx, stayCtx) })
	}
	n := &faultInjector{cluster: w, rand: rand.New(rand.NewPCG(*seed, 1<<32))}
	n.injectFaults(time.Now().Add(*faultDuration))
	stopRoaming()
	var mismatches []string
	defer func() {
		if len(mismatches) > 0 {
			t.Log(strings.Join(mismatches, "\n"))
		}
	}()
	harness.Eventually(t, "every client is recorded at its server", func() bool {
		mismatches = w.describeMismatches(clients)
		return len(mismatches) == 0
	})
	disconnect()
	wg.Wait()
	w.stopRecording()
	w.checkHistory(clients)
	for i := range serverCount {
		rewinds, err := w.instance(i).readMetric("rollcall_store_rewinds_total")
		if err != nil {
			t.Fatal(err)
		}
		gaps, err := w.instance(i).readMetric("rollcall_recorder_gaps_total")
		if err != nil {
			t.Fatal(err)
		}
		t.Logf("server %d: %v rewinds, %v gaps", i, rewinds, gaps)
		if rewinds == 0 && w.instance(i).id < serverCount && n.dataLossCount > 0 {
			t.Errorf("etcd lost data %d times, and server %d hasn't noticed", n.dataLossCount, i)
		}
	}
}
