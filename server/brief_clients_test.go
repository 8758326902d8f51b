package server_test

import (
	"fmt"
	"sync"
	"testing"

	"github.com/eclipse/paho.golang/paho"

	"github.com/rollcall-dev/rollcall/internal/store/storetest"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// This tests the section "What a watcher can rely on" of the reference. It runs alone, because a server that gets no
// CPU time for a second makes clients reconnect.
func TestWatcherOfTwentyBriefClientsGetsWhatTheManualPromises(t *testing.T) {
	const clientCount, visits, firstKeepAlive = 20, 3, 30
	for _, c := range []struct {
		name string
		// Between these two states, each client connects and leaves a few times.
		isOnlineBefore, isOnlineAfter bool
	}{
		{"they are new", false, false},
		{"they stay in the end", false, true},
		{"they were online", true, false},
		{"they were online, and stay", true, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			etcd := storetest.StartEtcd(t)
			a, b := startServer(t, etcd, "a", withWatchAuthenticator), startServer(t, etcd, "b", withWatchAuthenticator)
			watch := func() *messageCollector {
				l := subscribe(t, mustConnect(t, b.addr(), withClientID(""), withToken("eve")), allClientsFilter(1))
				l.awaitState(wire.EndOfClientList, wire.StateEndOfList, "")
				return l
			}
			watcher := watch()

			// Each connection has a longer keepalive than the last, so a message shows which one it is about.
			clients, keepAlive := map[string]*mqtt5Client{}, uint16(firstKeepAlive)
			connect := func(id string, keepAlive uint16) *mqtt5Client {
				client := connectMQTT5(t, a.addr(), withClientID(id), withKeepAlive(keepAlive))
				if client.connectErr != nil {
					t.Errorf("connect: %v", client.connectErr)
				}
				return client
			}
			connectAllAndWait := func() {
				for id := range clients {
					clients[id] = connect(id, keepAlive)
				}
				for id, client := range clients {
					eventually(t, "the watcher has the last connection of "+id, func() bool {
						sendPing(t, client.conn)
						last := watcher.lastAbout(id)
						return last.State == wire.StateOnline && last.Interval == int64(keepAlive)*1000
					})
				}
			}
			for i := range clientCount {
				clients[fmt.Sprint("brief", i)] = nil
			}
			connects := clientCount * visits
			if c.isOnlineBefore {
				connectAllAndWait()
				connects += clientCount
			}
			var wg sync.WaitGroup
			for id, client := range clients {
				wg.Go(func() {
					if client != nil {
						_ = client.Disconnect(&paho.Disconnect{})
					}
					for i := range uint16(visits) {
						_ = connect(id, keepAlive+1+i).Disconnect(&paho.Disconnect{})
					}
				})
			}
			wg.Wait()
			if keepAlive += 1 + visits; c.isOnlineAfter {
				connectAllAndWait()
				connects += clientCount
			}
			pingUntilOnline(t, a, "phone", "last", mustConnect(t, a.addr(), withClientID("last")).conn)
			watcher.awaitState("last", wire.StateOnline, a.name)

			onlineMessages := 0
			for id := range clients {
				eventually(t, "the watcher has the latest state of "+id, func() bool {
					_, revision := readSession(t, a.store, "phone", id)
					last := watcher.lastAbout(id)
					return last.Revision == revision && (last.State == wire.StateOnline) == c.isOnlineAfter
				})
				var previous presenceMessage
				for _, m := range watcher.messagesAbout(id) {
					if m.Revision <= previous.Revision || m.Interval < previous.Interval {
						t.Errorf("the messages are out of order: got %+v after %+v", m, previous)
					}
					if previous = m; m.State == wire.StateOnline {
						onlineMessages++
					}
				}
			}
			newWatcher := watch()
			for id := range clients {
				if got := newWatcher.lastAbout(id); (got.State == wire.StateOnline) != c.isOnlineAfter {
					t.Errorf("a new watcher got %+v for %s", got, id)
				}
			}
			t.Logf("%d connects caused %d online messages", connects, onlineMessages)
		})
	}
}

// lastAbout returns the last message about a client. It is empty if there was none.
func (l *messageCollector) lastAbout(client string) presenceMessage {
	got := l.messagesAbout(client)
	if len(got) == 0 {
		return presenceMessage{}
	}
	return got[len(got)-1]
}
