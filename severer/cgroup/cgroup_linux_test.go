package cgroup

import (
	"bytes"
	"io/fs"
	"os"
	"os/exec"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/rollcall-dev/rollcall/severer/cgroup/cgrouptest"
	"github.com/rollcall-dev/rollcall/test/harness"
)

// This test reads the cgroups of this machine, if it has the permission.
func TestRealCgroupFilesAreParsed(t *testing.T) {
	read := 0
	for name, into := range map[string]func(*Counters, []byte){
		"/sys/fs/cgroup/cpu.stat": parseCPUStat, "/sys/fs/cgroup/cpuacct/cpuacct.usage": parseCPUAcctUsage, "/sys/fs/cgroup/unified/cpu.stat": parseCPUStat,
	} {
		b, err := os.ReadFile(name)
		if err != nil {
			continue
		}
		var c Counters
		into(&c, b)
		read++
		if c.CPUTimeUsed <= 0 {
			t.Errorf("%s says that no CPU time was used:\n%s", name, b)
		}
	}
	if read == 0 {
		t.Skip("no cgroups are mounted where they are looked for")
	}
}

// realPod has real cgroups. The severer reads those of the pod and of the application's container.
type realPod struct {
	cgrouptest.Pod
	t            *testing.T
	app, sidecar cgrouptest.Cgroup
}

func newRealPod(t *testing.T) realPod {
	pod := cgrouptest.NewPod(t)
	return realPod{pod, t, pod.NewContainer(webContainerID), pod.NewContainer(sidecarContainerID)}
}

// spinIn starts an endless loop in a container. All loops share one processor.
func (p realPod) spinIn(container cgrouptest.Cgroup) {
	cmd := exec.Command("sh", "-c", "while :; do :; done")
	cmd.SysProcAttr = &unix.SysProcAttr{Pdeathsig: unix.SIGKILL}
	p.must(cmd.Start())
	p.t.Cleanup(func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
	})
	container.AddProcess(cmd.Process.Pid)
	var allowed, first unix.CPUSet
	p.must(unix.SchedGetaffinity(0, &allowed))
	for i := 0; first.Count() == 0; i++ {
		if allowed.IsSet(i) {
			first.Set(i)
		}
	}
	p.must(unix.SchedSetaffinity(cmd.Process.Pid, &first))
}

func (p realPod) must(err error) {
	p.t.Helper()
	if err != nil {
		p.t.Fatal(err)
	}
}

func TestKernelShowsWhatKeepsAnApplicationFromRunning(t *testing.T) {
	const window = 2 * time.Second
	for _, c := range []struct {
		name    string
		prepare func(realPod)
		want    PressureKind
	}{
		{"the container is at its limit", func(p realPod) {
			p.spinIn(p.app)
			p.app.LimitCPU(50)
		}, CPUThrottled},
		{"the pod is at its limit", func(p realPod) {
			p.spinIn(p.app)
			p.LimitCPU(50)
		}, CPUThrottled},
		{"both have the same limit", func(p realPod) {
			p.spinIn(p.app)
			p.LimitCPU(50)
			p.app.LimitCPU(50)
		}, CPUThrottled},
		{"only a sidecar is at its limit", func(p realPod) {
			p.spinIn(p.sidecar)
			p.sidecar.LimitCPU(50)
		}, ""},
		{"another program takes the processor", func(p realPod) {
			if pressure, _ := fs.ReadFile(p.FS, "cpu.pressure"); !bytes.Contains(pressure, pressureFullLinePrefix) {
				p.t.Skip("the test needs cgroups of version 2 with PSI, and Linux 5.13: run make test-kernel")
			}
			p.app.Set("cpu.weight", "1")
			p.spinIn(p.app)
			p.spinIn(p.sidecar)
		}, CPUContention},
	} {
		t.Run(c.name, func(t *testing.T) {
			p := newRealPod(t)
			c.prepare(p)
			r, err := Open(p.FS, cgrouptest.PodUID, []string{webContainerID})
			p.must(err)
			defer r.Close()
			// A busy machine can hide the cause for a while, and can take the processor from an application.
			rightSince := time.Now()
			harness.Eventually(t, "the result stays right for more than a window", func() bool {
				now := time.Now()
				got, err := r.ReadPressure(now, window)
				p.must(err)
				if got.Kind != c.want {
					rightSince = now
				}
				if c.want == "" && got.Kind != "" {
					t.Fatalf("the pod was %v", got)
				}
				return now.Sub(rightSince) > window*5/4
			})
		})
	}
}

func TestKernelShowsTheLimitsAndUsageOfAContainer(t *testing.T) {
	const memoryLimit = 64 << 20
	p := newRealPod(t)
	p.spinIn(p.app)
	p.app.LimitCPU(50)
	p.app.LimitMemory(memoryLimit)
	in, err := Inspect(p.FS, cgrouptest.PodUID, []string{webContainerID})
	p.must(err)
	var pod, app Usage
	harness.Eventually(t, "the container has run, and was throttled", func() bool {
		all, err := in.Read()
		p.must(err)
		pod, app = all[0], all[1]
		return pod.CPUTimeUsed > 0 && app.CPUTimeUsed > 0 && app.CPUThrottled > 0
	})
	if app.CPUQuota*20 != app.CPUPeriod || app.CPUPeriod == 0 || app.MemoryLimit != memoryLimit {
		t.Errorf("the container has %+v, want 50 millicores and 64 MiB", app)
	}
	if pod.CPUQuota != 0 || pod.MemoryLimit != 0 || pod.CPUThrottled != 0 {
		t.Errorf("the pod has %+v, want no limits and no throttling", pod)
	}
}
