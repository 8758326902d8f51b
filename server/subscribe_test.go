package server_test

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/eclipse/paho.golang/paho"
	mqtt3 "github.com/eclipse/paho.mqtt.golang"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/rollcall-dev/rollcall/internal/store/storetest"
	"github.com/rollcall-dev/rollcall/internal/wire"
	"github.com/rollcall-dev/rollcall/server"
	"github.com/rollcall-dev/rollcall/server/auth"
)

// watchAuthenticator also accepts the password "eve", which may watch its own Presence, and im/quick if
// mayWatchOthers is set.
type watchAuthenticator struct {
	passwordAuthenticator
	mayWatchOthers bool
}

func (w watchAuthenticator) Authenticate(ctx context.Context, c auth.Credentials) (auth.Principal, error) {
	if string(c.Password) == "eve" {
		return auth.Principal{Name: "eve", Rights: auth.Connect | auth.Watch}, nil
	}
	return w.passwordAuthenticator.Authenticate(ctx, c)
}

func (w watchAuthenticator) MayWatch(namespace, presence, principal string) bool {
	return w.mayWatchOthers && namespace == "im" && presence == "quick" && principal == "eve"
}

func withWatchAuthenticator(c *server.Config) {
	c.Authenticator = watchAuthenticator{mayWatchOthers: true}
}

// presenceMessage is a message about a client.
type presenceMessage struct {
	client   string
	retained bool
	will     string // the payload of a will
	wire.PresenceState
}

// messageCollector collects the messages to a subscriber.
type messageCollector struct {
	t        testing.TB
	mu       sync.Mutex
	messages []presenceMessage
}

func (l *messageCollector) addMessage(topic string, payload []byte, retained bool, will string) {
	_, _, client, ok := wire.ParsePresenceTopic(topic)
	message := presenceMessage{client: client, retained: retained}
	switch {
	case !ok:
		l.t.Errorf("got a message on the invalid topic %q", topic)
	case will != "":
		message.will = string(payload)
	default:
		if err := json.Unmarshal(payload, &message.PresenceState); err != nil {
			l.t.Errorf("got the invalid payload %q on %s", payload, topic)
		}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.messages = append(l.messages, message)
}

// messagesAbout returns the messages about one client.
func (l *messageCollector) messagesAbout(client string) []presenceMessage {
	l.mu.Lock()
	defer l.mu.Unlock()
	var got []presenceMessage
	for _, m := range l.messages {
		if m.client == client {
			got = append(got, m)
		}
	}
	return got
}

// awaitState waits until the last message about a client has this state.
func (l *messageCollector) awaitState(client string, state wire.ClientState, server string) {
	l.t.Helper()
	eventually(l.t, fmt.Sprintf("%s is published as %s at %q", client, state, server), func() bool {
		got := l.messagesAbout(client)
		return len(got) > 0 && got[len(got)-1].State == state && got[len(got)-1].Server == server
	})
}

// subscribe subscribes a client of version 5.
func subscribe(t testing.TB, c *mqtt5Client, options ...paho.SubscribeOptions) *messageCollector {
	t.Helper()
	l := &messageCollector{t: t}
	c.AddOnPublishReceived(func(r paho.PublishReceived) (bool, error) {
		l.addMessage(r.Packet.Topic, r.Packet.Payload, r.Packet.Retain, r.Packet.Properties.User.Get(wire.PropWill))
		return true, nil
	})
	ack, err := c.Subscribe(t.Context(), &paho.Subscribe{Subscriptions: options})
	if err != nil {
		t.Fatalf("subscribe: %v", err)
	}
	for i, o := range options {
		if ack.Reasons[i] != min(o.QoS, 1) {
			t.Fatalf("%s was granted %#x", o.Topic, ack.Reasons[i])
		}
	}
	return l
}

func allClientsFilter(qos byte) paho.SubscribeOptions {
	return paho.SubscribeOptions{Topic: wire.PresenceTopic("im", "phone", wire.AllClients), QoS: qos}
}

func TestSubscriberGetsCurrentStateThenChanges(t *testing.T) {
	t.Parallel()
	etcd := storetest.Start(t)
	a, b := startServer(t, etcd.Endpoints(), "a", withWatchAuthenticator), startServer(t, etcd.Endpoints(), "b", withWatchAuthenticator)
	c1 := mustConnect(t, a.addr(), withClientID("c1"))
	awaitOnline(t, a, "phone", "c1")
	w := mustConnect(t, b.addr(), withClientID("w"), withUserName("im/quick"), withToken("eve"))
	refused, err := w.Subscribe(t.Context(), &paho.Subscribe{Subscriptions: []paho.SubscribeOptions{allClientsFilter(1)}})
	if err == nil || refused.Reasons[0] != 0x87 {
		t.Errorf("a client without the right to watch got SUBACK %v, want not authorized", refused)
	}
	w = mustConnect(t, b.addr(), withClientID("w"), withToken("eve"))
	awaitOnline(t, b, "phone", "w")
	l := subscribe(t, w, allClientsFilter(2))
	l.awaitState(wire.EndOfClientList, wire.StateEndOfList, "")
	first, current := l.messagesAbout("c1"), l.messagesAbout(wire.EndOfClientList)
	if len(first) != 1 || !first[0].retained || first[0].State != wire.StateOnline || first[0].Server != a.name || first[0].Interval != 5000 || first[0].Since == 0 {
		t.Errorf("got messages %+v about c1, want one, retained and online", first)
	}
	if len(current) != 1 || !current[0].retained || current[0].OnlineClients != 2 || current[0].Revision < first[0].Revision {
		t.Errorf("got messages %+v for the end of the list, want one, retained, with 2 online clients", current)
	}
	mustConnect(t, a.addr(), withClientID("c2"))
	l.awaitState("c2", wire.StateOnline, a.name)
	moved := mustConnect(t, b.addr(), withClientID("c1"))
	pingUntilOnline(t, b, "phone", "c1", moved.conn)
	l.awaitState("c1", wire.StateOnline, b.name)
	_ = c1.conn.Close()
	if err := moved.Disconnect(&paho.Disconnect{}); err != nil {
		t.Fatal(err)
	}
	l.awaitState("c1", wire.StateOffline, b.name)
	got := l.messagesAbout("c1")
	for i, m := range got[1:] {
		if m.retained || m.Revision <= got[i].Revision {
			t.Errorf("got %+v after %+v, want a higher revision, not retained", m, got[i])
		}
	}
	if last := got[len(got)-1]; len(got) != 3 || last.LastSeen == 0 {
		t.Errorf("got %+v, want online, moved, offline", got)
	}
	if n := b.metricValue("rollcall_server_subscriptions", "", ""); n != 1 {
		t.Errorf("%v subscriptions are counted, want 1", n)
	}
	if _, err := w.Unsubscribe(t.Context(), &paho.Unsubscribe{Topics: []string{allClientsFilter(0).Topic}}); err != nil {
		t.Errorf("unsubscribe: %v", err)
	}
	eventually(t, "the subscription has ended", func() bool { return b.metricValue("rollcall_server_subscriptions", "", "") == 0 })
}

func TestOfflineClientCanBeWatched(t *testing.T) {
	t.Parallel()
	etcd := storetest.Start(t)
	a := startServer(t, etcd.Endpoints(), "a", withWatchAuthenticator)
	w := mustConnect(t, a.addr(), withClientID("w"), withToken("eve"))
	topic := wire.PresenceTopic("im", "quick", "late") // not the subscriber's own Presence
	l := subscribe(t, w, paho.SubscribeOptions{Topic: topic, QoS: 0, RetainAsPublished: true})
	l.awaitState("late", wire.StateOffline, "")
	mustConnect(t, a.addr(), withClientID("late"), withUserName("im/quick"))
	l.awaitState("late", wire.StateOnline, a.name)
	if got := l.messagesAbout("late"); len(got) != 2 || !got[0].retained || !got[1].retained {
		t.Errorf("got %+v, want both messages retained", got)
	}
	// Subscribing again sends the current state again, or not, as the client asks.
	for _, c := range []struct {
		handling      byte
		extraMessages int
	}{{0, 1}, {1, 0}, {2, 0}} {
		before := len(l.messagesAbout("late"))
		if _, err := w.Subscribe(t.Context(), &paho.Subscribe{Subscriptions: []paho.SubscribeOptions{{Topic: topic, RetainHandling: c.handling}}}); err != nil {
			t.Fatal(err)
		}
		if c.extraMessages > 0 { // wait before the next change, which would otherwise be merged into the current state
			eventually(t, "the current state is sent again", func() bool { return len(l.messagesAbout("late")) == before+c.extraMessages })
		}
		mustConnect(t, a.addr(), withClientID("late"), withUserName("im/quick"), withKeepAlive(uint16(3+c.handling))) // changes the client's interval, which is published
		eventually(t, "the change is published", func() bool {
			got := l.messagesAbout("late")
			return got[len(got)-1].Interval == int64(3+c.handling)*1000
		})
		if got := l.messagesAbout("late"); len(got) != before+c.extraMessages+1 {
			t.Errorf("retain handling %d: got %d messages, want %d", c.handling, len(got)-before, c.extraMessages+1)
		}
	}
}

func TestSubscriptionsPerClientAreLimited(t *testing.T) {
	t.Parallel()
	a := startServer(t, storetest.StartEtcd(t), "a", withWatchAuthenticator)
	w := mustConnect(t, a.addr(), withClientID("w"), withToken("eve"))
	const limit = 10_000
	filters := make([]paho.SubscribeOptions, limit+1)
	for i := range filters {
		filters[i].Topic = wire.PresenceTopic("im", "phone", fmt.Sprint("c", i))
	}
	l := subscribe(t, w, filters[:limit]...)
	ack, _ := w.Subscribe(t.Context(), &paho.Subscribe{Subscriptions: filters[limit-1:]})
	if !slices.Equal(ack.Reasons, []byte{0, 0x97}) || !strings.Contains(ack.Properties.ReasonString, "10000 subscriptions") {
		t.Errorf("got codes %#x and %q, want only the new filter refused, with the limit", ack.Reasons, ack.Properties.ReasonString)
	}
	l.awaitState("c0", wire.StateOffline, "")
	if _, err := w.Unsubscribe(t.Context(), &paho.Unsubscribe{Topics: []string{filters[0].Topic}}); err != nil {
		t.Fatal(err)
	}
	subscribe(t, w, filters[limit]).awaitState("c10000", wire.StateOffline, "")
	for _, client := range []string{"c0", "c10000"} {
		mustConnect(t, a.addr(), withClientID(client))
		awaitOnline(t, a, "phone", client)
	}
	l.awaitState("c10000", wire.StateOnline, a.name)
	if got, n := l.messagesAbout("c0"), a.metricValue("rollcall_server_subscriptions", "", ""); len(got) != 1 || n != limit {
		t.Errorf("after UNSUBSCRIBE, got %+v and %v subscriptions, want no change and %d", got, n, limit)
	}
	if a.refusalCount("subscriptions") != 1 {
		t.Error("the refusal was not counted")
	}
	for _, topic := range []string{"$rollcall/presence/#", "$rollcall/presence/im/+/+", "$rollcall/presence/im/phone/$current", "#"} {
		if ack, _ := w.Subscribe(t.Context(), &paho.Subscribe{Subscriptions: []paho.SubscribeOptions{{Topic: topic}}}); ack.Reasons[0] != 0x8f {
			t.Errorf("%s: got code %#x, want topic filter invalid", topic, ack.Reasons[0])
		}
	}
}

// revisionsByClient returns the revisions of all records of im/phone between from and to, by client.
func revisionsByClient(t testing.TB, c *clientv3.Client, from, to int64) map[string][]int64 {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	const root = "/rollcall/v1/sessions/im/phone/"
	all := map[string][]int64{}
	for r := range c.Watch(ctx, root, clientv3.WithPrefix(), clientv3.WithRev(from+1), clientv3.WithProgressNotify()) {
		for _, e := range r.Events {
			client := strings.TrimPrefix(string(e.Kv.Key), root)
			all[client] = append(all[client], e.Kv.ModRevision)
		}
		if n := len(r.Events); n > 0 && r.Events[n-1].Kv.ModRevision >= to {
			return all
		}
	}
	t.Fatal("the history could not be read")
	return nil
}

// This test runs alone, because a server that gets no CPU time for a second makes clients
// reconnect.
func TestSubscribersGetEachChangeOnceDuringMoves(t *testing.T) {
	etcd := storetest.Start(t)
	a, b := startServer(t, etcd.Endpoints(), "a", withWatchAuthenticator), startServer(t, etcd.Endpoints(), "b", withWatchAuthenticator)
	child := startChild(t, etcd.Endpoints()[0])
	subscribers := make([]*messageCollector, 2)
	for i, at := range []*testServer{a, b} { // only the second subscriber acknowledges messages
		w := mustConnect(t, at.addr(), withClientID(fmt.Sprint("w", i)), withToken("eve"), withUserName("im/phone"))
		subscribers[i] = subscribe(t, w, allClientsFilter(byte(i)))
		subscribers[i].awaitState(wire.EndOfClientList, wire.StateEndOfList, "")
	}
	const n = 20
	addresses := []string{a.addr(), b.addr(), child.addr}
	random := rand.New(rand.NewPCG(1, 2))
	conns := make([]*mqtt5Client, n)
	move := func(i int, address string) {
		previous := conns[i]
		conns[i] = mustConnect(t, address, withClientID(fmt.Sprint("c", i)))
		if previous != nil {
			previous.conn.Close() // otherwise its next keep-alive could take the session back
		}
	}
	for range 6 * n {
		i := random.IntN(n)
		move(i, addresses[random.IntN(len(addresses))])
		sendPing(t, conns[i].conn)
	}
	// The third server stalls, and its clients move to the others.
	child.signal(syscall.SIGSTOP)
	for i := range n {
		move(i, addresses[i%2])
		pingUntilOnline(t, []*testServer{a, b}[i%2], "phone", fmt.Sprint("c", i), conns[i].conn)
	}
	for i := range n / 2 {
		// etcd may have applied a last write of the stalled server since.
		pingUntilOnline(t, []*testServer{a, b}[i%2], "phone", fmt.Sprint("c", i), conns[i].conn)
		if err := conns[i].Disconnect(&paho.Disconnect{}); err != nil {
			t.Fatal(err)
		}
	}
	var last int64
	for i := range n / 2 {
		eventually(t, fmt.Sprint("c", i, " is offline"), func() bool {
			s, revision := readSession(t, a.store, "phone", fmt.Sprint("c", i))
			last = max(last, revision)
			return s.Offline
		})
	}
	truth := revisionsByClient(t, etcd.Client(), 0, last)
	for i, l := range subscribers {
		from := l.messagesAbout(wire.EndOfClientList)[0].Revision
		for c := range n {
			name := fmt.Sprint("c", c)
			want := slices.DeleteFunc(slices.Clone(truth[name]), func(r int64) bool { return r <= from })
			var got []int64
			eventually(t, "all changes have arrived of "+name, func() bool {
				got = nil
				for _, m := range l.messagesAbout(name) {
					got = append(got, m.Revision)
				}
				return len(got) >= len(want)
			})
			if !slices.Equal(got, want) {
				t.Errorf("subscriber %d got revisions %v of %s, want %v", i, got, name, want)
			}
		}
	}
}

func TestMQTT311SubscriberGetsPresenceChanges(t *testing.T) {
	t.Parallel()
	etcd := storetest.Start(t)
	a := startServer(t, etcd.Endpoints(), "a", withWatchAuthenticator)
	mustConnect(t, a.addr(), withClientID("c1"))
	awaitOnline(t, a, "phone", "c1")
	l := &messageCollector{t: t}
	w := mqtt3.NewClient(mqtt3.NewClientOptions().AddBroker("tcp://" + a.addr()).SetClientID("w").SetUsername("im/phone").SetPassword("eve").
		SetProtocolVersion(4).SetAutoReconnect(false).SetOrderMatters(true))
	if token := w.Connect(); !token.WaitTimeout(testTimeout) || token.Error() != nil {
		t.Fatalf("connect: %v", token.Error())
	}
	defer w.Disconnect(0)
	token := w.Subscribe(allClientsFilter(1).Topic, 1, func(_ mqtt3.Client, m mqtt3.Message) { l.addMessage(m.Topic(), m.Payload(), m.Retained(), "") })
	if !token.WaitTimeout(testTimeout) || token.Error() != nil {
		t.Fatalf("subscribe: %v", token.Error())
	}
	l.awaitState("c1", wire.StateOnline, a.name)
	mustConnect(t, a.addr(), withClientID("c2"))
	l.awaitState("c2", wire.StateOnline, a.name)
}

func TestSubscriptionsSurviveEtcdRestart(t *testing.T) {
	t.Parallel()
	etcd := storetest.Start(t)
	a := startServer(t, etcd.Endpoints(), "a", withWatchAuthenticator)
	c := mustConnect(t, a.addr(), withClientID("c1"))
	awaitOnline(t, a, "phone", "c1")
	w := mustConnect(t, a.addr(), withClientID("w"), withToken("eve"))
	l := subscribe(t, w, allClientsFilter(1))
	l.awaitState("c1", wire.StateOnline, a.name)
	etcd.Stop()
	etcd.Restart()
	sendPing(t, c.conn)
	mustConnect(t, a.addr(), withClientID("c2"))
	l.awaitState("c2", wire.StateOnline, a.name)
	for _, m := range l.messagesAbout("c1") {
		if m.State != wire.StateOnline {
			t.Errorf("got %+v about a client that was online all the time", m)
		}
	}
}
