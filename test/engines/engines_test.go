package engines

import (
	"context"
	"flag"
	"fmt"
	"io"
	"maps"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/test/e2e/service"
	"github.com/rollcall-dev/rollcall/test/harness"
	"github.com/rollcall-dev/rollcall/test/installation"
)

var (
	engineCount  = flag.Int("engines", 5, "number of engines")
	busyDuration = flag.Duration("busy", 15*time.Second, "how long the engines are ten times slower than usual")
)

const (
	// stalledAfter is the shortest time that the API accepts. Rollcall should detect a hang at most
	// detectionMargin later. The test only logs how many hangs were detected in time, because the machine may
	// be busy. The end-to-end tests measure the detection time.
	stalledAfter    = 10 * time.Second
	detectionMargin = 3 * time.Second
	waitTimeout     = 2 * time.Minute
)

// fakeEngine is a server in this process, with a pod in the Kubernetes API.
type fakeEngine struct{ name, faultFile string }

func (e *fakeEngine) setFault(t *testing.T, fault string) {
	t.Helper()
	if err := os.WriteFile(e.faultFile, []byte(fault), 0o644); err != nil {
		t.Fatal(err)
	}
}

func TestEngines(t *testing.T) {
	if testing.Short() {
		t.Skip("runs a complete installation")
	}
	inst, err := installation.Start(t.Context(), installation.Config{
		Servers: 2, Agents: 4, Controllers: 1, MaxSessionsPerServer: 1000, BinaryPath: harness.Build(t, "cmd/rollcall"),
	})
	t.Cleanup(inst.Close)
	if err != nil {
		t.Fatalf("%v\nLogs:\n%s", err, inst.LogTails())
	}
	engines := make([]*fakeEngine, *engineCount)
	for i := range engines {
		engines[i] = startEngine(t, inst.API, i)
	}
	p := &v1alpha1.Presence{
		Namespace: installation.AppNamespace, Name: "llm",
		Spec: v1alpha1.PresenceSpec{Servers: &v1alpha1.ServersSpec{
			Selector: metav1.LabelSelector{MatchLabels: map[string]string{"app": "llm"}}, Port: intstr.FromInt32(enginePort),
			Probe: v1alpha1.ProbeSpec{
				HTTP:     &v1alpha1.HTTPProbe{Path: "/"},
				Progress: &v1alpha1.ProgressProbe{Preset: "vllm", StalledAfter: metav1.Duration{Duration: stalledAfter}},
			},
		}},
	}
	if err := inst.API.Create(t.Context(), p); err != nil {
		t.Fatal(err)
	}
	getPresence := func() *v1alpha1.Presence {
		if err := inst.API.Get(t.Context(), client.ObjectKeyFromObject(p), p); err != nil {
			t.Fatal(err)
		}
		return p
	}
	wait := func(what string, done func() bool) {
		t.Helper()
		if err := inst.WaitFor(t.Context(), what, waitTimeout+*busyDuration, done); err != nil {
			t.Fatalf("%v: %+v\nLogs:\n%s", err, p.Status, inst.LogTails())
		}
	}
	wait("all engines to be alive", func() bool {
		return int(getPresence().Status.Counts.Alive) == *engineCount && meta.IsStatusConditionTrue(p.Status.Conditions, v1alpha1.ConditionProbeAccepted)
	})

	for _, e := range engines {
		e.setFault(t, service.FaultSlow)
	}
	until := time.Now().Add(*busyDuration)
	wait("the busy time to end", func() bool {
		for _, m := range getPresence().Status.NotAlive {
			if verdict.State(m.State).IsFailed() {
				t.Fatalf("%s is only busy, but Rollcall reports it as %s: %s", m.Name, m.State, m.Message)
			}
		}
		return time.Now().After(until)
	})
	for _, e := range engines {
		e.setFault(t, "")
	}
	wait("all engines to be alive", func() bool { return int(getPresence().Status.Counts.Alive) == *engineCount })

	setDoneMetrics := func(done ...string) {
		old := getPresence().DeepCopy()
		p.Spec.Servers.Probe.Progress.Done = done
		if err := inst.API.Patch(t.Context(), p, client.MergeFrom(old)); err != nil {
			t.Fatal(err)
		}
	}
	setDoneMetrics("vllm:tokens_total")
	wait("the condition to name the metric that doesn't exist", func() bool {
		c := meta.FindStatusCondition(getPresence().Status.Conditions, v1alpha1.ConditionProbeAccepted)
		return c != nil && c.Reason == v1alpha1.ReasonProgressUnknown && strings.Contains(c.Message, "its metrics have no vllm:tokens_total: correct servers.probe.progress.done")
	})
	if int(p.Status.Counts.Alive) != *engineCount || p.Status.Reason != v1alpha1.ReasonProgressUnknown {
		t.Errorf("a metric that doesn't exist changes more than the condition: %+v", p.Status)
	}
	setDoneMetrics()
	wait("the metrics to be read again", func() bool {
		return meta.IsStatusConditionTrue(getPresence().Status.Conditions, v1alpha1.ConditionProbeAccepted)
	})

	hungAt, detectedAfter := map[string]time.Time{}, map[string]time.Duration{}
	wait("all hangs to be found", func() bool {
		if i := len(hungAt); i < len(engines) {
			hungAt[engines[i].name] = time.Now()
			engines[i].setFault(t, service.FaultDeadlock)
		}
		for _, m := range getPresence().Status.NotAlive {
			if began, ok := hungAt[m.Name]; ok && detectedAfter[m.Name] == 0 && verdict.State(m.State).IsFailed() {
				detectedAfter[m.Name] = m.Since.Sub(began)
				t.Logf("%s: %s after %v: %s", m.Name, m.State, detectedAfter[m.Name].Round(time.Millisecond), m.Message)
			}
		}
		return len(detectedAfter) == len(engines)
	})
	times := slices.Sorted(maps.Values(detectedAfter))
	inTime := 0
	for _, took := range times {
		if took <= stalledAfter+detectionMargin {
			inTime++
		}
	}
	t.Logf("%d of %d hangs were found within %v + %v, the last one after %v", inTime, len(times), stalledAfter, detectionMargin, times[len(times)-1])
	if times[0] < stalledAfter*9/10 {
		t.Errorf("a hang was detected after only %v", times[0])
	}
}

const enginePort = 18000

// startEngine starts an engine with some clients, and creates its pod. It runs until the test ends.
func startEngine(t *testing.T, api client.Client, i int) *fakeEngine {
	t.Helper()
	name, ip := fmt.Sprintf("llm-%d", i), fmt.Sprintf("127.200.0.%d", i+1)
	address := fmt.Sprintf("%s:%d", ip, enginePort)
	listener, err := net.Listen("tcp", address)
	if err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithCancel(context.Background())
	ended := make(chan error, 2)
	server := service.ServerConfig{Name: name, Protocol: "engine", Listener: listener, FaultFile: filepath.Join(t.TempDir(), "fault")}
	clients := service.ClientsConfig{Kind: "post", Address: address, Path: "/work", Count: 3, Interval: 10 * time.Millisecond, Backoff: time.Second}
	go func() { ended <- service.Serve(ctx, server) }()
	go func() { ended <- service.RunClients(ctx, io.Discard, clients) }()
	t.Cleanup(func() {
		stop()
		for range 2 {
			if err := <-ended; err != nil {
				t.Error(err)
			}
		}
	})
	pod := &corev1.Pod{
		Namespace: installation.AppNamespace, Name: name, Labels: map[string]string{"app": "llm"},
		Spec: corev1.PodSpec{NodeName: installation.NodeName(i % 4), Containers: []corev1.Container{{Name: "engine", Image: "engine"}}},
	}
	if err := installation.CreateRunningPod(t.Context(), api, pod, ip); err != nil {
		t.Fatal(err)
	}
	return &fakeEngine{name, server.FaultFile}
}
