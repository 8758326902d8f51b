// Package etcdbootstrap runs an etcd cluster in pods without volumes. It runs in an init container of each
// pod, writes etcd's configuration file, and exits.
//
// A new pod has none of its member's data. etcd can't handle that on its own: it might vote twice in
// the same election. So this package decides whether etcd:
//
//   - continues with data that is still there, after a container restart,
//   - joins the existing cluster as a new member, or
//   - starts a new cluster, because the existing one can never have a quorum again. Rollcall then
//     writes its records again.
//
// The pods agree on this through a [Record] in Kubernetes. A member counts as lost only if its pod
// no longer exists, or if the pod itself reports that its data is gone. A member that can't be
// reached doesn't count as lost: it could still vote.
//
// Other designs have drawbacks. A single etcd pod would be away while it is replaced, but Rollcall
// must detect a dead node within 6 s. An etcd inside Rollcall's binary would need the same
// decisions. Supervisors beside etcd would need a consensus of their own.
package etcdbootstrap

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/internal/timing"
)

// retryEvery is the pause between attempts.
const retryEvery = time.Second

// ErrChanged means that another pod changed the record first.
var ErrChanged = errors.New("the record has changed")

// errNoTurn means that this pod must name itself in [Record.Joining] before it joins.
var errNoTurn = errors.New("this pod hasn't taken its turn to join")

// Kubernetes stores the record and knows the pods. Each member has the name of its pod.
type Kubernetes interface {
	// Record returns the zero Record if there is none, and a version for SetRecord.
	Record(ctx context.Context) (r Record, version string, err error)
	// SetRecord returns ErrChanged if the record has another version by now.
	SetRecord(ctx context.Context, r Record, version string) error
	// Pods returns the UIDs of the named pods that exist, by name.
	Pods(ctx context.Context, names []string) (map[string]string, error)
	// DeletePod deletes a pod if it still has this UID.
	DeletePod(ctx context.Context, name, uid string) error
}

// Etcd talks to running members. It finds them by the names of their pods.
type Etcd interface {
	// Entries returns the members that one of them knows. If quorum is true, it fails unless the
	// cluster has a quorum.
	Entries(ctx context.Context, from string, quorum bool) ([]Entry, error)
	// Add adds a voting member, and returns all members.
	Add(ctx context.Context, via, peerURL string) ([]Entry, error)
	// Remove removes a member.
	Remove(ctx context.Context, via string, id uint64) error
}

// Entry is a member in etcd's list of members.
type Entry struct {
	ID uint64
	// Name is empty until the member has started.
	Name    string
	PeerURL string
}

// Config of a member. All fields but Random and Wait are required.
type Config struct {
	Settings *Settings
	// Out is the path for etcd's configuration file. It must be on the same disk as etcd's data.
	Out        string
	Kubernetes Kubernetes
	Etcd       Etcd
	Logger     *slog.Logger
	// Random returns a new random name. nil: crypto/rand.
	Random func() string
	// Wait pauses before the next attempt. nil: for a second.
	Wait func(ctx context.Context) error
}

// Prepare writes the configuration file, and returns when etcd can start with it.
func Prepare(ctx context.Context, cfg Config) error {
	if cfg.Random == nil {
		cfg.Random = rand.Text
	}
	if cfg.Wait == nil {
		cfg.Wait = func(ctx context.Context) error { return timing.Sleep(ctx, retryEvery) }
	}
	s := cfg.Settings
	if s.hasData() {
		cfg.Logger.Info("This pod has the member's data, so etcd continues with it", "member", s.Name)
		return s.write(cfg.Out, "existing", "rollcall", s.Peers) // etcd ignores these three if it has data
	}
	disk, err := s.disk(cfg.Random)
	if err != nil {
		return fmt.Errorf("marking the disk: %w", err)
	}
	m := preparation{Config: cfg, disk: disk}
	for said := ""; ; {
		ready, err := m.try(ctx)
		if ready {
			return nil
		}
		if err != nil && err.Error() != said {
			said = err.Error()
			cfg.Logger.Warn("This member can't start yet; trying again", "member", s.Name, "error", err)
		}
		if err := cfg.Wait(ctx); err != nil {
			return err
		}
	}
}

// preparation prepares a member that has no data on its disk.
type preparation struct {
	Config
	disk string
}

// try takes as many steps as possible. It returns true when the record has this disk, and the
// file is written.
func (m *preparation) try(ctx context.Context) (bool, error) {
	name := m.Settings.Name
	record, version, err := m.Kubernetes.Record(ctx)
	if err != nil {
		return false, fmt.Errorf("reading which pods hold the cluster's data: %w", err)
	}
	pods, err := m.Kubernetes.Pods(ctx, record.names(name))
	if err != nil {
		return false, fmt.Errorf("looking for the other members' pods: %w", err)
	}
	if pods[name] == "" {
		return false, fmt.Errorf("there is no pod called %s: members must be called like their pods", name)
	}
	me := Holder{Disk: m.disk, Pod: pods[name]}
	switch record.next(name, m.disk, pods, len(m.Settings.Peers) == 1) {
	case start:
		m.Logger.Info("This pod is a member of the etcd cluster, and etcd can start", "member", name, "members", sorted(record.Members))
		return m.clear(ctx, record)
	case confess:
		record = record.with(name, Holder{Disk: record.Members[name].Disk})
	case found:
		if record.Cluster == "" {
			if lost := m.recover(ctx); lost != nil {
				record = *lost
				break
			}
		}
		token := m.Random()
		if err := m.Settings.write(m.Out, "new", token, map[string]string{name: m.Settings.Peers[name]}); err != nil {
			return false, err
		}
		record = record.successor(token, name, me, pods)
	case join:
		entries, err := m.join(ctx, record, pods)
		if errors.Is(err, errNoTurn) {
			record.Joining = name
			break
		}
		if err != nil {
			return false, fmt.Errorf("joining the other members: %w", err)
		}
		if err := m.Settings.write(m.Out, "existing", record.Cluster, m.named(entries)); err != nil {
			return false, err
		}
		record = record.with(name, me)
	}
	if err := m.Kubernetes.SetRecord(ctx, record, version); err != nil && !errors.Is(err, ErrChanged) {
		return false, fmt.Errorf("writing which pods hold the cluster's data: %w", err)
	}
	return m.try(ctx)
}

// clear deletes the pods that still have data of a lost cluster. Their successors join this one.
func (m *preparation) clear(ctx context.Context, record Record) (bool, error) {
	for _, name := range sorted(record.Remnants) {
		if err := m.Kubernetes.DeletePod(ctx, name, record.Remnants[name]); err != nil {
			return false, fmt.Errorf("deleting pod %s, whose etcd has lost its cluster: %w", name, err)
		}
	}
	return true, nil
}

// recover creates the record again from a running member, after somebody has deleted it. It
// returns nil if no member answers, because then there was no cluster yet.
func (m *preparation) recover(ctx context.Context) *Record {
	for _, from := range sorted(m.Settings.Peers) {
		if from == m.Settings.Name {
			continue
		}
		entries, err := m.Etcd.Entries(ctx, from, false)
		if err != nil {
			continue
		}
		names := sorted(m.named(entries))
		pods, err := m.Kubernetes.Pods(ctx, names)
		if err != nil {
			continue
		}
		r := Record{Cluster: "recovered"}
		for _, name := range names {
			h := Holder{Disk: "unknown", Pod: pods[name]}
			if name == m.Settings.Name {
				h.Pod = ""
			}
			r = r.with(name, h)
		}
		return &r
	}
	return nil
}

// join makes this pod a member and returns all members.
func (m *preparation) join(ctx context.Context, record Record, pods map[string]string) ([]Entry, error) {
	name, url := m.Settings.Name, m.Settings.Peers[m.Settings.Name]
	_, ran := record.Members[name]
	var failures []error
	// If the cluster had one member and this pod was added as the second, there is no quorum until
	// this pod starts. So ask without a quorum too whether it was added.
	for _, quorum := range []bool{true, false} {
		for _, via := range sorted(record.holders(pods)) {
			entries, err := m.Etcd.Entries(ctx, via, quorum)
			if err != nil {
				failures = append(failures, fmt.Errorf("%s: %w", via, err))
				continue
			}
			i := slices.IndexFunc(entries, func(e Entry) bool { return e.PeerURL == url })
			switch {
			case i >= 0 && !ran:
				return entries, nil // this pod or its predecessor was added and never started, so it hasn't voted
			case !quorum:
				continue
			case len(entries) == 1 && record.Joining != name:
				if pods[record.Joining] != "" {
					return nil, fmt.Errorf("pod %s joins first", record.Joining)
				}
				return nil, errNoTurn
			case i >= 0:
				if err := m.Etcd.Remove(ctx, via, entries[i].ID); err != nil {
					return nil, fmt.Errorf("removing the former member: %w", err)
				}
			}
			return m.Etcd.Add(ctx, via, url)
		}
	}
	return nil, errors.Join(failures...)
}

// named returns the members' URLs by name. etcd doesn't know the name of a member that hasn't
// started, so it comes from the settings.
func (m *preparation) named(entries []Entry) map[string]string {
	names := map[string]string{}
	for name, url := range m.Settings.Peers {
		names[url] = name
	}
	peers := map[string]string{}
	for _, e := range entries {
		name := e.Name
		if known, ok := names[e.PeerURL]; ok {
			name = known
		}
		peers[name] = e.PeerURL
	}
	return peers
}

func sorted[V any](m map[string]V) []string { return slices.Sorted(maps.Keys(m)) }
