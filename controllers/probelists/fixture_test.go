package probelists

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/controllers/retry"
	"github.com/rollcall-dev/rollcall/decision/assess"
	"github.com/rollcall-dev/rollcall/decision/cluster"
	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/pods"
	"github.com/rollcall-dev/rollcall/test/harness"
)

// fixture provides the judgements and the pods for Publishers.
type fixture struct {
	t         *testing.T
	api       kubernetes.Interface
	namespace string
	publisher *Publisher

	judgement  atomic.Pointer[assess.Result]
	pods       sync.Map // by pod
	podLookups atomic.Int64
}

// start runs a Publisher, as a new leader does.
func (f *fixture) start() (stop func()) {
	log := slog.New(slog.DiscardHandler)
	retrier, err := retry.New(log, prometheus.NewRegistry())
	if err != nil {
		f.t.Fatal(err)
	}
	f.publisher = New(Config{
		Client: f.api, Namespace: f.namespace, Judgement: f.judgement.Load, Retrier: retrier, Logger: log,
		FindPod: func(_ context.Context, podName string) *corev1.Pod {
			f.podLookups.Add(1)
			cached, _ := f.pods.Load(podName)
			pod, _ := cached.(*corev1.Pod)
			return pod
		},
	})
	return harness.Start(f.t, f.publisher)
}

// testPod is a running pod and the nodes that observe it.
type testPod struct {
	name, uid, ip string
	observers     []string
}

// group returns the judgement on the Presence "web" of a namespace, and puts its pods into the cache.
func (f *fixture) group(namespace string, pods ...testPod) *assess.MemberGroup {
	g := &assess.MemberGroup{Evidence: map[string]verdict.PodEvidence{}}
	g.MemberKind, g.Presence = v1alpha1.SubjectServers, &v1alpha1.Presence{
		Namespace: namespace, Name: "web",
		Spec: v1alpha1.PresenceSpec{Servers: &v1alpha1.ServersSpec{Probe: v1alpha1.ProbeSpec{HTTP: &v1alpha1.HTTPProbe{}}}},
	}
	for _, p := range pods {
		pod := &corev1.Pod{
			Namespace: namespace, Name: p.name, UID: types.UID(p.uid),
			Status: corev1.PodStatus{Phase: corev1.PodRunning, PodIP: p.ip},
		}
		judged := cluster.PodOf(pod)
		f.pods.Store(judged.Name, pod)
		var e verdict.PodEvidence
		for _, node := range p.observers {
			e.AssignedObservers = append(e.AssignedObservers, verdict.Observer{Name: node})
		}
		g.Pods, g.Evidence[judged.Name] = append(g.Pods, judged), e
	}
	return g
}

// decide publishes a judgement of a controller that is warmed up.
func (f *fixture) decide(groups ...*assess.MemberGroup) {
	f.decideIn(verdict.ControllerState{Now: metav1.Now().Time, WarmedUp: true}, groups...)
}

func (f *fixture) decideIn(state verdict.ControllerState, groups ...*assess.MemberGroup) {
	r := &assess.Result{Controller: state, Groups: map[types.NamespacedName]*assess.MemberGroup{}}
	for _, g := range groups {
		r.Groups[g.Key()] = g
	}
	f.judgement.Store(r)
	f.publisher.Notify()
}

// lists describes the stored lists, by node. Each pod is "name uid ip index/count".
func (f *fixture) lists() map[string]string {
	f.t.Helper()
	stored, err := f.api.CoreV1().ConfigMaps(f.namespace).List(f.t.Context(), metav1.ListOptions{LabelSelector: pods.ProbeListLabel})
	if err != nil {
		f.t.Fatal(err)
	}
	all := map[string]string{}
	for _, c := range stored.Items {
		targets, _ := pods.DecodeProbeList(c.Data) // a damaged list has no pods
		var lines []string
		for _, p := range targets {
			lines = append(lines, fmt.Sprintf("%s %s %s %d/%d", p.Name, p.UID, p.IP, p.ObserverIndex, p.ObserverCount))
		}
		all[strings.TrimPrefix(c.Name, pods.ProbeListName(""))] = strings.Join(lines, ", ")
	}
	return all
}

func (f *fixture) waitForLists(what string, want map[string]string) {
	f.t.Helper()
	harness.Eventually(f.t, what, func() bool { return maps.Equal(f.lists(), want) })
}
