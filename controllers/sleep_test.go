package controllers

import (
	"context"
	"log/slog"
	"net"
	"testing"
	"time"

	"github.com/eclipse/paho.golang/packets"
	"github.com/eclipse/paho.golang/paho"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/store"
	"github.com/rollcall-dev/rollcall/internal/wire"
	"github.com/rollcall-dev/rollcall/server"
	"github.com/rollcall-dev/rollcall/server/auth"
	"github.com/rollcall-dev/rollcall/server/presences"
	"github.com/rollcall-dev/rollcall/test/harness"
)

// sensorRules lets every client connect and sleep. With its long grace, only the controller marks clients offline.
type sensorRules struct{}

func (sensorRules) Lookup(string, string) (presences.Presence, bool) {
	return presences.Presence{Kind: presences.Clients, MaxInterval: time.Hour, Grace: time.Hour, KeepsLeaseOnDisconnect: true}, true
}

func (sensorRules) Authenticate(context.Context, auth.Credentials) (auth.Principal, error) {
	return auth.Principal{Name: "sensor", Rights: auth.Connect}, nil
}

// startSensorServer runs a real heartbeat server without a pod. After kill, it can't write to etcd.
func (env *testEnv) startSensorServer(name string) (address string, kill func()) {
	env.t.Helper()
	proxy, log := env.etcd.NewProxy(), slog.New(slog.DiscardHandler)
	st, err := store.Open(env.t.Context(), store.Config{Endpoints: proxy.Endpoints(), Logger: log})
	if err != nil {
		env.t.Fatal(err)
	}
	env.t.Cleanup(func() { _ = st.Close() })
	s, err := server.New(server.Config{
		Name: name, Namespace: env.namespace, Incarnation: name, Listen: "127.0.0.1:0", Capacity: 10,
		Store: st, Presences: sensorRules{}, Authenticator: sensorRules{}, Logger: log, GapAfter: harness.WaitTimeout,
	})
	if err != nil {
		env.t.Fatal(err)
	}
	stop := harness.Start(env.t, s)
	env.eventually(name+" is ready", func() bool { return s.Ready() == nil })
	return s.Addr().String(), func() { proxy.Disconnect(); stop() }
}

// wakeUpSensor connects a sensor until a server accepts it, and lets it sleep.
func (env *testEnv) wakeUpSensor(id, address string, sleepSeconds uint16) {
	env.t.Helper()
	env.eventually(id+" is accepted", func() bool {
		conn, err := net.Dial("tcp", address)
		if err != nil {
			env.t.Fatal(err)
		}
		defer conn.Close()
		c := paho.NewClient(paho.ClientConfig{Conn: packets.NewThreadSafeConn(conn)})
		_, err = c.Connect(env.t.Context(), &paho.Connect{ClientID: id, KeepAlive: sleepSeconds, UsernameFlag: true, Username: env.namespace + "/sensors"})
		return err == nil && c.Disconnect(&paho.Disconnect{}) == nil
	})
}

func (env *testEnv) readSensor(id string) record.Session {
	env.t.Helper()
	got, err := env.store.ReadSessions(env.t.Context(), []record.SessionKey{{Namespace: env.namespace, Presence: "sensors", Client: id}})
	if err != nil {
		env.t.Fatal(err)
	}
	if got[0].CurrentSession == nil {
		return record.Session{}
	}
	return *got[0].CurrentSession
}

func TestSleeperOfKilledServerIsOfflineOnlyAfterMissedWakeUp(t *testing.T) {
	env := newTestEnv(t, 0)
	env.create(&v1alpha1.Presence{
		Namespace: env.namespace, Name: "sensors",
		Spec: v1alpha1.PresenceSpec{Clients: &v1alpha1.ClientsSpec{OnDisconnect: v1alpha1.DisconnectKeepLease, Grace: &metav1.Duration{}}},
	})
	a, kill := env.startSensorServer("a")
	b, _ := env.startSensorServer("b")
	c, _ := env.startController("one")
	env.waitUntilReady(c)
	for id, seconds := range map[string]uint16{"alive": 600, "dead": 1} {
		env.wakeUpSensor(id, a, seconds)
		env.eventually(id+" is recorded", func() bool { return env.readSensor(id).Incarnation == "a" })
	}
	kill()

	env.eventually("the dead sensor is offline", func() bool { return env.readSensor("dead").Offline })
	if s := env.readSensor("dead"); s.OfflineReason != wire.OfflineLeaseEnded || s.Since-s.LastSeen < 2500 {
		t.Errorf("got %+v, want its lease to end 2.5 intervals after the loss of its server", s)
	}
	if s := env.readSensor("alive"); s.Offline || s.Incarnation != "a" {
		t.Errorf("got %+v, want the sleeping sensor online", s)
	}
	env.wakeUpSensor("alive", b, 600)
	env.eventually("the sensor is online at the other server", func() bool {
		s := env.readSensor("alive")
		return !s.Offline && s.Incarnation == "b"
	})
}
