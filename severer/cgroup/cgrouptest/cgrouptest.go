// Package cgrouptest creates real cgroups for tests, of the version that the machine uses.
package cgrouptest

import (
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"
)

// PodUID is the UID of every Pod. Pods don't collide, because each has its own FS.
const PodUID = "u"

const (
	mountPoint = "/sys/fs/cgroup"
	cpuPeriod  = 100 * time.Millisecond
)

// Pod is the cgroup of a pod.
type Pod struct {
	Cgroup
	// FS takes the place of /sys/fs/cgroup. It has only this pod.
	FS fs.FS
}

// Cgroup is the cgroup of a pod or of a container.
type Cgroup struct {
	t    testing.TB
	isV2 bool
	// root has one directory for each hierarchy. In version 2, the only hierarchy is root itself.
	root, path string
}

// NewPod creates the cgroup of a pod for the length of the test. If the system doesn't allow it, the test is
// skipped. Start processes afterwards, so that the test ends them before it removes the cgroup.
func NewPod(t testing.TB) Pod {
	t.Helper()
	_, err := os.Stat(filepath.Join(mountPoint, "cgroup.controllers"))
	root, name := Cgroup{t: t, isV2: err == nil}, "rollcall-test-"+rand.Text()
	if root.isV2 {
		root.root = filepath.Join(parentInV2(t), name)
		createOrSkip(t, root.root)
	} else {
		root.root = t.TempDir()
		for _, controller := range root.hierarchies() {
			dir := filepath.Join(mountPoint, controller, ownPath(t, `[^:]*\b`+controller+`\b[^:]*`), name)
			createOrSkip(t, dir)
			root.must(os.Symlink(dir, filepath.Join(root.root, controller)))
		}
	}
	return Pod{root.newChild("pod" + PodUID), os.DirFS(root.root)}
}

// NewContainer creates the cgroup of a container for the length of the test.
func (p Pod) NewContainer(id string) Cgroup {
	p.t.Helper()
	return p.newChild(id)
}

// RequireV2 skips the test unless the machine has cgroups of version 2.
func (c Cgroup) RequireV2() {
	c.t.Helper()
	if !c.isV2 {
		c.t.Skip("the test needs cgroups of version 2: run make test-kernel")
	}
}

// AddProcess moves a process into the cgroup. A pod with containers can't have processes of its own.
func (c Cgroup) AddProcess(id int) {
	c.t.Helper()
	for _, hierarchy := range c.hierarchies() {
		c.write(hierarchy, "cgroup.procs", id)
	}
}

// LimitCPU sets the CPU limit. The kernel's minimum is 10 millicores. Call it after the processes have started: the
// limit then ends before they do, and doesn't slow down their exit.
func (c Cgroup) LimitCPU(millicores int) {
	c.t.Helper()
	quota := cpuPeriod.Microseconds() * int64(millicores) / 1000
	if c.isV2 {
		c.write("", "cpu.max", quota, cpuPeriod.Microseconds())
		c.t.Cleanup(func() { c.write("", "cpu.max", "max") })
		return
	}
	c.write("cpu", "cpu.cfs_period_us", cpuPeriod.Microseconds())
	c.write("cpu", "cpu.cfs_quota_us", quota)
	c.t.Cleanup(func() { c.write("cpu", "cpu.cfs_quota_us", -1) })
}

// LimitMemory sets the memory limit.
func (c Cgroup) LimitMemory(bytes int) {
	c.t.Helper()
	if c.isV2 {
		c.write("", "memory.max", bytes)
		return
	}
	c.write("memory", "memory.limit_in_bytes", bytes)
}

// Set writes a value to a file of version 2.
func (c Cgroup) Set(file, value string) {
	c.t.Helper()
	c.RequireV2()
	c.write("", file, value)
}

func (c Cgroup) hierarchies() []string {
	if c.isV2 {
		return []string{""}
	}
	return []string{"cpu", "cpuacct", "memory"}
}

func (c Cgroup) newChild(name string) Cgroup {
	c.t.Helper()
	if c.isV2 {
		c.write("", "cgroup.subtree_control", "+cpu +memory")
	}
	c.path = filepath.Join(c.path, name)
	for _, hierarchy := range c.hierarchies() {
		c.must(create(c.t, filepath.Join(c.root, hierarchy, c.path)))
	}
	return c
}

func (c Cgroup) write(hierarchy, file string, values ...any) {
	c.t.Helper()
	c.must(os.WriteFile(filepath.Join(c.root, hierarchy, c.path, file), fmt.Appendln(nil, values...), 0))
}

func (c Cgroup) must(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

// create creates a cgroup for the length of the test. It may exist already, because most systems with version 1
// mount cpu and cpuacct as one hierarchy.
func create(t testing.TB, dir string) error {
	switch err := os.Mkdir(dir, 0o755); {
	case errors.Is(err, fs.ErrExist):
		return nil
	case err != nil:
		return err
	}
	t.Cleanup(func() {
		if err := os.Remove(dir); err != nil {
			t.Errorf("remove the cgroup: %v", err)
		}
	})
	return nil
}

func createOrSkip(t testing.TB, dir string) {
	t.Helper()
	if err := create(t, dir); err != nil {
		t.Log(err)
		t.Skip("this process may not create a cgroup: run the tests as root")
	}
}

// parentInV2 returns the closest cgroup around this process whose children can have limits. That is seldom the
// process's own cgroup, because only the root may have both processes and such children.
func parentInV2(t testing.TB) string {
	t.Helper()
	for dir := filepath.Join(mountPoint, ownPath(t, "")); strings.HasPrefix(dir, mountPoint); dir = filepath.Dir(dir) {
		content, _ := os.ReadFile(filepath.Join(dir, "cgroup.subtree_control")) // without the file, try the next one
		if enabled := strings.Fields(string(content)); slices.Contains(enabled, "cpu") && slices.Contains(enabled, "memory") {
			return dir
		}
	}
	t.Skip("no cgroup around this process has the controllers cpu and memory")
	return ""
}

// ownPath returns the cgroup of this process, in the hierarchy whose list of controllers matches a pattern.
func ownPath(t testing.TB, controllers string) string {
	t.Helper()
	content, _ := os.ReadFile("/proc/self/cgroup") // without the file, nothing matches
	match := regexp.MustCompile(`(?m)^\d+:` + controllers + `:(.*)$`).FindSubmatch(content)
	if match == nil {
		t.Skip("this process is in no cgroup with the controllers cpu and memory")
	}
	return string(match[1])
}
