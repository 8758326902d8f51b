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

// nemesis causes faults in a random order.
type nemesis struct {
	w     *world
	rand  *rand.Rand
	saved *storetest.Backup
	// lost counts how often etcd was restored or wiped.
	lost int
}

// faults are those that nemesis causes. begin starts one, and end repairs it. Some affect only one
// server.
var faults = []struct {
	name  string
	begin func(n *nemesis, server int) (end func())
}{
	{"pause", (*nemesis).stop},
	{"cut off from etcd", func(n *nemesis, server int) func() {
		n.w.ways[server].Disconnect()
		return n.w.ways[server].Heal
	}},
	// etcd receives the server's writes, but the server gets no answer.
	{"no answers from etcd", func(n *nemesis, server int) func() {
		n.w.ways[server].HoldResponses()
		return n.w.ways[server].Heal
	}},
	// The same, and the server is paused before it notices.
	{"no answers from etcd, and pause", func(n *nemesis, server int) func() {
		n.w.ways[server].HoldResponses()
		n.while(200*time.Millisecond, 200*time.Millisecond)
		wake := n.stop(server)
		return func() { n.w.ways[server].Heal(); wake() }
	}},
	{"kill", func(n *nemesis, server int) func() {
		l := n.w.life(server)
		l.process.Kill()
		return func() { n.w.revive(server) }
	}},
	{"etcd down", func(n *nemesis, _ int) func() {
		n.w.etcd.Stop()
		return n.w.etcd.Restart
	}},
	{"etcd down, and pause", func(n *nemesis, server int) func() {
		n.w.etcd.Stop()
		wake := n.stop(server)
		return func() { n.w.etcd.Restart(); wake() }
	}},
	{"etcd restored", func(n *nemesis, _ int) func() { n.restore(); return func() {} }},
	{"etcd restored, and pause", func(n *nemesis, server int) func() {
		wake := n.stop(server)
		n.restore()
		return wake
	}},
	{"etcd restored, and cut off", func(n *nemesis, server int) func() {
		n.w.ways[server].Disconnect()
		n.restore()
		return n.w.ways[server].Heal
	}},
	{"etcd wiped", func(n *nemesis, _ int) func() {
		n.lost++
		n.w.restore(storetest.Backup{}, n.w.etcd.Wipe)
		n.saved = nil
		return func() {}
	}},
}

// stop pauses a server.
func (n *nemesis) stop(server int) (wake func()) {
	l := n.w.life(server)
	if err := l.process.Pause(); err != nil {
		n.w.t.Errorf("Pausing a server: %v", err)
	}
	n.w.record.stopped(l.number)
	return func() {
		n.w.record.woken(l.number)
		if err := l.process.Resume(); err != nil {
			n.w.t.Errorf("Resuming a server: %v", err)
		}
	}
}

// restore restores etcd from the last backup, or wipes it if there is none.
func (n *nemesis) restore() {
	n.lost++
	if n.saved == nil {
		n.w.restore(storetest.Backup{}, n.w.etcd.Wipe)
		return
	}
	n.w.restore(*n.saved, func() { n.w.etcd.Restore(*n.saved) })
}

// while waits for a random time between least and most.
func (n *nemesis) while(least, most time.Duration) {
	pause(n.w.t.Context(), least+time.Duration(n.rand.Int64N(int64(most-least)+1)))
}

// rage causes each fault once, in a random order, and then more of them until end.
func (n *nemesis) rage(end time.Time) {
	for first := true; first || time.Now().Before(end); first = false {
		for _, i := range n.rand.Perm(len(faults)) {
			if n.saved == nil || n.rand.IntN(5) == 0 {
				c := n.w.save()
				n.saved = &c
				n.while(200*time.Millisecond, time.Second)
			}
			server := n.rand.IntN(servers)
			if faults[i].name == "kill" && n.w.life(server).number >= MaxServers-servers {
				continue
			}
			n.w.t.Logf("%6.2fs %s (server %d)", float64(n.w.record.now())/1e9, faults[i].name, server)
			mend := faults[i].begin(n, server)
			n.while(1500*time.Millisecond, 3500*time.Millisecond)
			mend()
			n.while(300*time.Millisecond, time.Second)
			if n.w.t.Failed() || !first && time.Now().After(end) {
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
	w := newWorld(t)
	raging, calm := context.WithCancel(context.Background())
	done, leave := context.WithCancel(context.Background())
	var all []*member
	var gone sync.WaitGroup
	defer gone.Wait()
	defer leave()
	defer calm()
	for i := range members {
		m := &member{w: w, name: fmt.Sprint("member-", i), rand: rand.New(rand.NewPCG(*seed, uint64(i)))}
		all = append(all, m)
		gone.Go(func() { m.run(raging, done) })
	}
	n := &nemesis{w: w, rand: rand.New(rand.NewPCG(*seed, 1<<32))}
	n.rage(time.Now().Add(*long))
	calm()
	var unsettled []string
	defer func() {
		if len(unsettled) > 0 {
			t.Log(strings.Join(unsettled, "\n"))
		}
	}()
	harness.Eventually(t, "every client is recorded at its server", func() bool {
		unsettled = w.unsettled(all)
		return len(unsettled) == 0
	})
	leave()
	gone.Wait()
	w.unwatch()
	w.check(all)
	for i := range servers {
		rewinds, err := w.life(i).metric("rollcall_store_rewinds_total")
		if err != nil {
			t.Fatal(err)
		}
		gaps, err := w.life(i).metric("rollcall_recorder_gaps_total")
		if err != nil {
			t.Fatal(err)
		}
		t.Logf("server %d: %v rewinds, %v gaps", i, rewinds, gaps)
		if rewinds == 0 && w.life(i).number < servers && n.lost > 0 {
			t.Errorf("etcd lost data %d times, and server %d hasn't noticed", n.lost, i)
		}
	}
}
