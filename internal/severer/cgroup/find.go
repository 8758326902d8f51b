package cgroup

import (
	"fmt"
	"io/fs"
	"path"
	"slices"
	"strings"
)

// place says which files to read for a pod.
type place struct {
	dirs  []string // relative to the root of each file
	files []wanted
}

// wanted is a file that exists in each cgroup, below the root of a hierarchy.
type wanted struct {
	root, name string
	read       func(*Counters, []byte)
}

// These are the files of version 2 and 1. In version 1, each controller has a hierarchy of its own.
// Linux distributions mount them under these names, or link to them.
var (
	second = []wanted{{".", "cpu.stat", readStat}, {".", "cpu.max", readMax}, {".", "cpu.pressure", readProcessors}, {".", "memory.pressure", readMemory}}
	first  = []wanted{
		{"cpu", "cpu.stat", readStat}, {"cpuacct", "cpuacct.usage", readUsage},
		{"cpu", "cpu.cfs_quota_us", readQuota}, {"cpu", "cpu.cfs_period_us", readPeriod},
	}
)

// Mounted returns an error if fsys contains no cgroups.
func Mounted(fsys fs.FS) error {
	_, err := version(fsys)
	return err
}

// version returns the files of the version that the node uses.
func version(fsys fs.FS) ([]wanted, error) {
	if _, err := fs.Stat(fsys, "cgroup.controllers"); err == nil {
		return second, nil
	}
	if _, err := fs.Stat(fsys, first[0].root); err == nil {
		return first, nil
	}
	return nil, fmt.Errorf("%w: no cgroups are mounted: neither cgroup.controllers nor %s exists", ErrNone, first[0].root)
}

// find looks for the cgroups of a pod and its containers.
func find(fsys fs.FS, uid string, containers []string) (place, error) {
	files, err := version(fsys)
	if err != nil {
		return place{}, err
	}
	if uid == "" {
		return place{}, fmt.Errorf("%w: it has no UID", ErrNone)
	}
	root := files[0].root
	pod, err := podBelow(fsys, root, uid)
	if err != nil {
		return place{}, err
	}
	p := place{files: files, dirs: []string{inside(root, pod)}}
	if len(containers) == 0 {
		return p, nil
	}
	entries, err := fs.ReadDir(fsys, pod)
	if err != nil {
		return place{}, fmt.Errorf("look for the containers of %s: %w", pod, err)
	}
	for _, e := range entries {
		// The name is the ID, or one such as cri-containerd-ID.scope, crio-ID.scope and
		// docker-ID.scope.
		if e.IsDir() && slices.ContainsFunc(containers, func(id string) bool { return id != "" && strings.Contains(e.Name(), id) }) {
			p.dirs = append(p.dirs, inside(root, path.Join(pod, e.Name())))
		}
	}
	if len(p.dirs) == 1 {
		return place{}, fmt.Errorf("%w: none of its containers has one in %s", ErrNone, pod)
	}
	return p, nil
}

// inside returns dir relative to root.
func inside(root, dir string) string {
	if root == "." {
		return dir
	}
	return strings.TrimPrefix(dir, root+"/")
}

// above is how many directories may be between the root and the directory of the kubelet. There are
// some if the kubelet has the setting cgroupRoot, or runs in a container.
const above = 2

// podBelow finds the directory of a pod. It knows the names from both cgroup drivers of the
// kubelet: kubepods/burstable/podUID, and
// kubepods.slice/kubepods-burstable.slice/kubepods-burstable-podUID.slice with underscores in the
// UID.
func podBelow(fsys fs.FS, root, uid string) (string, error) {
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
					depth < above && !strings.Contains(dir, "kubepods"):
					next = append(next, path.Join(dir, name))
				}
			}
		}
		level = next
	}
	return "", fmt.Errorf("%w: there is none of pod %s below kubepods", ErrNone, uid)
}
