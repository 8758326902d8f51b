package controllers

import (
	"cmp"
	"context"
	"slices"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/controllers/explain"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/store"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// This file looks up the server to which a client is connected. A lookup needs the full client ID or a
// user's name: it can't list clients.

// sessionFinder implements explain.Finder. Both fields are required.
type sessionFinder struct {
	Store *store.Store
	Known sessionKnowledge
}

// sessionKnowledge provides data from the controller's cache, so that the sessionFinder doesn't have to read that data
// from etcd.
type sessionKnowledge interface {
	// Clients returns the "namespace/name" of every Presence that tracks clients. Find returns sessions in
	// this order.
	Clients() []string
	// Duplicates returns the client IDs that several devices use at the same time.
	Duplicates() []record.DuplicateClientID
}

// Find returns the sessions of one client. It uses a quorum read from etcd, so they are current.
func (f sessionFinder) Find(ctx context.Context, client string, presences []string) ([]explain.Session, error) {
	if len(presences) == 0 {
		presences = f.Known.Clients()
	}
	keys := make([]record.SessionKey, 0, len(presences))
	for _, p := range presences {
		namespace, name, err := wire.ParseUserName(p)
		if err != nil {
			return nil, err
		}
		keys = append(keys, record.SessionKey{Namespace: namespace, Presence: name, Client: client})
	}
	results, err := f.Store.ReadSessions(ctx, keys)
	if err != nil {
		return nil, err
	}
	found := []explain.Session{}
	for i, r := range results {
		if r.CurrentSession == nil || r.CurrentSession.Server == "" { // the client has no session here, or the store couldn't read it and has logged that
			continue
		}
		found = append(found, f.describeSession(keys[i], r.CurrentSession))
	}
	return found, nil
}

// FindDevices returns a user's online devices in each Presence, or else the device that was seen last.
func (f sessionFinder) FindDevices(ctx context.Context, user string, presences []string) (found []explain.Session, _ error) {
	if len(presences) == 0 {
		presences = f.Known.Clients()
	}
	for _, p := range presences {
		namespace, name, err := wire.ParseUserName(p)
		if err != nil {
			return nil, err
		}
		users, err := f.Store.ReadUsers(ctx, namespace, name, []string{user})
		if err != nil {
			return nil, err
		}
		for _, d := range onlineOrLastSeen(users[0].Sessions) {
			s := f.describeSession(d.Key, d.Session)
			s.Client = d.Key.Client
			found = append(found, s)
		}
	}
	return found, nil
}

func onlineOrLastSeen(devices []store.KeyedSession) []store.KeyedSession {
	online := slices.DeleteFunc(slices.Clone(devices), func(d store.KeyedSession) bool { return d.Session.Offline })
	if len(online) > 0 || len(devices) == 0 {
		return online
	}
	return append(online, slices.MaxFunc(devices, func(a, b store.KeyedSession) int { return cmp.Compare(a.Session.LastSeen, b.Session.LastSeen) }))
}

func (f sessionFinder) describeSession(key record.SessionKey, r *record.Session) explain.Session {
	s := explain.Session{
		Presence: key.Namespace + "/" + key.Presence, Server: r.Server, Online: !r.Offline, Since: time.UnixMilli(r.Since).UTC(),
		Interval: metav1.Duration{Duration: time.Duration(r.HeartbeatIntervalMillis) * time.Millisecond},
		User:     wire.UserOf(key.Client, r.Principal),
	}
	if r.LastSeen > 0 {
		s.LastSeen = time.UnixMilli(r.LastSeen).UTC()
	}
	s.SharedBy = f.duplicateAddresses(s.Presence, key.Client)
	return s
}

// duplicateAddresses returns the addresses of the devices that use a client ID at the same time.
func (f sessionFinder) duplicateAddresses(presence, client string) []string {
	for _, d := range f.Known.Duplicates() {
		if d.Presence == presence && d.Client == client {
			return d.Addresses
		}
	}
	return nil
}
