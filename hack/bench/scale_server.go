//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/store"
	"github.com/rollcall-dev/rollcall/server/recorder"
	"github.com/rollcall-dev/rollcall/test/controlplane"
)

// capacity is in the servers' records.
const capacity = 10000

// host writes to etcd what a heartbeat server writes, with the same code. It has no listeners.
type host struct {
	target
	store    *store.Store
	recorder *recorder.Recorder
	end      context.CancelFunc
	ended    chan error

	mu       sync.Mutex
	attended map[record.SessionKey]bool // clients that must send a packet before they are recorded
}

func newHost(ctx context.Context, etcd *controlplane.Etcd, t target) (*host, error) {
	s := &host{target: t, ended: make(chan error, 1), attended: map[record.SessionKey]bool{}}
	var err error
	if s.store, err = store.Open(ctx, store.Config{Endpoints: []string{etcd.Endpoint()}}); err != nil {
		return nil, err
	}
	s.recorder, err = recorder.New(recorder.Config{
		Server: t.name, Incarnation: t.incarnation, Store: s.store, Gaps: func() uint32 { return 0 },
		Attend: s.attend, Lost: func(record.SessionKey, uint64, recorder.Loss) {}, Logger: slog.New(slog.DiscardHandler),
	})
	if err == nil {
		_, err = s.store.Register(ctx, t.name, record.Server{
			Incarnation: t.incarnation, Address: t.address, Zone: zoneName(t.on), Node: nodeName(t.on), Capacity: capacity,
		})
	}
	if err != nil {
		return nil, errors.Join(err, s.store.Close())
	}
	ctx, s.end = context.WithCancel(ctx)
	go s.heartbeats(ctx)
	go func() { s.ended <- s.recorder.Run(ctx) }()
	select {
	case <-s.recorder.Started():
		return s, nil
	case err := <-s.ended:
		return nil, errors.Join(fmt.Errorf("%s: %w", t.name, err), s.store.Close())
	}
}

// stop ends the server as a power failure would: its leases stay until they expire.
func (s *host) stop() error {
	s.end()
	return s.store.Close()
}

func (s *host) attend(key record.SessionKey, on bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if on {
		s.attended[key] = true
	} else {
		delete(s.attended, key)
	}
}

// heartbeats has the attended clients send their next packets.
func (s *host) heartbeats(ctx context.Context) {
	for rest(ctx, beatEvery) == nil {
		s.mu.Lock()
		keys := make([]record.SessionKey, 0, len(s.attended))
		for key := range s.attended {
			keys = append(keys, key)
		}
		s.mu.Unlock()
		for _, key := range keys {
			s.recorder.Packet(key, s.store.Revision(), 0)
		}
	}
}

// online records that an agent has connected.
func (s *host) online(key record.SessionKey, arrival uint64) {
	s.recorder.Online(recorder.Arrival{
		Key: key, Number: arrival, Proof: s.store.Revision(), Witness: true,
		Session: record.Session{Principal: key.Client, Since: time.Now().UnixMilli(), Interval: beatEvery.Milliseconds()},
	})
}
