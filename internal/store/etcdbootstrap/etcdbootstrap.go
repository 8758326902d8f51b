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
// The pods agree on this through a [ClusterState] in Kubernetes. A member counts as lost only if its
// pod no longer exists, or if the pod itself reports that its data is gone. A member that can't be
// reached doesn't count as lost: it could still vote.
//
// Other designs have drawbacks. A single etcd pod would be unavailable while it is replaced, but
// Rollcall must detect a dead node within 6 s. An etcd inside Rollcall's binary would need the same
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

const bootstrapRetryInterval = time.Second

// ErrConflict means that another pod changed the cluster state first.
var ErrConflict = errors.New("the record has changed")

// errNotTheJoiningPod means that this pod must put its name into [ClusterState.JoiningPod] before it joins.
var errNotTheJoiningPod = errors.New("this pod hasn't taken its turn to join")

// KubernetesAPI stores the cluster state, and looks up and deletes pods. Each etcd member has the name of its
// pod.
type KubernetesAPI interface {
	// GetState returns the cluster state and a version for UpdateState. The state is zero if none is stored.
	GetState(ctx context.Context) (r ClusterState, version string, err error)
	// UpdateState returns ErrConflict if the stored state no longer has the given version.
	UpdateState(ctx context.Context, r ClusterState, version string) error
	// PodUIDs returns the UIDs of the named pods that exist, by name.
	PodUIDs(ctx context.Context, names []string) (map[string]string, error)
	// DeletePod deletes a pod if it still has this UID.
	DeletePod(ctx context.Context, name, uid string) error
}

// MemberAPI manages etcd's membership. Each call goes to one running member, which it names by its pod.
type MemberAPI interface {
	// ListMembers returns the members that one member knows. If needQuorum is true, it fails unless the
	// cluster has a quorum.
	ListMembers(ctx context.Context, from string, needQuorum bool) ([]Member, error)
	// AddMember adds a voting member, and returns all members.
	AddMember(ctx context.Context, via, peerURL string) ([]Member, error)
	// RemoveMember removes a member.
	RemoveMember(ctx context.Context, via string, id uint64) error
}

// Member is an entry in etcd's list of members.
type Member struct {
	ID uint64
	// Name is empty until the member has started.
	Name    string
	PeerURL string
}

// Config holds the inputs of Prepare. All fields but NewRandomName and WaitBeforeRetry are required.
type Config struct {
	MemberSettings *Settings
	// EtcdConfigPath is the path for etcd's configuration file. It must be on the same disk as etcd's data.
	EtcdConfigPath string
	Kubernetes     KubernetesAPI
	Etcd           MemberAPI
	Logger         *slog.Logger
	// NewRandomName returns a new random name. By default, names come from crypto/rand.
	NewRandomName func() string
	// WaitBeforeRetry blocks until it is time for the next attempt. By default, it sleeps for a second.
	WaitBeforeRetry func(ctx context.Context) error
}

// Prepare creates or joins an etcd cluster if necessary, and writes etcd's configuration file. It returns
// when etcd can be started.
func Prepare(ctx context.Context, cfg Config) error {
	if cfg.NewRandomName == nil {
		cfg.NewRandomName = rand.Text
	}
	if cfg.WaitBeforeRetry == nil {
		cfg.WaitBeforeRetry = func(ctx context.Context) error { return timing.Sleep(ctx, bootstrapRetryInterval) }
	}
	s := cfg.MemberSettings
	if s.hasData() {
		cfg.Logger.Info("This pod has the member's data, so etcd continues with it", "member", s.Name)
		return s.writeConfigFile(cfg.EtcdConfigPath, "existing", "rollcall", s.PeerURLs) // etcd ignores the cluster state, token and peers if it has data
	}
	diskID, err := s.ensureDiskID(cfg.NewRandomName)
	if err != nil {
		return fmt.Errorf("marking the disk: %w", err)
	}
	m := bootstrapper{Config: cfg, diskID: diskID}
	for lastLogged := ""; ; {
		ready, err := m.tryBootstrap(ctx)
		if ready {
			return nil
		}
		if err != nil && err.Error() != lastLogged {
			lastLogged = err.Error()
			cfg.Logger.Warn("This member can't start yet; trying again", "member", s.Name, "error", err)
		}
		if err := cfg.WaitBeforeRetry(ctx); err != nil {
			return err
		}
	}
}

// bootstrapper prepares a member that has no data on its disk.
type bootstrapper struct {
	Config
	diskID string
}

// tryBootstrap makes one attempt to create or join the etcd cluster. It returns true once the cluster state
// lists this pod's disk and the configuration file is written.
func (m *bootstrapper) tryBootstrap(ctx context.Context) (bool, error) {
	name := m.MemberSettings.Name
	state, version, err := m.Kubernetes.GetState(ctx)
	if err != nil {
		return false, fmt.Errorf("reading which pods hold the cluster's data: %w", err)
	}
	pods, err := m.Kubernetes.PodUIDs(ctx, state.podNamesToLookUp(name))
	if err != nil {
		return false, fmt.Errorf("looking for the other members' pods: %w", err)
	}
	if pods[name] == "" {
		return false, fmt.Errorf("there is no pod called %s: members must be called like their pods", name)
	}
	self := MemberDisk{DiskID: m.diskID, PodUID: pods[name]}
	switch state.nextStep(name, m.diskID, pods, len(m.MemberSettings.PeerURLs) == 1) {
	case stepStartEtcd:
		m.Logger.Info("This pod is a member of the etcd cluster, and etcd can start", "member", name, "members", sortedKeys(state.DisksByMember))
		return m.deleteStalePods(ctx, state)
	case stepReportDataLoss:
		state = state.withMember(name, MemberDisk{DiskID: state.DisksByMember[name].DiskID})
	case stepCreateCluster:
		if state.ClusterToken == "" {
			if recovered := m.rebuildClusterState(ctx); recovered != nil {
				state = *recovered
				break
			}
		}
		token := m.NewRandomName()
		if err := m.MemberSettings.writeConfigFile(m.EtcdConfigPath, "new", token, map[string]string{name: m.MemberSettings.PeerURLs[name]}); err != nil {
			return false, err
		}
		state = state.withNewCluster(token, name, self, pods)
	case stepJoinCluster:
		members, err := m.joinCluster(ctx, state, pods)
		if errors.Is(err, errNotTheJoiningPod) {
			state.JoiningPod = name
			break
		}
		if err != nil {
			return false, fmt.Errorf("joining the other members: %w", err)
		}
		if err := m.MemberSettings.writeConfigFile(m.EtcdConfigPath, "existing", state.ClusterToken, m.peerURLsByName(members)); err != nil {
			return false, err
		}
		state = state.withMember(name, self)
	}
	if err := m.Kubernetes.UpdateState(ctx, state, version); err != nil && !errors.Is(err, ErrConflict) {
		return false, fmt.Errorf("writing which pods hold the cluster's data: %w", err)
	}
	return m.tryBootstrap(ctx)
}

// deleteStalePods deletes the pods that still have data of a lost cluster. Their replacements join the
// current cluster.
func (m *bootstrapper) deleteStalePods(ctx context.Context, state ClusterState) (bool, error) {
	for _, name := range sortedKeys(state.StalePodUIDs) {
		if err := m.Kubernetes.DeletePod(ctx, name, state.StalePodUIDs[name]); err != nil {
			return false, fmt.Errorf("deleting pod %s, whose etcd has lost its cluster: %w", name, err)
		}
	}
	return true, nil
}

// rebuildClusterState rebuilds a deleted cluster state from a running member. It returns nil if no member answers,
// because then there was no cluster yet.
func (m *bootstrapper) rebuildClusterState(ctx context.Context) *ClusterState {
	for _, from := range sortedKeys(m.MemberSettings.PeerURLs) {
		if from == m.MemberSettings.Name {
			continue
		}
		members, err := m.Etcd.ListMembers(ctx, from, false)
		if err != nil {
			continue
		}
		names := sortedKeys(m.peerURLsByName(members))
		pods, err := m.Kubernetes.PodUIDs(ctx, names)
		if err != nil {
			continue
		}
		r := ClusterState{ClusterToken: "recovered"}
		for _, name := range names {
			h := MemberDisk{DiskID: "unknown", PodUID: pods[name]}
			if name == m.MemberSettings.Name {
				h.PodUID = ""
			}
			r = r.withMember(name, h)
		}
		return &r
	}
	return nil
}

// joinCluster makes this pod a member and returns all members.
func (m *bootstrapper) joinCluster(ctx context.Context, state ClusterState, pods map[string]string) ([]Member, error) {
	name, url := m.MemberSettings.Name, m.MemberSettings.PeerURLs[m.MemberSettings.Name]
	_, hasRunBefore := state.DisksByMember[name]
	var failures []error
	// If the cluster had one member and this pod was added as the second, there is no quorum until this pod
	// starts. So the second round checks without a quorum whether this pod was added.
	for _, needQuorum := range []bool{true, false} {
		for _, via := range sortedKeys(state.podsWithData(pods)) {
			members, err := m.Etcd.ListMembers(ctx, via, needQuorum)
			if err != nil {
				failures = append(failures, fmt.Errorf("%s: %w", via, err))
				continue
			}
			i := slices.IndexFunc(members, func(e Member) bool { return e.PeerURL == url })
			switch {
			case i >= 0 && !hasRunBefore:
				return members, nil // a member with this pod's URL was added but never started, so it hasn't voted and can be reused
			case !needQuorum:
				continue
			case len(members) == 1 && state.JoiningPod != name:
				if pods[state.JoiningPod] != "" {
					return nil, fmt.Errorf("pod %s joins first", state.JoiningPod)
				}
				return nil, errNotTheJoiningPod
			case i >= 0:
				if err := m.Etcd.RemoveMember(ctx, via, members[i].ID); err != nil {
					return nil, fmt.Errorf("removing the former member: %w", err)
				}
			}
			return m.Etcd.AddMember(ctx, via, url)
		}
	}
	return nil, errors.Join(failures...)
}

// peerURLsByName returns the members' peer URLs by name. etcd doesn't know the name of a member that hasn't
// started, so that name comes from the settings.
func (m *bootstrapper) peerURLsByName(members []Member) map[string]string {
	names := map[string]string{}
	for name, url := range m.MemberSettings.PeerURLs {
		names[url] = name
	}
	peers := map[string]string{}
	for _, e := range members {
		name := e.Name
		if known, ok := names[e.PeerURL]; ok {
			name = known
		}
		peers[name] = e.PeerURL
	}
	return peers
}

func sortedKeys[V any](m map[string]V) []string { return slices.Sorted(maps.Keys(m)) }
