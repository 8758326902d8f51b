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
				n.setCounters(l.pod+"/"+fmt.Sprintf(l.container, sidecarContainerID), Counters{CPUThrottled: time.Duration(i) * time.Hour}) // a sidecar without the server's port
				n.writeToDisk(t, dir)
			}
			if got := s.String(); got != "throttled 98 % of the last 2s, by its CPU limit" || s.Kind != CPUThrottled {
				t.Errorf("got strain %q (%+v)", got, s)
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
