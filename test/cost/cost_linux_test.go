package cost

import (
	"bufio"
	"context"
	"encoding/hex"
	"fmt"
	"net"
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
)

const (
	nodes = 3
	// settles is the time before the measurement, because the sampler at first counts connections
	// more often than every 30 s. measured is the length of the measurement.
	settles  = 75 * time.Second
	measured = time.Minute
	patience = 2 * time.Minute

	// others is the name of a second installation, to which the pods belong. So the agents
	// don't probe these pods. They couldn't reach them, because only the pods' own node can
	// here.
	others = "cost"
	// binaryEnv is the environment variable with the path of the rollcall to measure. The default
	// is bin/rollcall.
	binaryEnv = "COST_BINARY"
)

// usage is what a process has used since its start.
type usage struct {
	at       time.Time
	cpu      time.Duration // in user and in kernel mode, all threads
	switches int64         // how often one of its threads began to wait
}

func used(b *testing.B, pid int) usage {
	b.Helper()
	var ts unix.Timespec
	const schedClock = 2 // clock_getcpuclockid(3)
	if err := unix.ClockGettime(int32(^pid<<3|schedClock), &ts); err != nil {
		b.Fatalf("read the CPU clock of process %d: %v", pid, err)
	}
	u := usage{at: time.Now(), cpu: time.Duration(ts.Nano())}
	tasks, err := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/status", pid))
	if err != nil {
		b.Fatal(err)
	}
	for _, task := range tasks {
		u.switches += field(task, "voluntary_ctxt_switches:")
	}
	return u
}

// field reads a number from a status file in /proc. It returns 0 if the process has ended.
func field(path, name string) int64 {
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

// measure measures processes for a minute, and reports the mean of each kind.
func measure(b *testing.B, kinds map[string][]int) {
	b.Helper()
	before := map[int]usage{}
	for _, pids := range kinds {
		for _, pid := range pids {
			before[pid] = used(b, pid)
		}
	}
	<-time.After(measured)
	sum := 0.0
	for kind, pids := range kinds {
		var core, wakes, resident, private float64
		for _, pid := range pids {
			now, was := used(b, pid), before[pid]
			took := now.at.Sub(was.at)
			core += 100 * float64(now.cpu-was.cpu) / float64(took)
			wakes += float64(now.switches-was.switches) / took.Seconds()
			status := fmt.Sprintf("/proc/%d/status", pid)
			resident += float64(field(status, "VmRSS:")) / 1024
			private += float64(field(status, "RssAnon:")) / 1024
		}
		n := float64(len(pids))
		sum += core / n
		b.ReportMetric(core/n, kind+"-%core")
		b.ReportMetric(wakes/n, kind+"-waits/s")
		b.ReportMetric(resident/n, kind+"-MiB")
		b.ReportMetric(private/n, kind+"-anon-MiB")
	}
	if len(kinds) > 1 {
		b.ReportMetric(sum, "node-%core")
	}
	b.ReportMetric(0, "ns/op")
}

// started starts an installation with three nodes, each with a heartbeat server and an agent.
func started(ctx context.Context, b *testing.B) *installation.Installation {
	w, err := installation.Start(ctx, installation.Config{
		Servers: nodes, Agents: nodes, Controllers: 1, Capacity: 1000, Binary: os.Getenv(binaryEnv),
	})
	b.Cleanup(w.Close)
	if err != nil {
		b.Fatalf("%v (make bench-agent builds all that this needs)\nLogs:\n%s", err, w.LogTails())
	}
	return w
}

func agents(w *installation.Installation) (pids []int) {
	for i := range nodes {
		pids = append(pids, w.Process(installation.AgentName(i)).PID())
	}
	return pids
}

// BenchmarkIdleNode measures one of three agents while nothing changes. Run it with
// -benchtime 1x: a single round takes a minute.
func BenchmarkIdleNode(b *testing.B) {
	w := started(b.Context(), b)
	<-time.After(settles / 5)
	measure(b, map[string][]int{"agent": agents(w)})
}

// BenchmarkBusyNode measures the agent and the sampler (which runs in the severer) of a node with
// 100 observed pods and 10,000 connections. It needs root.
func BenchmarkBusyNode(b *testing.B) {
	if os.Geteuid() != 0 {
		b.Skip("creating network namespaces needs root")
	}
	ctx := b.Context()
	dir := populate(ctx, b)
	w := started(ctx, b)
	announce(ctx, b, w)
	web := free(b)
	err := w.Spawn("severer", nil, "sever", "--node", installation.NodeName(0), "--zone", "zone-1", "--namespace", others,
		"--netns", dir, "--presence", installation.Namespace+"/nodes", "--servers", strings.Join(w.ServerAddresses(), ","),
		"--token-file", filepath.Join(w.Dir(), hex.EncodeToString([]byte(installation.NodeName(0)))+".token"),
		"--kubeconfig", w.ControlPlane.AdminKubeconfig(), "--http", web)
	if err != nil {
		b.Fatal(err)
	}
	err = w.WaitFor(ctx, "a kernel report about every pod", patience, func() bool { return well(ctx, web) == pods })
	if err != nil {
		b.Fatalf("%v\nLogs:\n%s", err, w.LogTails())
	}
	<-time.After(settles)
	measure(b, map[string][]int{"agent": {w.Process(installation.AgentName(0)).PID()}, "sampler": {w.Process("severer").PID()}})
	if n := well(ctx, web); n != pods {
		b.Errorf("at the end, the kernel reports for %d of %d pods are good, want all", n, pods)
	}
}

// announce creates the pods in the Kubernetes API, and a Presence that selects them.
func announce(ctx context.Context, b *testing.B, w *installation.Installation) {
	label := map[string]string{"app": "cost"}
	if err := w.API.Create(ctx, &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: others}}); err != nil {
		b.Fatal(err)
	}
	for pod := range pods {
		p := &corev1.Pod{
			ObjectMeta: metav1.ObjectMeta{Namespace: others, Name: fmt.Sprintf("pod-%d", pod), Labels: label},
			Spec: corev1.PodSpec{NodeName: installation.NodeName(0), Containers: []corev1.Container{{
				Name: "web", Image: "web", Ports: []corev1.ContainerPort{{Name: "web", ContainerPort: port}},
			}}},
		}
		if err := w.API.Create(ctx, p); err != nil {
			b.Fatal(err)
		}
		address, _ := addressOf(pod)
		p.Status = corev1.PodStatus{
			Phase: corev1.PodRunning, PodIP: address.String(), PodIPs: []corev1.PodIP{{IP: address.String()}},
			Conditions: []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue, LastTransitionTime: metav1.Now()}},
		}
		if err := w.API.Status().Update(ctx, p); err != nil {
			b.Fatal(err)
		}
	}
	err := w.API.Create(ctx, &v1alpha1.Presence{
		ObjectMeta: metav1.ObjectMeta{Namespace: others, Name: "web", Labels: map[string]string{v1alpha1.InstallationLabel: others}},
		Spec: v1alpha1.PresenceSpec{Servers: &v1alpha1.ServersSpec{
			Selector: metav1.LabelSelector{MatchLabels: label}, Port: intstr.FromString("web"),
			Probe: v1alpha1.ProbeSpec{HTTP: &v1alpha1.HTTPProbe{}},
		}},
	})
	if err != nil {
		b.Fatal(err)
	}
}

// free returns a free address on the loopback interface.
func free(b *testing.B) string {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		b.Fatal(err)
	}
	defer l.Close()
	return l.Addr().String()
}

// well returns the number of pods that the sampler's kernel reports as healthy.
func well(ctx context.Context, address string) int {
	n, err := process.ScrapeMetric(ctx, address, `rollcall_kernel_servers{word="ok"}`)
	if err != nil {
		return 0 // the sampler is still starting
	}
	return int(n)
}
