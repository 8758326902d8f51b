package cgroup

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"
	"testing/fstest"
	"time"
)

func TestCgroupsOfPodsAreFound(t *testing.T) {
	for _, l := range cgroupLayouts {
		t.Run(l.name, func(t *testing.T) {
			n := newFakeCgroupFS(l.v1, l.pod, l.container)
			webDir := fmt.Sprintf(l.container, webContainerID)
			for _, tt := range []struct {
				what       string
				containers []string
				want       []string
			}{
				{"with a container", []string{webContainerID}, []string{l.pod, l.pod + "/" + webDir}},
				{"with a container that is gone", []string{webContainerID, "gone"}, []string{l.pod, l.pod + "/" + webDir}},
				{"alone", nil, []string{l.pod}},
			} {
				got, err := findPodPaths(n, podUID, tt.containers)
				if err != nil || strings.Join(got.dirs, " ") != strings.Join(tt.want, " ") {
					t.Errorf("%s: found in %q with error %v, want %q", tt.what, got.dirs, err, tt.want)
				}
			}
			p, err := Open(n, podUID, []string{webContainerID})
			if err != nil {
				t.Fatal(err)
			}
			defer p.Close()
			files := 0
			for _, g := range p.cgroups {
				files += len(g.files)
			}
			if want := 8; files != want {
				t.Errorf("%d files are open, want %d", files, want)
			}
		})
	}
}

func TestErrorExplainsMissingCgroup(t *testing.T) {
	n := newFakeCgroupFS(false, cgroupLayouts[0].pod, cgroupLayouts[0].container)
	for _, tt := range []struct {
		name       string
		in         fstest.MapFS
		uid        string
		containers []string
		want       string
	}{
		{"nothing is mounted", fstest.MapFS{}, podUID, nil, "no cgroups are mounted"},
		{"another pod", n.MapFS, "11111111-7a3c-4b58-9d3e-6a5f1f6d2b11", nil, "none of pod 11111111-"},
		{"no pod", n.MapFS, "", nil, "no UID"},
		{"an unknown container", n.MapFS, podUID, []string{"gone"}, "none of its containers has one in " + cgroupLayouts[0].pod},
		{"a container without an id", n.MapFS, podUID, []string{""}, "none of its containers"},
	} {
		_, err := Open(tt.in, tt.uid, tt.containers)
		if !errors.Is(err, ErrNotFound) || !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%s: got error %v", tt.name, err)
		}
	}
	if _, err := Open(hidingFS{n, ".pressure"}, podUID, []string{webContainerID}); err != nil {
		t.Errorf("where pressure is switched off: %v", err)
	}
	if _, err := Open(hidingFS{hidingFS{hidingFS{n, ".pressure"}, ".stat"}, ".max"}, podUID, nil); !errors.Is(err, ErrNotFound) {
		t.Errorf("where nothing is there: %v", err)
	}
	if err := CheckMounted(fstest.MapFS{}); !errors.Is(err, ErrNotFound) {
		t.Errorf("reading the mounted cgroups: %v", err)
	}
	if err := CheckMounted(n); err != nil {
		t.Error(err)
	}
}

// This test uses a real file system, because the files are read many times.
func TestPodThrottledByCPULimitIsReported(t *testing.T) {
	for _, l := range cgroupLayouts {
		t.Run(l.name, func(t *testing.T) {
			n, dir := newFakeCgroupFS(l.v1, l.pod, l.container), t.TempDir()
			n.writeToDisk(t, dir)
			p, err := Open(os.DirFS(dir), podUID, []string{webContainerID})
			if err != nil {
				t.Fatal(err)
			}
			defer p.Close()
			now, c := time.Unix(1, 0), Counters{}
			var s Pressure
			for i := range 5 {
				if s, err = p.ReadPressure(now, 2*time.Second); err != nil {
					t.Fatal(err)
				}
				now = now.Add(time.Second)
				c.CPUTimeUsed, c.CPUThrottled = c.CPUTimeUsed+20*time.Millisecond, c.CPUThrottled+980*time.Millisecond
				n.setCounters(l.pod+"/"+fmt.Sprintf(l.container, webContainerID), c)
				n.setCounters(l.pod+"/"+fmt.Sprintf(l.container, sidecarContainerID), Counters{CPUThrottled: time.Duration(i) * time.Hour}) // a sidecar without the application's port
				n.writeToDisk(t, dir)
			}
			if got := s.String(); got != "throttled 98 % of the last 2s, by its CPU limit" || s.Kind != CPUThrottled {
				t.Errorf("got strain %q (%+v)", got, s)
			}
		})
	}
}

// In version 2, cpu.pressure includes the throttling of the cgroups above and below.
func TestThrottlingIsNotBlamedOnOtherPods(t *testing.T) {
	const byLimit, byOtherPods = "throttled 90 % of the last 2s, by its CPU limit", "waiting for processors that other pods used for 90 % of the last 2s"
	// perSecond is how the counters grow in a second of ten periods.
	type perSecond struct {
		stalled, throttled time.Duration
		periods            int64
	}
	for _, tt := range []struct {
		name           string
		pod, container perSecond
		want           string
	}{
		{"the container is at its limit", perSecond{stalled: 920 * ms}, perSecond{900 * ms, 880 * ms, 10}, byLimit},
		{"the pod is at its limit", perSecond{900 * ms, 880 * ms, 10}, perSecond{stalled: 900 * ms}, byLimit},
		{"the two limits take turns", perSecond{900 * ms, 360 * ms, 4}, perSecond{900 * ms, 360 * ms, 4}, byLimit},
		{"the container stays throttled for many periods", perSecond{stalled: 900 * ms}, perSecond{900 * ms, 0, 10}, byLimit},
		{"the container waits for a processor, and still uses up its quota", perSecond{stalled: 900 * ms}, perSecond{900 * ms, 400 * ms, 10}, byLimit},
		{"only a sidecar is at its limit", perSecond{stalled: 900 * ms}, perSecond{}, "not kept from running"},
		{"the node is busy", perSecond{stalled: 900 * ms}, perSecond{stalled: 900 * ms}, byOtherPods},
		{"the node is busy, and the container seldom reaches its limit", perSecond{stalled: 900 * ms}, perSecond{900 * ms, 50 * ms, 1}, byOtherPods},
	} {
		t.Run(tt.name, func(t *testing.T) {
			pod := "kubepods/pod" + podUID
			n, dir := newFakeCgroupFS(false, pod, "%s"), t.TempDir()
			n.writeToDisk(t, dir)
			p, err := Open(os.DirFS(dir), podUID, []string{webContainerID})
			if err != nil {
				t.Fatal(err)
			}
			defer p.Close()
			var got Pressure
			for second := range int64(3) {
				for name, c := range map[string]perSecond{pod: tt.pod, pod + "/" + webContainerID: tt.container} {
					times := time.Duration(second)
					n.setCounters(name, Counters{CPUTimeUsed: times * 100 * ms, CPUStallTime: times * c.stalled, CPUThrottled: times * c.throttled, ThrottledPeriods: second * c.periods})
				}
				n.writeToDisk(t, dir)
				if got, err = p.ReadPressure(time.Unix(1+second, 0), 2*time.Second); err != nil {
					t.Fatal(err)
				}
			}
			if got.String() != tt.want {
				t.Errorf("the pod was %q, want %q", got, tt.want)
			}
		})
	}
}

func TestReadPressureDoesNotAllocate(t *testing.T) {
	dir := t.TempDir()
	newFakeCgroupFS(false, "kubepods/pod"+podUID, "%s").writeToDisk(t, dir)
	p, err := Open(os.DirFS(dir), podUID, []string{webContainerID})
	if err != nil {
		t.Fatal(err)
	}
	defer p.Close()
	now := time.Unix(1, 0)
	if n := testing.AllocsPerRun(100, func() {
		now = now.Add(time.Second)
		if _, err := p.ReadPressure(now, 2*time.Second); err != nil {
			t.Fatal(err)
		}
	}); n != 0 {
		t.Errorf("a look allocates %v times", n)
	}
}

func TestReadPressureFailsIfCgroupFilesAreGone(t *testing.T) {
	dir := t.TempDir()
	newFakeCgroupFS(true, "kubepods/pod"+podUID, "%s").writeToDisk(t, dir)
	p, err := Open(os.DirFS(dir), podUID, nil)
	if err != nil {
		t.Fatal(err)
	}
	p.Close()
	if s, err := p.ReadPressure(time.Unix(1, 0), time.Second); err != nil || s != (Pressure{}) {
		t.Errorf("a closed cgroup: got %+v, error %v", s, err)
	}
	p, err = Open(os.DirFS(dir), podUID, nil)
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range p.cgroups[0].files {
		_ = f.Close()
	}
	if _, err := p.ReadPressure(time.Unix(1, 0), time.Second); err == nil {
		t.Error("reading deleted files succeeded")
	}
}

func BenchmarkReadPressure(b *testing.B) {
	p := &PodReader{}
	for _, f := range []struct {
		name string
		read func(*Counters, []byte)
	}{{"cpu/cpu.stat", parseCPUStat}, {"cpuacct/cpuacct.usage", parseCPUAcctUsage}, {"unified/cpu.stat", parseCPUStat}, {"unified/cpu.pressure", parseCPUPressure}, {"unified/memory.pressure", parseMemoryPressure}} {
		if opened, err := openCounterFile(os.DirFS("/sys/fs/cgroup"), f.name, f.read); err == nil {
			p.cgroups = append(p.cgroups, &cgroupReader{dir: f.name, files: []counterFile{opened}})
		}
	}
	defer p.Close()
	now := time.Unix(1, 0)
	for b.Loop() {
		now = now.Add(time.Second)
		if _, err := p.ReadPressure(now, 2*time.Second); err != nil {
			b.Fatal(err)
		}
	}
	b.ReportMetric(float64(len(p.cgroups)), "files")
}
