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

var errAway = errors.New("no answer")

// world simulates a Kubernetes API, pods and their etcd clusters. Only one pod's Prepare runs at a time, until it
// calls the world again.
type world struct {
	dir      string
	names    []string
	serial   int
	record   Record
	version  int
	pods     map[string]*pod
	clusters []*cluster
	faults   []string
	// losing means that calls take effect, but their answers are lost.
	losing bool
}

// cluster is the true state of an etcd cluster.
type cluster struct{ voters []*voter }

type voter struct {
	Entry
	disk string // the disk on which this member has started; empty: none
}

// pod is a pod with one UID.
type pod struct {
	w         *world
	name, uid string
	dir       string // its disk
	cut       bool   // it can reach the API, but no other pod
	cancel    context.CancelFunc
	turn      chan struct{}
	idle      chan struct{}
	ended     bool // Prepare has returned
	ready     bool // etcd can start
	runs      bool // etcd is running
}

func (w *world) next(prefix string) string { w.serial++; return fmt.Sprint(prefix, w.serial) }

func url(name string) string { return "http://" + name }

// replace creates a new pod with an empty disk in place of the old one.
func (w *world) replace(name string) {
	if old := w.pods[name]; old != nil {
		old.kill()
	}
	p := &pod{w: w, name: name, uid: w.next("pod-"), turn: make(chan struct{}), idle: make(chan struct{})}
	w.pods[name] = p
	p.empty()
	p.prepare()
}

func (p *pod) empty() { p.dir, p.runs = filepath.Join(p.w.dir, p.w.next("disk-")), false }

// prepare runs the init container.
func (p *pod) prepare() {
	if err := os.MkdirAll(p.dir, 0o700); err != nil {
		panic(err)
	}
	var peers []string
	for _, n := range p.w.names {
		peers = append(peers, n+"="+url(n))
	}
	settings, err := ReadSettings(fmt.Sprintf("name: %s\ndata-dir: %s\ninitial-cluster: %s\n", p.name, p.dir, strings.Join(peers, ",")))
	if err != nil {
		panic(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	p.cancel, p.ended, p.ready = cancel, false, false
	go func() {
		err := Prepare(ctx, Config{
			Settings: settings, Out: filepath.Join(p.dir, "out"), Kubernetes: api{p}, Etcd: api{p}, Logger: slog.New(slog.DiscardHandler),
			Random: func() string { return p.w.next("random-") }, Wait: p.pause,
		})
		p.ended, p.ready = true, err == nil
		p.idle <- struct{}{}
	}()
	<-p.idle
}

// pause lets the world continue.
func (p *pod) pause(ctx context.Context) error {
	p.idle <- struct{}{}
	<-p.turn
	return ctx.Err()
}

func (p *pod) advance() {
	if p.ended {
		p.start()
		return
	}
	p.turn <- struct{}{}
	<-p.idle
}

// kill ends all containers of the pod.
func (p *pod) kill() {
	p.cancel()
	for !p.ended {
		p.advance()
	}
	p.ready, p.runs = false, false
}

// start simulates etcd's start with its configuration file: it starts a cluster, or joins the one of its peers. If
// it can't, Kubernetes starts it again later.
func (p *pod) start() {
	if p.runs || !p.ready {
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
		p.runs = true
		return
	}
	if file.State == "new" {
		p.w.clusters = append(p.w.clusters, &cluster{voters: []*voter{{Entry{uint64(p.w.serial), p.name, url(p.name)}, p.dir}}})
	} else {
		c, v := p.found(strings.Split(file.Cluster, ","))
		if v == nil {
			return
		}
		if v.disk != "" {
			p.w.fault("%s starts as a member that disk %s was", p.dir, v.disk)
		}
		v.disk = p.dir
		if c.quorum(p.w) {
			v.Name = p.name
		}
	}
	p.runs = true
	if err := errors.Join(os.MkdirAll(filepath.Dir(wal), 0o700), os.WriteFile(wal, nil, 0o600)); err != nil {
		panic(err)
	}
}

// found returns the cluster of the given peers (NAME=URL) that lists this pod.
func (p *pod) found(peers []string) (*cluster, *voter) {
	for _, peer := range peers {
		name, _, _ := strings.Cut(peer, "=")
		other := p.w.pods[name]
		c := p.w.of(other)
		if other == p || c == nil || !other.runs || other.cut || p.cut || len(c.voters) != len(peers) {
			continue
		}
		for _, v := range c.voters {
			if v.PeerURL == url(p.name) {
				return c, v
			}
		}
	}
	return nil, nil
}

// of returns the cluster that a pod's disk belongs to.
func (w *world) of(p *pod) *cluster {
	for _, c := range w.clusters {
		for _, v := range c.voters {
			if v.disk == p.dir {
				return c
			}
		}
	}
	return nil
}

// quorum reports whether most of a cluster's disks exist, even if they can't be reached.
func (c *cluster) quorum(w *world) bool {
	there := 0
	for _, v := range c.voters {
		for _, p := range w.pods {
			if v.disk == p.dir {
				there++
			}
		}
	}
	return there > len(c.voters)/2
}

// answers reports whether a cluster has a quorum that can be reached now.
func (c *cluster) answers(w *world) bool {
	there := 0
	for _, v := range c.voters {
		for _, p := range w.pods {
			if v.disk == p.dir && p.runs && !p.cut {
				there++
			}
		}
	}
	return there > len(c.voters)/2
}

func (w *world) fault(format string, args ...any) {
	w.faults = append(w.faults, fmt.Sprintf(format, args...))
}

// check verifies what must always be true.
func (w *world) check() {
	alive := 0
	for _, c := range w.clusters {
		if c.quorum(w) {
			alive++
		}
	}
	if alive > 1 {
		w.fault("%d clusters have a quorum", alive)
	}
}

// whole reports whether all pods are in one cluster.
func (w *world) whole() bool {
	for _, p := range w.pods {
		if c := w.of(p); !p.runs || c != w.of(w.pods[w.names[0]]) || len(c.voters) != len(w.names) {
			return false
		}
	}
	return true
}

// api is the world as seen by one pod.
type api struct{ *pod }

func (a api) Record(ctx context.Context) (Record, string, error) {
	if err := a.pause(ctx); err != nil {
		return Record{}, "", err
	}
	return a.w.record, fmt.Sprint(a.w.version), nil
}

func (a api) SetRecord(ctx context.Context, r Record, version string) error {
	if err := a.pause(ctx); err != nil {
		return err
	}
	if version != fmt.Sprint(a.w.version) {
		return ErrChanged
	}
	if r.Cluster != a.w.record.Cluster {
		for _, c := range a.w.clusters {
			if c.quorum(a.w) {
				a.w.fault("%s starts a new cluster, though another has a quorum", a.name)
			}
		}
	}
	a.w.record = r
	a.w.version++
	return a.lost()
}

func (a api) Pods(ctx context.Context, names []string) (map[string]string, error) {
	if err := a.pause(ctx); err != nil {
		return nil, err
	}
	uids := map[string]string{}
	for _, n := range names {
		uids[n] = a.w.pods[n].uid
	}
	return uids, nil
}

func (a api) DeletePod(ctx context.Context, name, uid string) error {
	if err := a.pause(ctx); err != nil {
		return err
	}
	if a.w.pods[name].uid == uid {
		a.w.replace(name)
	}
	return a.lost()
}

func (a api) lost() error {
	if a.w.losing {
		return errAway
	}
	return nil
}

// reach returns the cluster of another pod, if this pod can reach it.
func (a api) reach(ctx context.Context, name string, quorum bool) (*cluster, error) {
	if err := a.pause(ctx); err != nil {
		return nil, err
	}
	p := a.w.pods[name]
	if c := a.w.of(p); c != nil && p.runs && !p.cut && !a.cut && (!quorum || c.answers(a.w)) {
		return c, nil
	}
	return nil, errAway
}

func (c *cluster) entries() []Entry {
	var all []Entry
	for _, v := range c.voters {
		all = append(all, v.Entry)
	}
	return all
}

func (a api) Entries(ctx context.Context, from string, quorum bool) ([]Entry, error) {
	c, err := a.reach(ctx, from, quorum)
	if err != nil {
		return nil, err
	}
	return c.entries(), nil
}

func (a api) Add(ctx context.Context, via, peerURL string) ([]Entry, error) {
	c, err := a.reach(ctx, via, true)
	if err != nil {
		return nil, err
	}
	started := 0
	for _, v := range c.voters {
		if v.PeerURL == peerURL {
			return nil, errors.New("peer URLs already exist")
		}
		if v.disk != "" {
			started++
		}
	}
	if size := len(c.voters) + 1; size > 2 && started < size/2+1 {
		return nil, errors.New("not enough started members")
	}
	// The only member of a cluster accepts another request until it has applied this one.
	if len(c.voters) == 1 {
		if err := a.pause(ctx); err != nil {
			return nil, err
		}
	}
	a.w.serial++
	c.voters = append(c.voters, &voter{Entry: Entry{ID: uint64(a.w.serial), PeerURL: peerURL}})
	return c.entries(), a.lost()
}

func (a api) Remove(ctx context.Context, via string, id uint64) error {
	c, err := a.reach(ctx, via, true)
	if err != nil {
		return err
	}
	for i, v := range c.voters {
		if v.ID == id {
			c.voters = append(c.voters[:i:i], c.voters[i+1:]...)
			return a.lost()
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
		w := &world{dir: dir, names: []string{"a", "b", "c"}, pods: map[string]*pod{}}
		for _, n := range w.names {
			w.replace(n)
		}
		defer func() {
			for _, p := range w.pods {
				p.kill()
			}
		}()
		verify := func() {
			w.check()
			if len(w.faults) > 0 {
				t.Fatal(strings.Join(w.faults, "; "))
			}
		}
		for range rapid.IntRange(0, 200).Draw(t, "steps") {
			p := w.pods[rapid.SampledFrom(w.names).Draw(t, "pod")]
			w.losing = rapid.IntRange(0, 9).Draw(t, "losing") == 9
			switch rapid.IntRange(0, 39).Draw(t, "event") {
			case 0:
				w.replace(p.name)
			case 1: // the machine was reinstalled, and Kubernetes still has the pod
				p.kill()
				p.empty()
				p.prepare()
			case 2: // the machine restarts
				p.kill()
				p.prepare()
			case 3:
				p.cut = !p.cut
			default:
				p.advance()
			}
			verify()
		}
		for _, p := range w.pods {
			p.cut = false
		}
		w.losing = false
		for i := 0; !w.whole(); i++ {
			if i == 1000 {
				t.Fatalf("the pods don't find together: %+v, clusters %v", w.record, w.describe())
			}
			w.pods[w.names[i%len(w.names)]].advance()
			verify()
		}
	})
}

func (w *world) describe() string {
	var s strings.Builder
	for i, c := range w.clusters {
		for _, v := range c.voters {
			fmt.Fprintf(&s, "%d: %s (%s); ", i, v.PeerURL, filepath.Base(v.disk))
		}
	}
	for _, p := range w.pods {
		fmt.Fprintf(&s, "%s: %s, %s, ready %v, runs %v; ", p.name, p.uid, filepath.Base(p.dir), p.ready, p.runs)
	}
	return s.String()
}
