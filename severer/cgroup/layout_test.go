package cgroup

import (
	"cmp"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"testing/fstest"
	"time"
)

const (
	podUID             = "0c3fd2a1-7a3c-4b58-9d3e-6a5f1f6d2b11"
	webContainerID     = "9f86d081884c7d659a2feaa0c55ad015a3bf4f1b2b0b822cd15d6c15b0f00a08"
	sidecarContainerID = "60303ae22b998861bce3b28f33eec1be758a213c86c93c076dbe9f558c11c752"
)

var systemdPodUID = strings.ReplaceAll(podUID, "-", "_")

// cgroupLayouts are the directories that kubelets and container runtimes create for pods.
var cgroupLayouts = []struct {
	name      string
	v1        bool
	pod       string // below the root of the hierarchy
	container string // below the pod; %s is the ID
}{
	{"systemd and containerd, burstable", false, "kubepods.slice/kubepods-burstable.slice/kubepods-burstable-pod" + systemdPodUID + ".slice", "cri-containerd-%s.scope"},
	{"systemd and CRI-O, guaranteed", false, "kubepods.slice/kubepods-pod" + systemdPodUID + ".slice", "crio-%s.scope"},
	{"cgroupfs, best effort", false, "kubepods/besteffort/pod" + podUID, "%s"},
	{"cgroupfs, guaranteed", false, "kubepods/pod" + podUID, "%s"},
	{"a kubelet with a cgroupRoot, by systemd", false, "kubelet.slice/kubelet-kubepods.slice/kubelet-kubepods-burstable.slice/kubelet-kubepods-burstable-pod" + systemdPodUID + ".slice", "cri-containerd-%s.scope"},
	{"a kubelet in a container", false, "system.slice/node-1.scope/kubepods/burstable/pod" + podUID, "%s"},
	{"version 1, systemd and docker", true, "kubepods.slice/kubepods-burstable.slice/kubepods-burstable-pod" + systemdPodUID + ".slice", "docker-%s.scope"},
	{"version 1, cgroupfs with a cgroupRoot", true, "node-1/kubepods/burstable/pod" + podUID, "%s"},
}

// fakeCgroupFS has the cgroups of a node, as files in the kernel's format.
type fakeCgroupFS struct {
	fstest.MapFS
	v1 bool
}

func newFakeCgroupFS(v1 bool, pod, container string) fakeCgroupFS {
	n := fakeCgroupFS{MapFS: fstest.MapFS{}, v1: v1}
	if v1 {
		n.write("memory/memory.limit_in_bytes", "9223372036854771712\n")
	} else {
		n.write("cgroup.controllers", "cpuset cpu io memory hugetlb pids rdma misc\n")
	}
	other := strings.NewReplacer(podUID, "ffffffff-0000-4000-8000-000000000000", systemdPodUID, "ffffffff_0000_4000_8000_000000000000")
	for _, dir := range []string{
		"init.scope", "system.slice/containerd.service", "user.slice", other.Replace(pod), pod,
		pod + "/" + fmt.Sprintf(container, webContainerID), pod + "/" + fmt.Sprintf(container, sidecarContainerID), pod + "/" + fmt.Sprintf(container, "pause"),
	} {
		n.setCounters(dir, Counters{})
	}
	return n
}

func (n fakeCgroupFS) write(name, text string) {
	n.MapFS[name] = &fstest.MapFile{Data: []byte(text), Mode: 0o444}
}

// overwrite changes a file in place, so that open files show the new content.
func (n fakeCgroupFS) overwrite(name, text string) {
	if f := n.MapFS[name]; f != nil {
		f.Data = []byte(text)
		return
	}
	n.write(name, text)
}

// setCounters writes the counters of a cgroup.
func (n fakeCgroupFS) setCounters(dir string, c Counters) {
	quota := ""
	if c.CPUQuota > 0 {
		quota = strconv.FormatInt(c.CPUQuota.Microseconds(), 10)
	}
	if n.v1 {
		n.overwrite("cpu/"+dir+"/cpu.cfs_quota_us", cmp.Or(quota, "-1")+"\n")
		n.overwrite("cpu/"+dir+"/cpu.cfs_period_us", "100000\n")
		n.overwrite("cpu/"+dir+"/cpu.stat", fmt.Sprintf("nr_periods 812\nnr_throttled %d\nthrottled_time %d\nnr_bursts 0\nburst_time 0\n", c.ThrottledPeriods, c.CPUThrottled.Nanoseconds()))
		n.overwrite("cpuacct/"+dir+"/cpuacct.usage", fmt.Sprintf("%d\n", c.CPUTimeUsed.Nanoseconds()))
		return
	}
	n.overwrite(dir+"/cpu.stat", fmt.Sprintf("usage_usec %d\nuser_usec 1\nsystem_usec 2\ncore_sched.force_idle_usec 0\nnr_periods 812\nnr_throttled %d\nthrottled_usec %d\nnr_bursts 0\nburst_usec 0\n",
		c.CPUTimeUsed.Microseconds(), c.ThrottledPeriods, c.CPUThrottled.Microseconds()))
	n.overwrite(dir+"/cpu.max", cmp.Or(quota, "max")+" 100000\n")
	n.overwrite(dir+"/cpu.pressure", pressureFileContent(c.CPUStallTime))
	n.overwrite(dir+"/memory.pressure", pressureFileContent(c.MemoryStallTime))
}

func pressureFileContent(full time.Duration) string {
	return fmt.Sprintf("some avg10=51.18 avg60=40.53 avg300=38.96 total=24370610248\nfull avg10=0.00 avg60=0.00 avg300=0.00 total=%d\n", full.Microseconds())
}

// writeToDisk writes the files to a directory. Later calls change the same files.
func (n fakeCgroupFS) writeToDisk(t *testing.T, dir string) {
	t.Helper()
	for name, f := range n.MapFS {
		to := filepath.Join(dir, name)
		if err := os.MkdirAll(filepath.Dir(to), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(to, f.Data, 0o644); err != nil {
			t.Fatal(err)
		}
	}
}

// hidingFS is a file system without the files whose names end in hiddenSuffix.
type hidingFS struct {
	fs.FS
	hiddenSuffix string
}

func (a hidingFS) Open(name string) (fs.File, error) {
	if strings.HasSuffix(name, a.hiddenSuffix) {
		return nil, fs.ErrNotExist
	}
	return a.FS.Open(name)
}
