package main

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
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
	"github.com/rollcall-dev/rollcall/internal/certificate/certificatetest"
	"github.com/rollcall-dev/rollcall/internal/store/etcdbootstrap"
	"github.com/rollcall-dev/rollcall/test/controlplane"
	"github.com/rollcall-dev/rollcall/test/controlplane/assets"
	"github.com/rollcall-dev/rollcall/test/process"
	"github.com/rollcall-dev/rollcall/test/testport"
)

// fakeStatefulSet simulates a StatefulSet and its kubelets. It runs etcd in each pod, and replaces deleted pods with new ones
// that have an empty disk.
type fakeStatefulSet struct {
	t          *testing.T
	coreClient typedcorev1.CoreV1Interface
	namespace  string
	etcdBinary string
	dir        string
	spawner    *process.Spawner
	ports      map[string][2]int // the client port and the peer port of each pod
	tlsConfig  *tls.Config

	mu         sync.Mutex
	replicas   int
	podsByName map[string]*podHandle
	wg         sync.WaitGroup
}

// podHandle controls one simulated pod.
type podHandle struct {
	cancel   context.CancelFunc
	loseDisk chan struct{} // a send wipes the pod's disk
}

func newFakeStatefulSet(t *testing.T) *fakeStatefulSet {
	cp := controlplane.ForTest(t)
	client, err := kubernetes.NewForConfig(cp.AdminConfig())
	if err != nil {
		t.Fatal(err)
	}
	programs, err := assets.Find("../../..")
	if err != nil {
		t.Fatal(err)
	}
	f := &fakeStatefulSet{
		t: t, coreClient: client.CoreV1(), namespace: cp.CreateNamespace(t, "etcd"), etcdBinary: filepath.Join(programs, "etcd"), dir: t.TempDir(),
		spawner: process.NewSpawner(), ports: map[string][2]int{}, podsByName: map[string]*podHandle{},
	}
	if _, err := f.coreClient.ConfigMaps(f.namespace).Create(t.Context(), &corev1.ConfigMap{Name: pause.ConfigMap}, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	authority := certificatetest.New(t, "etcd")
	authority.Issue("etcd", f.tempPath("tls.crt"), f.tempPath("tls.key"))
	authority.WriteCACert(f.tempPath("ca.crt"))
	for i := range etcdbootstrap.MaxMembers {
		f.ports[memberPodName(i)] = [2]int{testport.For(t), testport.For(t)}
	}
	if f.tlsConfig, err = memberTLSConfig(&etcdbootstrap.Settings{CertFile: f.tempPath("tls.crt"), KeyFile: f.tempPath("tls.key"), CAFile: f.tempPath("ca.crt")}, slog.New(slog.DiscardHandler)); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		f.scale(0)
		f.wg.Wait()
		f.spawner.Close()
	})
	return f
}

func memberPodName(i int) string { return fmt.Sprint("rollcall-server-", i) }

func (f *fakeStatefulSet) tempPath(name string) string { return filepath.Join(f.dir, name) }

// scale starts pods, or ends those with the highest numbers.
func (f *fakeStatefulSet) scale(replicas int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.replicas = replicas
	for i := range etcdbootstrap.MaxMembers {
		name := memberPodName(i)
		switch l := f.podsByName[name]; {
		case i < replicas && l == nil:
			ctx, end := context.WithCancel(context.Background())
			l := &podHandle{cancel: end, loseDisk: make(chan struct{}, 1)}
			f.podsByName[name] = l
			f.wg.Go(func() {
				for ctx.Err() == nil {
					f.runPod(ctx, name, l.loseDisk)
				}
			})
		case i >= replicas && l != nil:
			l.cancel()
			delete(f.podsByName, name)
		}
	}
}

// runPod creates a pod and runs it until it is deleted.
func (f *fakeStatefulSet) runPod(ctx context.Context, name string, loseDisk <-chan struct{}) {
	pods := f.coreClient.Pods(f.namespace)
	spec := &corev1.Pod{
		Name: name,
		Spec: corev1.PodSpec{Containers: []corev1.Container{{Name: "etcd", Image: "none"}}},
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
	f.wg.Go(func() { // ends the pod when its object is deleted, and deletes the object when the pod ends
		defer end()
		for every := time.NewTicker(50 * time.Millisecond); ; {
			current, err := pods.Get(ctx, name, metav1.GetOptions{})
			if ctx.Err() == nil && (err != nil || current.UID != pod.UID) {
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
		f.runContainers(ctx, name, disk, loseDisk)
	}
}

// runContainers runs the pod's containers until the pod ends or loses its disk.
func (f *fakeStatefulSet) runContainers(ctx context.Context, name, disk string, loseDisk <-chan struct{}) {
	settings, clients := f.etcdConfig(name, disk)
	s, err := etcdbootstrap.ParseSettings(settings)
	if err != nil {
		f.t.Error(err)
		return
	}
	file := filepath.Join(disk, "etcd.yaml")
	if err := etcdbootstrap.Prepare(ctx, etcdbootstrap.Config{
		MemberSettings: s, EtcdConfigPath: file, Logger: slog.New(slog.NewTextHandler(f.t.Output(), nil)),
		Kubernetes: etcdPods{f.coreClient, f.namespace}, Etcd: etcdbootstrap.EtcdClient{ClientURLs: clients, TLS: f.tlsConfig},
	}); err != nil {
		return
	}
	for ctx.Err() == nil {
		log, err := os.OpenFile(disk+".log", os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
		if err != nil {
			f.t.Error(err)
			return
		}
		cmd := exec.Command(f.etcdBinary, "--config-file="+file)
		cmd.Stderr = log
		etcd, err := f.spawner.Start(cmd)
		log.Close()
		if err != nil {
			f.t.Error(err)
			return
		}
		select {
		case <-etcd.Done(): // etcd couldn't start; restart it, as Kubernetes would
			select {
			case <-time.After(time.Second):
			case <-ctx.Done():
			}
		case <-loseDisk:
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

// etcdConfig returns etcd's configuration, as in the chart.
func (f *fakeStatefulSet) etcdConfig(name, disk string) (text string, clients map[string]string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	clients = map[string]string{}
	var peers []string
	for i := range max(f.replicas, 1) {
		peers = append(peers, fmt.Sprintf("%s=https://127.0.0.1:%d", memberPodName(i), f.ports[memberPodName(i)][1]))
		clients[memberPodName(i)] = f.clientURL(memberPodName(i))
	}
	security := fmt.Sprintf("{cert-file: %s, key-file: %s, trusted-ca-file: %s, client-cert-auth: true}", f.tempPath("tls.crt"), f.tempPath("tls.key"), f.tempPath("ca.crt"))
	peer := fmt.Sprint("https://127.0.0.1:", f.ports[name][1])
	return strings.Join([]string{
		"name: " + name, "data-dir: " + filepath.Join(disk, "data"),
		"listen-client-urls: " + f.clientURL(name), "advertise-client-urls: " + f.clientURL(name),
		"listen-peer-urls: " + peer, "initial-advertise-peer-urls: " + peer,
		"initial-cluster: " + strings.Join(peers, ","),
		"client-transport-security: " + security, "peer-transport-security: " + security,
		"quota-backend-bytes: 8589934592", "log-level: warn", "unsafe-no-fsync: true",
	}, "\n"), clients
}

func (f *fakeStatefulSet) clientURL(name string) string {
	return fmt.Sprint("https://127.0.0.1:", f.ports[name][0])
}

// deletePods deletes pods at the same time.
func (f *fakeStatefulSet) deletePods(ordinals ...int) {
	f.t.Helper()
	for _, i := range ordinals {
		if err := f.coreClient.Pods(f.namespace).Delete(f.t.Context(), memberPodName(i), metav1.DeleteOptions{}); err != nil {
			f.t.Fatal(err)
		}
	}
}

func (f *fakeStatefulSet) etcdClient(name string) *clientv3.Client {
	c, err := clientv3.New(clientv3.Config{Endpoints: []string{f.clientURL(name)}, TLS: f.tlsConfig, Logger: zap.NewNop()})
	if err != nil {
		f.t.Fatal(err)
	}
	return c
}

// waitForCluster waits until all pods are members of one cluster, and returns its ID.
func (f *fakeStatefulSet) waitForCluster(what string) uint64 {
	f.t.Helper()
	started := time.Now()
	var last error
	for every := time.NewTicker(100 * time.Millisecond); time.Since(started) < 3*time.Minute; <-every.C {
		var cluster uint64
		if cluster, last = f.clusterID(); last == nil {
			f.t.Logf("%s: all members have joined after %v", what, time.Since(started).Round(100*time.Millisecond))
			return cluster
		}
	}
	f.t.Fatalf("%s: %v", what, last)
	return 0
}

// clusterID returns the ID of the cluster if all pods are members and answer.
func (f *fakeStatefulSet) clusterID() (uint64, error) {
	ctx, cancel := context.WithTimeout(f.t.Context(), 10*time.Second)
	defer cancel()
	var cluster uint64
	for i := range f.replicas {
		c := f.etcdClient(memberPodName(i))
		got, err := c.MemberList(ctx)
		if err == nil {
			_, err = c.Get(ctx, "any")
		}
		c.Close()
		switch {
		case err != nil:
			return 0, fmt.Errorf("%s: %w", memberPodName(i), err)
		case len(got.Members) != f.replicas:
			return 0, fmt.Errorf("%s knows %d members", memberPodName(i), len(got.Members))
		case cluster != 0 && got.Header.ClusterId != cluster:
			return 0, fmt.Errorf("%s is in cluster %x, not %x", memberPodName(i), got.Header.ClusterId, cluster)
		}
		cluster = got.Header.ClusterId
	}
	return cluster, nil
}

// putMarker writes a value that later shows whether etcd has kept its data.
func (f *fakeStatefulSet) putMarker(value string) {
	f.t.Helper()
	c := f.etcdClient(memberPodName(0))
	defer c.Close()
	if _, err := c.Put(f.t.Context(), "known", value); err != nil {
		f.t.Fatal(err)
	}
}

func (f *fakeStatefulSet) getMarker() string {
	f.t.Helper()
	c := f.etcdClient(memberPodName(0))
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

// waitForReplacement waits until pods have other UIDs than before.
func (f *fakeStatefulSet) waitForReplacement(before map[string]types.UID, ordinals ...int) {
	f.t.Helper()
	deadline := time.Now().Add(2 * time.Minute)
	for every := time.NewTicker(50 * time.Millisecond); ; <-every.C {
		now, left := f.podUIDs(), 0
		for _, i := range ordinals {
			if uid := now[memberPodName(i)]; uid == "" || uid == before[memberPodName(i)] {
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

func (f *fakeStatefulSet) podUIDs() map[string]types.UID {
	f.t.Helper()
	pods, err := f.coreClient.Pods(f.namespace).List(f.t.Context(), metav1.ListOptions{})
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
		do   func(f *fakeStatefulSet, before map[string]types.UID)
	}
	for name, c := range map[string]struct {
		wantDataLost bool // the pods form a new cluster after each step, and etcd has lost its data
		steps        []step
	}{
		"etcd keeps its data while most pods have theirs": {false, []step{
			{"one pod is replaced", func(f *fakeStatefulSet, before map[string]types.UID) {
				f.deletePods(1)
				f.waitForReplacement(before, 1)
			}},
			{"a container loses its disk", func(f *fakeStatefulSet, _ map[string]types.UID) {
				f.podsByName[memberPodName(2)].loseDisk <- struct{}{}
			}},
			{"the ConfigMap is deleted, and a pod is replaced", func(f *fakeStatefulSet, before map[string]types.UID) {
				patch := fmt.Sprintf(`{"metadata":{"annotations":{%q:null}}}`, etcdMembersAnnotation)
				if _, err := f.coreClient.ConfigMaps(f.namespace).Patch(f.t.Context(), pause.ConfigMap, types.MergePatchType, []byte(patch), metav1.PatchOptions{}); err != nil {
					f.t.Fatal(err)
				}
				f.deletePods(0)
				f.waitForReplacement(before, 0)
			}},
		}},
		"a new cluster starts when most pods have lost their data": {true, []step{
			{"two pods are replaced, and the third one follows", func(f *fakeStatefulSet, before map[string]types.UID) {
				f.deletePods(0, 1)
				f.waitForReplacement(before, 0, 1, 2)
			}},
			{"all pods are replaced, and one again while they start", func(f *fakeStatefulSet, before map[string]types.UID) {
				f.deletePods(0, 1, 2)
				f.waitForReplacement(before, 0, 1, 2)
				before = f.podUIDs()
				f.deletePods(2)
				f.waitForReplacement(before, 2)
			}},
		}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := newFakeStatefulSet(t)
			f.scale(3)
			cluster := f.waitForCluster("all three start at once")
			for _, s := range c.steps {
				f.putMarker(s.name)
				s.do(f, f.podUIDs())
				now := f.waitForCluster(s.name)
				if has := f.getMarker(); c.wantDataLost != (now != cluster) || c.wantDataLost != (has == "") {
					t.Errorf("%s: a new cluster: %v, with the data %q. Want a new one: %v", s.name, now != cluster, has, c.wantDataLost)
				}
				cluster = now
			}
		})
	}
}

func TestEtcdMembersAreAddedAndRemovedWithReplicas(t *testing.T) {
	t.Parallel()
	f := newFakeStatefulSet(t)
	f.scale(1)
	one := f.waitForCluster("one pod")
	f.putMarker("first")
	f.scale(3) // a rolling update replaces the first pod once the others are ready
	if three := f.waitForCluster("two more pods"); three != one || f.getMarker() != "first" {
		t.Error("the new pods didn't join the first one")
	}
	before := f.podUIDs()
	f.deletePods(0)
	f.waitForReplacement(before, 0)
	if three := f.waitForCluster("the first pod is replaced"); three != one || f.getMarker() != "first" {
		t.Error("etcd's data was lost")
	}
	before = f.podUIDs()
	f.scale(1)
	f.deletePods(0)
	f.waitForReplacement(before, 0)
	f.waitForCluster("one pod is left")
}
