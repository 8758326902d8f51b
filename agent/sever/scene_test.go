package sever

import (
	"context"
	"fmt"
	"log/slog"
	"net/netip"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/severer/sockets"
)

// scene is a severer with a cluster and connections that the test sets.
type scene struct {
	t       *testing.T
	severer *Severer
	stop    func()
	fo      *v1alpha1.Failover

	slow    time.Duration // how long a check of the pod takes
	address netip.Addr    // address of the pod

	mu       sync.Mutex
	refuses  error
	destroys error
	clients  []sockets.Socket
	ended    []time.Time
	said     []saying
	severed  v1alpha1.Severed
	most     int32 // highest number of remaining clients that was reported after a 0
	told     int   // number of connections in the Event
	entered  []netip.Addr
	opened   int
	closed   int
}

func (s *scene) target(context.Context, *v1alpha1.Failover, *v1alpha1.SeverOrder) (target, error) {
	time.Sleep(s.slow)
	s.mu.Lock()
	defer s.mu.Unlock()
	return target{
		addresses: []netip.Addr{s.address}, port: 1883,
		spared: map[netip.Addr]bool{netip.MustParseAddr("10.0.0.99"): true},
	}, s.refuses
}

func (s *scene) report(_ context.Context, _ *v1alpha1.Failover, severed v1alpha1.Severed, c saying) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.severed.Port != 0 && s.severed.Remaining == 0 {
		s.most = max(s.most, severed.Remaining)
	}
	s.severed = severed
	if len(s.said) == 0 || s.said[len(s.said)-1] != c {
		s.said = append(s.said, c)
	}
	return nil
}

type playedCluster struct{ *scene }

func (p playedCluster) ended(_ *v1alpha1.Failover, n int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.told = n
}

type playedNamespace struct{ *scene }

func (p playedNamespace) List(_ context.Context, q sockets.Query, each func(sockets.Socket) error) error {
	p.mu.Lock()
	all := append([]sockets.Socket(nil), p.clients...)
	p.mu.Unlock()
	if q.LocalPort != 1883 {
		p.t.Errorf("listed connections to port %d, want 1883", q.LocalPort)
	}
	for _, s := range all {
		if err := each(s); err != nil {
			return err
		}
	}
	return nil
}

func (p playedNamespace) Destroy(_ context.Context, s sockets.Socket) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.destroys != nil {
		return p.destroys
	}
	for i, c := range p.clients {
		if c.Remote == s.Remote && c.Local == s.Local {
			p.clients = append(p.clients[:i], p.clients[i+1:]...)
			p.ended = append(p.ended, time.Now())
			return nil
		}
	}
	return sockets.ErrGone
}

func (p playedNamespace) Close() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.closed++
	return nil
}

// newScene returns a scene with clients that are connected to server-2.
func newScene(t *testing.T, clients int) *scene {
	t.Helper()
	s := &scene{t: t, address: netip.MustParseAddr("10.0.0.1"), fo: &v1alpha1.Failover{
		ObjectMeta: metav1.ObjectMeta{Namespace: "im", Name: "fo", UID: "fo-1"},
		Spec:       v1alpha1.FailoverSpec{Presence: "servers", Server: "server-2"},
	}}
	s.process(metav1.ConditionTrue)
	for i := range clients {
		s.connect("10.0.0.1:1883", fmt.Sprintf("10.1.%d.%d:40000", i/250, i%250))
	}
	s.begins()
	return s
}

func (s *scene) begins() {
	s.t.Helper()
	var err error
	s.severer, err = newSeverer(Config{Node: "here", Namespace: "rollcall", Logger: slog.New(slog.DiscardHandler), Registerer: prometheus.NewRegistry()},
		playedCluster{s}, func(_ context.Context, addresses []netip.Addr) (namespace, error) {
			s.mu.Lock()
			defer s.mu.Unlock()
			s.opened++
			s.entered = addresses
			return playedNamespace{s}, nil
		})
	if err != nil {
		s.t.Fatal(err)
	}
	s.stop = s.severer.begin(s.t.Context())
	s.t.Cleanup(s.stop)
}

func (s *scene) connect(local, remote string) {
	s.clients = append(s.clients, sockets.Socket{
		State: sockets.Established, Local: netip.MustParseAddrPort(local), Remote: netip.MustParseAddrPort(remote),
	})
}

func (s *scene) process(status metav1.ConditionStatus) {
	meta.SetStatusCondition(&s.fo.Status.Conditions, metav1.Condition{
		Type: v1alpha1.ConditionProcessing, Status: status, Reason: v1alpha1.ReasonMoving,
	})
}

// shows sends the current Failover to the severer.
func (s *scene) shows() { s.severer.see(s.fo.DeepCopy()) }

// asks renews the order, as the controller does.
func (s *scene) asks(rate, firstWave int32) {
	s.fo.Status.Sever = &v1alpha1.SeverOrder{
		Installation: "rollcall", Node: "here", PodUID: "pod-1", Port: intstr.FromString("mqtt"),
		ClientsPerSecond: rate, FirstWave: firstWave, RenewedAt: metav1.NowMicro(),
	}
	s.shows()
}

// goes keeps renewing the order for a time.
func (s *scene) goes(rate, firstWave int32, d time.Duration) {
	for end := time.Now().Add(d); time.Now().Before(end); {
		s.asks(rate, firstWave)
		time.Sleep(min(time.Second, time.Until(end)))
	}
	synctest.Wait()
}

func (s *scene) count() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.ended)
}

func (s *scene) last() saying {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.said) == 0 {
		return saying{}
	}
	return s.said[len(s.said)-1]
}
