package cost

import (
	"bufio"
	"context"
	"encoding/hex"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/test/installation"
	"github.com/rollcall-dev/rollcall/test/process"
	"github.com/rollcall-dev/rollcall/test/testport"
)

const (
	nodeCount = 3
	// warmupDuration is the time before the measurement, because the sampler at first counts connections more
	// often than every 30 s.
	warmupDuration  = 75 * time.Second
	measureDuration = time.Minute
	waitTimeout     = 2 * time.Minute

	// otherInstallation is the name of a second installation, to which the measured node's pods belong, so that
	// the agents don't probe them. In this benchmark, only the pods' own node can reach them.
	otherInstallation = "cost"
	// binaryEnvVar is the environment variable with the path of the rollcall to measure. The default
	// is bin/rollcall.
	binaryEnvVar = "COST_BINARY"
)

// processUsage is what a process has used since its start.
type processUsage struct {
	sampledAt         time.Time
	cpuTime           time.Duration // in user and in kernel mode, all threads
	voluntarySwitches int64         // how often one of its threads began to wait
}

func readCPUTime(b *testing.B, pid int) time.Duration {
	b.Helper()
	var ts unix.Timespec
	const schedClock = 2 // clock_getcpuclockid(3)
	if err := unix.ClockGettime(int32(^pid<<3|schedClock), &ts); err != nil {
		b.Fatalf("read the CPU clock of process %d: %v", pid, err)
	}
	return time.Duration(ts.Nano())
}

func readUsage(b *testing.B, pid int) processUsage {
	b.Helper()
	u := processUsage{sampledAt: time.Now(), cpuTime: readCPUTime(b, pid)}
	tasks, err := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/status", pid))
	if err != nil {
		b.Fatal(err)
	}
	for _, task := range tasks {
		u.voluntarySwitches += readStatusField(task, "voluntary_ctxt_switches:")
	}
	return u
}

// readStatusField reads a number from a status file in /proc. It returns 0 if the process has ended.
func readStatusField(path, name string) int64 {
	f, err := os.Open(path)
	if err != nil {
		return 0
	}
	defer f.Close()
	for lines := bufio.NewScanner(f); lines.Scan(); {
		if rest, ok := strings.CutPrefix(lines.Text(), name); ok {
			n, _ := strconv.ParseInt(strings.TrimSuffix(strings.TrimSpace(rest), " kB"), 10, 64)
			return n
		}
	}
	return 0
}

// measureAndReport measures the CPU and memory of processes for a minute, and reports the mean for each kind
// of process.
func measureAndReport(b *testing.B, pidsByKind map[string][]int) {
	b.Helper()
	before := map[int]processUsage{}
	for _, pids := range pidsByKind {
		for _, pid := range pids {
			before[pid] = readUsage(b, pid)
		}
	}
	<-time.After(measureDuration)
	sum := 0.0
	for kind, pids := range pidsByKind {
		var corePercent, wakes, resident, private float64
		for _, pid := range pids {
			end, start := readUsage(b, pid), before[pid]
			took := end.sampledAt.Sub(start.sampledAt)
			corePercent += 100 * float64(end.cpuTime-start.cpuTime) / float64(took)
			wakes += float64(end.voluntarySwitches-start.voluntarySwitches) / took.Seconds()
			status := fmt.Sprintf("/proc/%d/status", pid)
			resident += float64(readStatusField(status, "VmRSS:")) / 1024
			private += float64(readStatusField(status, "RssAnon:")) / 1024
		}
		n := float64(len(pids))
		sum += corePercent / n
		b.ReportMetric(corePercent/n, kind+"-%core")
		b.ReportMetric(wakes/n, kind+"-waits/s")
		b.ReportMetric(resident/n, kind+"-MiB")
		b.ReportMetric(private/n, kind+"-anon-MiB")
	}
	if len(pidsByKind) > 1 {
		b.ReportMetric(sum, "node-%core")
	}
	b.ReportMetric(0, "ns/op")
}

// startInstallation starts an installation with three nodes, each with a heartbeat server and an agent.
func startInstallation(ctx context.Context, b *testing.B) *installation.Installation {
	inst, err := installation.Start(ctx, installation.Config{
		Servers: nodeCount, Agents: nodeCount, Controllers: 1, MaxSessionsPerServer: 1000, BinaryPath: os.Getenv(binaryEnvVar),
	})
	b.Cleanup(inst.Close)
	if err != nil {
		b.Fatalf("%v (make measure NAME=node builds all that this needs)\nLogs:\n%s", err, inst.LogTails())
	}
	return inst
}

func agentPIDs(inst *installation.Installation) (pids []int) {
	for i := range nodeCount {
		pids = append(pids, inst.Process(installation.AgentName(i)).PID())
	}
	return pids
}

// BenchmarkIdleNode measures one of three agents while nothing changes. Run it with
// -benchtime 1x: a single round takes a minute.
func BenchmarkIdleNode(b *testing.B) {
	inst := startInstallation(b.Context(), b)
	<-time.After(warmupDuration / 5)
	measureAndReport(b, map[string][]int{"agent": agentPIDs(inst)})
}

// BenchmarkBusyNode measures the agent and the sampler (which runs in the severer) of a node with
// 100 observed pods, with the settings of watchServices. The agent probes 300 pods of other nodes. It needs root.
func BenchmarkBusyNode(b *testing.B) {
	if os.Geteuid() != 0 {
		b.Skip("creating network namespaces needs root")
	}
	b.Run("10,000 connections", func(b *testing.B) { measureBusyNode(b, podGroup{ConnectionsPerPod: 100}) })
	b.Run("100,000 connections", func(b *testing.B) { measureBusyNode(b, podGroup{ConnectionsPerPod: 1000}) })
	b.Run("10,000 without answers", func(b *testing.B) { measureBusyNode(b, podGroup{ConnectionsPerPod: 100, Silent: true}) })
}

func measureBusyNode(b *testing.B, pods podGroup) {
	ctx := b.Context()
	dir := startPodNetworks(b, pods)
	inst := startInstallation(ctx, b)
	createPodsAndPresence(ctx, b, inst)
	startProbedPods(ctx, b, inst)
	metricsAddress := fmt.Sprint("127.0.0.1:", testport.For(b))
	err := inst.Spawn("severer", nil, "sever", "--node", installation.NodeName(0), "--zone", "zone-1", "--namespace", otherInstallation,
		"--netns", dir, "--presence", installation.Namespace+"/nodes", "--servers", strings.Join(inst.ServerAddresses(), ","),
		"--token-file", filepath.Join(inst.Dir(), hex.EncodeToString([]byte(installation.NodeName(0)))+".token"),
		"--kubeconfig", inst.ControlPlane.AdminKubeconfig(), "--http", metricsAddress)
	if err != nil {
		b.Fatal(err)
	}
	err = inst.WaitFor(ctx, "a kernel report about every pod", waitTimeout, func() bool { return healthyPodCount(ctx, metricsAddress) == podCount })
	if err != nil {
		b.Fatalf("%v\nLogs:\n%s", err, inst.LogTails())
	}
	<-time.After(warmupDuration)
	measureAndReport(b, map[string][]int{"agent": {inst.Process(installation.AgentName(0)).PID()}, "sampler": {inst.Process("severer").PID()}})
	if n := healthyPodCount(ctx, metricsAddress); n != podCount {
		b.Errorf("at the end, the kernel reports for %d of %d pods are good, want all", n, podCount)
	}
}

// createPodsAndPresence creates the pods in the Kubernetes API, and a Presence that selects them.
func createPodsAndPresence(ctx context.Context, b *testing.B, inst *installation.Installation) {
	label := map[string]string{"app": "cost"}
	if err := inst.API.Create(ctx, &corev1.Namespace{Name: otherInstallation}); err != nil {
		b.Fatal(err)
	}
	for pod := range podCount {
		p := &corev1.Pod{
			Namespace: otherInstallation, Name: fmt.Sprintf("pod-%d", pod), Labels: label,
			Spec: corev1.PodSpec{NodeName: installation.NodeName(0), Containers: []corev1.Container{{
				Name: "web", Image: "web", Ports: []corev1.ContainerPort{{Name: "web", ContainerPort: podPort}},
			}}},
		}
		if err := inst.API.Create(ctx, p); err != nil {
			b.Fatal(err)
		}
		address, _ := podAddresses(pod)
		p.Status = corev1.PodStatus{
			Phase: corev1.PodRunning, PodIP: address.String(), PodIPs: []corev1.PodIP{{IP: address.String()}},
			Conditions: []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue, LastTransitionTime: metav1.Now()}},
		}
		if err := inst.API.Status().Update(ctx, p); err != nil {
			b.Fatal(err)
		}
	}
	err := inst.API.Create(ctx, &v1alpha1.Presence{
		Namespace: otherInstallation, Name: "web", Labels: map[string]string{v1alpha1.InstallationLabel: otherInstallation},
		Spec: v1alpha1.PresenceSpec{Servers: &v1alpha1.ServersSpec{
			Selector: metav1.LabelSelector{MatchLabels: label}, Port: intstr.FromString("web"),
			Probe: v1alpha1.ProbeSpec{HTTP: &v1alpha1.HTTPProbe{}, Interval: &metav1.Duration{Duration: probeInterval}},
		}},
	})
	if err != nil {
		b.Fatal(err)
	}
}

// healthyPodCount returns the number of pods whose sockets the sampler reports as healthy.
func healthyPodCount(ctx context.Context, address string) int {
	n, err := process.ScrapeMetric(ctx, address, `rollcall_kernel_servers{word="ok"}`)
	if err != nil {
		return 0 // the sampler is still starting
	}
	return int(n)
}
