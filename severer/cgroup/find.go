package cgroup

import (
	"fmt"
	"io/fs"
	"path"
	"slices"
	"strings"
)

// podCgroupPaths lists the cgroup directories of a pod, and the files to read in each.
type podCgroupPaths struct {
	dirs  []string // relative to the root of each cgroup hierarchy
	files []counterFileSpec
}

// counterFileSpec describes a file with counters, such as cpu.stat, that every cgroup of a hierarchy has.
type counterFileSpec struct {
	hierarchyRoot, name string
	parse               func(*Counters, []byte)
}

// These are the files to read for cgroups v2 and v1. In v1, each controller has its own hierarchy. Linux
// distributions mount the hierarchies under these names, or link to them.
var (
	v2Files = []counterFileSpec{{".", "cpu.stat", parseCPUStat}, {".", "cpu.max", parseCPUMax}, {".", "cpu.pressure", parseCPUPressure}, {".", "memory.pressure", parseMemoryPressure}}
	v1Files = []counterFileSpec{
		{"cpu", "cpu.stat", parseCPUStat}, {"cpuacct", "cpuacct.usage", parseCPUAcctUsage},
		{"cpu", "cpu.cfs_quota_us", parseCPUQuota}, {"cpu", "cpu.cfs_period_us", parseCPUPeriod},
	}
)

// CheckMounted returns an error if fsys contains no cgroups.
func CheckMounted(fsys fs.FS) error {
	_, err := filesForCgroupVersion(fsys)
	return err
}

// filesForCgroupVersion returns the files to read for the cgroup version that the node uses.
func filesForCgroupVersion(fsys fs.FS) ([]counterFileSpec, error) {
	if _, err := fs.Stat(fsys, "cgroup.controllers"); err == nil {
		return v2Files, nil
	}
	if _, err := fs.Stat(fsys, v1Files[0].hierarchyRoot); err == nil {
		return v1Files, nil
	}
	return nil, fmt.Errorf("%w: no cgroups are mounted: neither cgroup.controllers nor %s exists", ErrNotFound, v1Files[0].hierarchyRoot)
}

// findPodPaths looks for the cgroups of a pod and its containers.
func findPodPaths(fsys fs.FS, uid string, containers []string) (podCgroupPaths, error) {
	files, err := filesForCgroupVersion(fsys)
	if err != nil {
		return podCgroupPaths{}, err
	}
	if uid == "" {
		return podCgroupPaths{}, fmt.Errorf("%w: it has no UID", ErrNotFound)
	}
	root := files[0].hierarchyRoot
	pod, err := findPodDir(fsys, root, uid)
	if err != nil {
		return podCgroupPaths{}, err
	}
	p := podCgroupPaths{files: files, dirs: []string{relativePath(root, pod)}}
	if len(containers) == 0 {
		return p, nil
	}
	entries, err := fs.ReadDir(fsys, pod)
	if err != nil {
		return podCgroupPaths{}, fmt.Errorf("look for the containers of %s: %w", pod, err)
	}
	for _, e := range entries {
		// A container's directory is named after its ID, alone or as in cri-containerd-ID.scope,
		// crio-ID.scope and docker-ID.scope.
		if e.IsDir() && slices.ContainsFunc(containers, func(id string) bool { return id != "" && strings.Contains(e.Name(), id) }) {
			p.dirs = append(p.dirs, relativePath(root, path.Join(pod, e.Name())))
		}
	}
	if len(p.dirs) == 1 {
		return podCgroupPaths{}, fmt.Errorf("%w: none of its containers has one in %s", ErrNotFound, pod)
	}
	return p, nil
}

// relativePath returns dir relative to root.
func relativePath(root, dir string) string {
	if root == "." {
		return dir
	}
	return strings.TrimPrefix(dir, root+"/")
}

// maxKubeletRootDepth is how many directories may lie between the cgroup root and the kubelet's directory.
// Such directories exist if the kubelet has the setting cgroupRoot, or runs in a container.
const maxKubeletRootDepth = 2

// findPodDir finds the directory of a pod. It knows the names from both cgroup drivers of the
// kubelet: kubepods/burstable/podUID, and
// kubepods.slice/kubepods-burstable.slice/kubepods-burstable-podUID.slice with underscores in the
// UID.
func findPodDir(fsys fs.FS, root, uid string) (string, error) {
	plain, slice := "pod"+uid, "pod"+strings.ReplaceAll(uid, "-", "_")+".slice"
	level := []string{root}
	for depth := 0; len(level) > 0; depth++ {
		var next []string
		for _, dir := range level {
			entries, err := fs.ReadDir(fsys, dir)
			if err != nil && dir == root { // other directories may disappear during the search
				return "", fmt.Errorf("look for the cgroup of pod %s: %w", uid, err)
			}
			for _, e := range entries {
				name := e.Name()
				switch {
				case !e.IsDir():
				case strings.HasSuffix(name, plain) || strings.HasSuffix(name, slice):
					return path.Join(dir, name), nil
				case strings.Contains(name, "kubepods") && !strings.Contains(name, "-pod"),
					name == "burstable", name == "besteffort",
					depth < maxKubeletRootDepth && !strings.Contains(dir, "kubepods"):
					next = append(next, path.Join(dir, name))
				}
			}
		}
		level = next
	}
	return "", fmt.Errorf("%w: there is none of pod %s below kubepods", ErrNotFound, uid)
}
