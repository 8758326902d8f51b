package etcdbootstrap

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"pgregory.net/rapid"
	"sigs.k8s.io/yaml"
)

var errNoResponse = errors.New("no answer")

// simulation simulates a Kubernetes API, pods and their etcd clusters. Only one pod's Prepare runs at a time,
// until its next call into the simulation.
type simulation struct {
	dir        string
	podNames   []string
	lastID     int
	state      ClusterState
	version    int
	pods       map[string]*fakePod
	clusters   []*fakeCluster
	violations []string
	// dropResponses means that calls take effect, but their answers are lost.
	dropResponses bool
}

// fakeCluster is the true state of an etcd cluster.
type fakeCluster struct{ members []*fakeMember }

type fakeMember struct {
	Member
	disk string // the disk on which this member has started; empty: none
}

// fakePod is a pod with one UID.
type fakePod struct {
	sim             *simulation
	name, uid       string
	dir             string // the directory that simulates the pod's disk
	isPartitioned   bool   // the pod can reach the API, but no other pod
	cancel          context.CancelFunc
	resume          chan struct{}
	yielded         chan struct{}
	prepareReturned bool
	canStartEtcd    bool
	isEtcdRunning   bool
}

func (w *simulation) nextID(prefix string) string { w.lastID++; return fmt.Sprint(prefix, w.lastID) }

func peerURLOf(name string) string { return "http://" + name }

// replacePod creates a new pod with an empty disk in place of the old one.
func (w *simulation) replacePod(name string) {
	if old := w.pods[name]; old != nil {
		old.kill()
	}
	p := &fakePod{sim: w, name: name, uid: w.nextID("pod-"), resume: make(chan struct{}), yielded: make(chan struct{})}
	w.pods[name] = p
	p.replaceDisk()
	p.runInitContainer()
}

func (p *fakePod) replaceDisk() {
	p.dir, p.isEtcdRunning = filepath.Join(p.sim.dir, p.sim.nextID("disk-")), false
}

func (p *fakePod) runInitContainer() {
	if err := os.MkdirAll(p.dir, 0o700); err != nil {
		panic(err)
	}
	var peers []string
	for _, n := range p.sim.podNames {
		peers = append(peers, n+"="+peerURLOf(n))
	}
	settings, err := ParseSettings(fmt.Sprintf("name: %s\ndata-dir: %s\ninitial-cluster: %s\n", p.name, p.dir, strings.Join(peers, ",")))
	if err != nil {
		panic(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	p.cancel, p.prepareReturned, p.canStartEtcd = cancel, false, false
	go func() {
		err := Prepare(ctx, Config{
			MemberSettings: settings, EtcdConfigPath: filepath.Join(p.dir, "out"), Kubernetes: fakeAPI{p}, Etcd: fakeAPI{p}, Logger: slog.New(slog.DiscardHandler),
			NewRandomName: func() string { return p.sim.nextID("random-") }, WaitBeforeRetry: p.yield,
		})
		p.prepareReturned, p.canStartEtcd = true, err == nil
		p.yielded <- struct{}{}
	}()
	<-p.yielded
}

// yield hands control back to the simulation, until the pod is advanced again.
func (p *fakePod) yield(ctx context.Context) error {
	p.yielded <- struct{}{}
	<-p.resume
	return ctx.Err()
}

func (p *fakePod) advance() {
	if p.prepareReturned {
		p.startEtcd()
		return
	}
	p.resume <- struct{}{}
	<-p.yielded
}

// kill ends all containers of the pod.
func (p *fakePod) kill() {
	p.cancel()
	for !p.prepareReturned {
		p.advance()
	}
	p.canStartEtcd, p.isEtcdRunning = false, false
}

// startEtcd simulates etcd's start with its configuration file: it starts a cluster, or joins the one of its peers. If
// it can't, Kubernetes starts it again later.
func (p *fakePod) startEtcd() {
	if p.isEtcdRunning || !p.canStartEtcd {
		return
	}
	var file struct {
		Cluster string `json:"initial-cluster"`
		State   string `json:"initial-cluster-state"`
	}
	text, err := os.ReadFile(filepath.Join(p.dir, "out"))
	if err = errors.Join(err, yaml.Unmarshal(text, &file)); err != nil {
		panic(err)
	}
	wal := filepath.Join(p.dir, "member", "wal", "0.wal")
	if _, err := os.Stat(wal); err == nil {
		p.isEtcdRunning = true
		return
	}
	if file.State == "new" {
		p.sim.clusters = append(p.sim.clusters, &fakeCluster{members: []*fakeMember{{Member{uint64(p.sim.lastID), p.name, peerURLOf(p.name)}, p.dir}}})
	} else {
		c, v := p.findCluster(strings.Split(file.Cluster, ","))
		if v == nil {
			return
		}
		if v.disk != "" {
			p.sim.recordViolation("%s starts as a member that disk %s was", p.dir, v.disk)
		}
		v.disk = p.dir
		if c.hasQuorum(p.sim) {
			v.Name = p.name
		}
	}
	p.isEtcdRunning = true
	if err := errors.Join(os.MkdirAll(filepath.Dir(wal), 0o700), os.WriteFile(wal, nil, 0o600)); err != nil {
		panic(err)
	}
}

// findCluster returns the cluster of the given peers (NAME=URL) that lists this pod.
func (p *fakePod) findCluster(peers []string) (*fakeCluster, *fakeMember) {
	for _, peer := range peers {
		name, _, _ := strings.Cut(peer, "=")
		other := p.sim.pods[name]
		c := p.sim.clusterOf(other)
		if other == p || c == nil || !other.isEtcdRunning || other.isPartitioned || p.isPartitioned || len(c.members) != len(peers) {
			continue
		}
		for _, v := range c.members {
			if v.PeerURL == peerURLOf(p.name) {
				return c, v
			}
		}
	}
	return nil, nil
}

// clusterOf returns the cluster that a pod's disk belongs to.
func (w *simulation) clusterOf(p *fakePod) *fakeCluster {
	for _, c := range w.clusters {
		for _, v := range c.members {
			if v.disk == p.dir {
				return c
			}
		}
	}
	return nil
}

// hasQuorum reports whether most of a cluster's disks exist, even if they can't be reached.
func (c *fakeCluster) hasQuorum(w *simulation) bool {
	count := 0
	for _, v := range c.members {
		for _, p := range w.pods {
			if v.disk == p.dir {
				count++
			}
		}
	}
	return count > len(c.members)/2
}

// hasReachableQuorum reports whether a cluster has a quorum that can be reached now.
func (c *fakeCluster) hasReachableQuorum(w *simulation) bool {
	count := 0
	for _, v := range c.members {
		for _, p := range w.pods {
			if v.disk == p.dir && p.isEtcdRunning && !p.isPartitioned {
				count++
			}
		}
	}
	return count > len(c.members)/2
}

func (w *simulation) recordViolation(format string, args ...any) {
	w.violations = append(w.violations, fmt.Sprintf(format, args...))
}

// checkInvariants verifies what must always be true.
func (w *simulation) checkInvariants() {
	alive := 0
	for _, c := range w.clusters {
		if c.hasQuorum(w) {
			alive++
		}
	}
	if alive > 1 {
		w.recordViolation("%d clusters have a quorum", alive)
	}
}

// hasConverged reports whether all pods are in one cluster.
func (w *simulation) hasConverged() bool {
	for _, p := range w.pods {
		if c := w.clusterOf(p); !p.isEtcdRunning || c != w.clusterOf(w.pods[w.podNames[0]]) || len(c.members) != len(w.podNames) {
			return false
		}
	}
	return true
}

// fakeAPI is the simulation as seen by one pod.
type fakeAPI struct{ *fakePod }

func (a fakeAPI) GetState(ctx context.Context) (ClusterState, string, error) {
	if err := a.yield(ctx); err != nil {
		return ClusterState{}, "", err
	}
	return a.sim.state, fmt.Sprint(a.sim.version), nil
}

func (a fakeAPI) UpdateState(ctx context.Context, r ClusterState, version string) error {
	if err := a.yield(ctx); err != nil {
		return err
	}
	if version != fmt.Sprint(a.sim.version) {
		return ErrConflict
	}
	if r.ClusterToken != a.sim.state.ClusterToken {
		for _, c := range a.sim.clusters {
			if c.hasQuorum(a.sim) {
				a.sim.recordViolation("%s starts a new cluster, though another has a quorum", a.name)
			}
		}
	}
	a.sim.state = r
	a.sim.version++
	return a.responseError()
}

func (a fakeAPI) PodUIDs(ctx context.Context, names []string) (map[string]string, error) {
	if err := a.yield(ctx); err != nil {
		return nil, err
	}
	uids := map[string]string{}
	for _, n := range names {
		uids[n] = a.sim.pods[n].uid
	}
	return uids, nil
}

func (a fakeAPI) DeletePod(ctx context.Context, name, uid string) error {
	if err := a.yield(ctx); err != nil {
		return err
	}
	if a.sim.pods[name].uid == uid {
		a.sim.replacePod(name)
	}
	return a.responseError()
}

func (a fakeAPI) responseError() error {
	if a.sim.dropResponses {
		return errNoResponse
	}
	return nil
}

// reachCluster returns the cluster of another pod, if this pod can reach it.
func (a fakeAPI) reachCluster(ctx context.Context, name string, needQuorum bool) (*fakeCluster, error) {
	if err := a.yield(ctx); err != nil {
		return nil, err
	}
	p := a.sim.pods[name]
	if c := a.sim.clusterOf(p); c != nil && p.isEtcdRunning && !p.isPartitioned && !a.isPartitioned && (!needQuorum || c.hasReachableQuorum(a.sim)) {
		return c, nil
	}
	return nil, errNoResponse
}

func (c *fakeCluster) memberList() []Member {
	var all []Member
	for _, v := range c.members {
		all = append(all, v.Member)
	}
	return all
}

func (a fakeAPI) ListMembers(ctx context.Context, from string, needQuorum bool) ([]Member, error) {
	c, err := a.reachCluster(ctx, from, needQuorum)
	if err != nil {
		return nil, err
	}
	return c.memberList(), nil
}

func (a fakeAPI) AddMember(ctx context.Context, via, peerURL string) ([]Member, error) {
	c, err := a.reachCluster(ctx, via, true)
	if err != nil {
		return nil, err
	}
	started := 0
	for _, v := range c.members {
		if v.PeerURL == peerURL {
			return nil, errors.New("peer URLs already exist")
		}
		if v.disk != "" {
			started++
		}
	}
	if size := len(c.members) + 1; size > 2 && started < size/2+1 {
		return nil, errors.New("not enough started members")
	}
	// The only member of a cluster accepts another request until it has applied this one.
	if len(c.members) == 1 {
		if err := a.yield(ctx); err != nil {
			return nil, err
		}
	}
	a.sim.lastID++
	c.members = append(c.members, &fakeMember{ID: uint64(a.sim.lastID), PeerURL: peerURL})
	return c.memberList(), a.responseError()
}

func (a fakeAPI) RemoveMember(ctx context.Context, via string, id uint64) error {
	c, err := a.reachCluster(ctx, via, true)
	if err != nil {
		return err
	}
	for i, v := range c.members {
		if v.ID == id {
			c.members = append(c.members[:i:i], c.members[i+1:]...)
			return a.responseError()
		}
	}
	return errors.New("no such member")
}

// Pods, disks, the network and answers fail at random. There must never be a second cluster beside one with a quorum,
// and no member may vote with another disk than before. When the failures stop, all pods must end up in one cluster.
func TestMembersNeverFormTwoClusters(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		dir, err := os.MkdirTemp("", "rollcall-member-")
		if err != nil {
			t.Fatal(err)
		}
		defer os.RemoveAll(dir)
		w := &simulation{dir: dir, podNames: []string{"a", "b", "c"}, pods: map[string]*fakePod{}}
		for _, n := range w.podNames {
			w.replacePod(n)
		}
		defer func() {
			for _, p := range w.pods {
				p.kill()
			}
		}()
		verify := func() {
			w.checkInvariants()
			if len(w.violations) > 0 {
				t.Fatal(strings.Join(w.violations, "; "))
			}
		}
		for range rapid.IntRange(0, 200).Draw(t, "steps") {
			p := w.pods[rapid.SampledFrom(w.podNames).Draw(t, "pod")]
			w.dropResponses = rapid.IntRange(0, 9).Draw(t, "losing") == 9
			switch rapid.IntRange(0, 39).Draw(t, "event") {
			case 0:
				w.replacePod(p.name)
			case 1: // the machine was reinstalled, and Kubernetes still has the pod
				p.kill()
				p.replaceDisk()
				p.runInitContainer()
			case 2: // the machine restarts
				p.kill()
				p.runInitContainer()
			case 3:
				p.isPartitioned = !p.isPartitioned
			default:
				p.advance()
			}
			verify()
		}
		for _, p := range w.pods {
			p.isPartitioned = false
		}
		w.dropResponses = false
		for i := 0; !w.hasConverged(); i++ {
			if i == 1000 {
				t.Fatalf("the pods don't find together: %+v, clusters %v", w.state, w.describe())
			}
			w.pods[w.podNames[i%len(w.podNames)]].advance()
			verify()
		}
	})
}

func (w *simulation) describe() string {
	var s strings.Builder
	for i, c := range w.clusters {
		for _, v := range c.members {
			fmt.Fprintf(&s, "%d: %s (%s); ", i, v.PeerURL, filepath.Base(v.disk))
		}
	}
	for _, p := range w.pods {
		fmt.Fprintf(&s, "%s: %s, %s, ready %v, runs %v; ", p.name, p.uid, filepath.Base(p.dir), p.canStartEtcd, p.isEtcdRunning)
	}
	return s.String()
}
