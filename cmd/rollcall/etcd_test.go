package main

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"
	typedcorev1 "k8s.io/client-go/kubernetes/typed/core/v1"

	"github.com/rollcall-dev/rollcall/controllers/pause"
	"github.com/rollcall-dev/rollcall/internal/store/etcdbootstrap"
	"github.com/rollcall-dev/rollcall/internal/tls/certificate/certificatetest"
	"github.com/rollcall-dev/rollcall/test/controlplane"
	"github.com/rollcall-dev/rollcall/test/controlplane/assets"
	"github.com/rollcall-dev/rollcall/test/process"
)

// fleet simulates a StatefulSet and its kubelets. It runs etcd in each pod, and replaces deleted pods with new ones
// that have an empty disk.
type fleet struct {
	t         *testing.T
	core      typedcorev1.CoreV1Interface
	namespace string
	program   string
	dir       string
	children  *process.Spawner
	ports     map[string][2]int // for clients and peers
	tls       *tls.Config

	mu       sync.Mutex
	replicas int
	lives    map[string]*life
	group    sync.WaitGroup
}

// life controls one pod.
type life struct {
	end  context.CancelFunc
	lose chan struct{} // makes it lose its disk
}

func newFleet(t *testing.T) *fleet {
	cp := controlplane.ForTest(t)
	client, err := kubernetes.NewForConfig(cp.AdminConfig())
	if err != nil {
		t.Fatal(err)
	}
	programs, err := assets.Find("../..")
	if err != nil {
		t.Fatal(err)
	}
	f := &fleet{
		t: t, core: client.CoreV1(), namespace: cp.Namespace(t, "etcd"), program: filepath.Join(programs, "etcd"), dir: t.TempDir(),
		children: process.NewSpawner(), ports: map[string][2]int{}, lives: map[string]*life{},
	}
	if _, err := f.core.ConfigMaps(f.namespace).Create(t.Context(), &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: pause.ConfigMap}}, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	authority := certificatetest.New(t, "etcd")
	authority.Issue("etcd", f.file("tls.crt"), f.file("tls.key"))
	authority.Write(f.file("ca.crt"))
	for i := range etcdbootstrap.Maximum {
		f.ports[podName(i)] = [2]int{freePort(t), freePort(t)}
	}
	if f.tls, err = etcdTLS(&etcdbootstrap.Settings{Cert: f.file("tls.crt"), Key: f.file("tls.key"), CA: f.file("ca.crt")}, slog.New(slog.DiscardHandler)); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		f.scale(0)
		f.group.Wait()
		f.children.Close()
	})
	return f
}

// freePort returns a port that the kernel doesn't assign to others while etcd is stopped.
func freePort(t *testing.T) int {
	for range 100 {
		port := 10_000 + rand.IntN(20_000)
		held, err := net.ListenPacket("udp", fmt.Sprint("127.0.0.1:", port))
		if err != nil {
			continue
		}
		l, err := net.Listen("tcp", fmt.Sprint("127.0.0.1:", port))
		if err != nil {
			held.Close()
			continue
		}
		l.Close()
		t.Cleanup(func() { held.Close() })
		return port
	}
	t.Fatal("no free port")
	return 0
}

func podName(i int) string { return fmt.Sprint("rollcall-server-", i) }

func (f *fleet) file(name string) string { return filepath.Join(f.dir, name) }

// scale starts pods, or ends those with the highest numbers.
func (f *fleet) scale(replicas int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.replicas = replicas
	for i := range etcdbootstrap.Maximum {
		name := podName(i)
		switch l := f.lives[name]; {
		case i < replicas && l == nil:
			ctx, end := context.WithCancel(context.Background())
			l := &life{end: end, lose: make(chan struct{}, 1)}
			f.lives[name] = l
			f.group.Go(func() {
				for ctx.Err() == nil {
					f.live(ctx, name, l.lose)
				}
			})
		case i >= replicas && l != nil:
			l.end()
			delete(f.lives, name)
		}
	}
}

// live creates a pod and runs it until it is deleted.
func (f *fleet) live(ctx context.Context, name string, lose <-chan struct{}) {
	pods := f.core.Pods(f.namespace)
	spec := &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Name: name},
		Spec:       corev1.PodSpec{Containers: []corev1.Container{{Name: "etcd", Image: "none"}}},
	}
	pod, err := pods.Create(ctx, spec, metav1.CreateOptions{})
	if err != nil {
		if ctx.Err() == nil {
			f.t.Errorf("making a pod: %v", err)
		}
		return
	}
	disk, err := os.MkdirTemp(f.dir, name+"-")
	if err != nil {
		f.t.Error(err)
		return
	}
	ctx, end := context.WithCancel(ctx)
	defer end()
	f.group.Go(func() { // ends the pod when its object is deleted, and deletes the object when the pod ends
		defer end()
		for every := time.NewTicker(50 * time.Millisecond); ; {
			now, err := pods.Get(ctx, name, metav1.GetOptions{})
			if ctx.Err() == nil && (err != nil || now.UID != pod.UID) {
				return
			}
			select {
			case <-every.C:
			case <-ctx.Done():
				_ = pods.Delete(context.Background(), name, metav1.DeleteOptions{Preconditions: &metav1.Preconditions{UID: &pod.UID}})
				return
			}
		}
	})
	for ctx.Err() == nil {
		f.contain(ctx, name, disk, lose)
	}
}

// contain runs the pod's containers until the pod ends or loses its disk.
func (f *fleet) contain(ctx context.Context, name, disk string, lose <-chan struct{}) {
	settings, clients := f.settings(name, disk)
	s, err := etcdbootstrap.ReadSettings(settings)
	if err != nil {
		f.t.Error(err)
		return
	}
	file := filepath.Join(disk, "etcd.yaml")
	if err := etcdbootstrap.Prepare(ctx, etcdbootstrap.Config{
		Settings: s, Out: file, Logger: slog.New(slog.NewTextHandler(f.t.Output(), nil)),
		Kubernetes: memberPods{f.core, f.namespace}, Etcd: etcdbootstrap.Clients{URLs: clients, TLS: f.tls},
	}); err != nil {
		return
	}
	for ctx.Err() == nil {
		log, err := os.OpenFile(disk+".log", os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
		if err != nil {
			f.t.Error(err)
			return
		}
		cmd := exec.Command(f.program, "--config-file="+file)
		cmd.Stderr = log
		etcd, err := f.children.Start(cmd)
		log.Close()
		if err != nil {
			f.t.Error(err)
			return
		}
		select {
		case <-etcd.Done(): // it couldn't start; restart it like Kubernetes
			select {
			case <-time.After(time.Second):
			case <-ctx.Done():
			}
		case <-lose:
			etcd.Kill()
			if err := errors.Join(os.RemoveAll(disk), os.Mkdir(disk, 0o700)); err != nil {
				f.t.Error(err)
			}
			return
		case <-ctx.Done():
			etcd.Kill()
		}
	}
}

// settings returns etcd's configuration, as in the chart.
func (f *fleet) settings(name, disk string) (text string, clients map[string]string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	clients = map[string]string{}
	var peers []string
	for i := range max(f.replicas, 1) {
		peers = append(peers, fmt.Sprintf("%s=https://127.0.0.1:%d", podName(i), f.ports[podName(i)][1]))
		clients[podName(i)] = f.url(podName(i))
	}
	security := fmt.Sprintf("{cert-file: %s, key-file: %s, trusted-ca-file: %s, client-cert-auth: true}", f.file("tls.crt"), f.file("tls.key"), f.file("ca.crt"))
	peer := fmt.Sprint("https://127.0.0.1:", f.ports[name][1])
	return strings.Join([]string{
		"name: " + name, "data-dir: " + filepath.Join(disk, "data"),
		"listen-client-urls: " + f.url(name), "advertise-client-urls: " + f.url(name),
		"listen-peer-urls: " + peer, "initial-advertise-peer-urls: " + peer,
		"initial-cluster: " + strings.Join(peers, ","),
		"client-transport-security: " + security, "peer-transport-security: " + security,
		"quota-backend-bytes: 8589934592", "log-level: warn", "unsafe-no-fsync: true",
	}, "\n"), clients
}

func (f *fleet) url(name string) string { return fmt.Sprint("https://127.0.0.1:", f.ports[name][0]) }

// replace deletes pods at the same time.
func (f *fleet) replace(numbers ...int) {
	f.t.Helper()
	for _, i := range numbers {
		if err := f.core.Pods(f.namespace).Delete(f.t.Context(), podName(i), metav1.DeleteOptions{}); err != nil {
			f.t.Fatal(err)
		}
	}
}

func (f *fleet) client(name string) *clientv3.Client {
	c, err := clientv3.New(clientv3.Config{Endpoints: []string{f.url(name)}, TLS: f.tls, Logger: zap.NewNop()})
	if err != nil {
		f.t.Fatal(err)
	}
	return c
}

// together waits until all pods are members of one cluster, and returns its ID.
func (f *fleet) together(what string) uint64 {
	f.t.Helper()
	started := time.Now()
	var last error
	for every := time.NewTicker(100 * time.Millisecond); time.Since(started) < 3*time.Minute; <-every.C {
		var cluster uint64
		if cluster, last = f.cluster(); last == nil {
			f.t.Logf("%s: all members have joined after %v", what, time.Since(started).Round(100*time.Millisecond))
			return cluster
		}
	}
	f.t.Fatalf("%s: %v", what, last)
	return 0
}

// cluster returns the ID of the cluster if all pods are members and answer.
func (f *fleet) cluster() (uint64, error) {
	ctx, cancel := context.WithTimeout(f.t.Context(), 10*time.Second)
	defer cancel()
	var cluster uint64
	for i := range f.replicas {
		c := f.client(podName(i))
		got, err := c.MemberList(ctx)
		if err == nil {
			_, err = c.Get(ctx, "any")
		}
		c.Close()
		switch {
		case err != nil:
			return 0, fmt.Errorf("%s: %w", podName(i), err)
		case len(got.Members) != f.replicas:
			return 0, fmt.Errorf("%s knows %d members", podName(i), len(got.Members))
		case cluster != 0 && got.Header.ClusterId != cluster:
			return 0, fmt.Errorf("%s is in cluster %x, not %x", podName(i), got.Header.ClusterId, cluster)
		}
		cluster = got.Header.ClusterId
	}
	return cluster, nil
}

// put writes a value, to recognise the cluster by.
func (f *fleet) put(value string) {
	f.t.Helper()
	c := f.client(podName(0))
	defer c.Close()
	if _, err := c.Put(f.t.Context(), "known", value); err != nil {
		f.t.Fatal(err)
	}
}

func (f *fleet) has() string {
	f.t.Helper()
	c := f.client(podName(0))
	defer c.Close()
	got, err := c.Get(f.t.Context(), "known")
	if err != nil {
		f.t.Fatal(err)
	}
	if len(got.Kvs) == 0 {
		return ""
	}
	return string(got.Kvs[0].Value)
}

// replaced waits until pods have other UIDs than before.
func (f *fleet) replaced(before map[string]types.UID, numbers ...int) {
	f.t.Helper()
	deadline := time.Now().Add(2 * time.Minute)
	for every := time.NewTicker(50 * time.Millisecond); ; <-every.C {
		now, left := f.uids(), 0
		for _, i := range numbers {
			if uid := now[podName(i)]; uid == "" || uid == before[podName(i)] {
				left++
			}
		}
		if left == 0 {
			return
		}
		if time.Now().After(deadline) {
			f.t.Fatalf("%d pods were not replaced", left)
		}
	}
}

func (f *fleet) uids() map[string]types.UID {
	f.t.Helper()
	pods, err := f.core.Pods(f.namespace).List(f.t.Context(), metav1.ListOptions{})
	if err != nil {
		f.t.Fatal(err)
	}
	uids := map[string]types.UID{}
	for _, p := range pods.Items {
		uids[p.Name] = p.UID
	}
	return uids
}

func TestEtcdWithoutVolumesRecoversFromPodLoss(t *testing.T) {
	t.Parallel()
	type step struct {
		name string
		do   func(f *fleet, before map[string]types.UID)
	}
	for name, c := range map[string]struct {
		lost  bool // the pods form a new cluster after each step, and etcd has lost its data
		steps []step
	}{
		"etcd keeps its data while most pods have theirs": {false, []step{
			{"one pod is replaced", func(f *fleet, before map[string]types.UID) { f.replace(1); f.replaced(before, 1) }},
			{"a container loses its disk", func(f *fleet, _ map[string]types.UID) { f.lives[podName(2)].lose <- struct{}{} }},
			{"the ConfigMap is deleted, and a pod is replaced", func(f *fleet, before map[string]types.UID) {
				patch := fmt.Sprintf(`{"metadata":{"annotations":{%q:null}}}`, membersAnnotation)
				if _, err := f.core.ConfigMaps(f.namespace).Patch(f.t.Context(), pause.ConfigMap, types.MergePatchType, []byte(patch), metav1.PatchOptions{}); err != nil {
					f.t.Fatal(err)
				}
				f.replace(0)
				f.replaced(before, 0)
			}},
		}},
		"a new cluster starts when most pods have lost their data": {true, []step{
			{"two pods are replaced, and the third one follows", func(f *fleet, before map[string]types.UID) {
				f.replace(0, 1)
				f.replaced(before, 0, 1, 2)
			}},
			{"all pods are replaced, and one again while they start", func(f *fleet, before map[string]types.UID) {
				f.replace(0, 1, 2)
				f.replaced(before, 0, 1, 2)
				before = f.uids()
				f.replace(2)
				f.replaced(before, 2)
			}},
		}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := newFleet(t)
			f.scale(3)
			cluster := f.together("all three start at once")
			for _, s := range c.steps {
				f.put(s.name)
				s.do(f, f.uids())
				now := f.together(s.name)
				if has := f.has(); c.lost != (now != cluster) || c.lost != (has == "") {
					t.Errorf("%s: a new cluster: %v, with the data %q. Want a new one: %v", s.name, now != cluster, has, c.lost)
				}
				cluster = now
			}
		})
	}
}

func TestEtcdMembersAreAddedAndRemovedWithReplicas(t *testing.T) {
	t.Parallel()
	f := newFleet(t)
	f.scale(1)
	one := f.together("one pod")
	f.put("first")
	f.scale(3) // a rolling update replaces the first pod once the others are ready
	if three := f.together("two more pods"); three != one || f.has() != "first" {
		t.Error("the new pods didn't join the first one")
	}
	before := f.uids()
	f.replace(0)
	f.replaced(before, 0)
	if three := f.together("the first pod is replaced"); three != one || f.has() != "first" {
		t.Error("etcd's data was lost")
	}
	before = f.uids()
	f.scale(1)
	f.replace(0)
	f.replaced(before, 0)
	f.together("one pod is left")
}
