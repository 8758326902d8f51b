package cgroup

import (
	"bytes"
	"fmt"
	"io/fs"
	"path"
	"strconv"
)

// Usage is one reading of a cgroup, for finding the cause of a hang. Unknown values are zero.
type Usage struct {
	Counters
	// MemoryUsed includes the page cache. MemoryLimit is zero if there is no limit. Both are in bytes.
	MemoryUsed, MemoryLimit uint64
	// MajorFaults counts how often a process had to wait for a page from disk. Refaults counts the pages that the
	// kernel had evicted and needed again. In cgroups of version 1, Refaults needs Linux 5.9.
	MajorFaults, Refaults uint64
}

// maxMemoryLimit is above any real limit. Version 1 shows a missing limit as a huge number.
const maxMemoryLimit = 1 << 60

// Inspector reads more about a pod than a PodReader does. It keeps no file open, because only hung pods need it.
type Inspector struct {
	fsys  fs.FS
	paths podCgroupPaths
}

// Inspect finds the cgroups of a pod. Its arguments are those of Open.
func Inspect(fsys fs.FS, uid string, containers []string) (*Inspector, error) {
	paths, err := findPodPaths(fsys, uid, containers)
	if err != nil {
		return nil, err
	}
	return &Inspector{fsys, paths}, nil
}

// Read returns the usage of the pod, followed by that of each container.
func (in *Inspector) Read() ([]Usage, error) {
	all := make([]Usage, len(in.paths.dirs))
	for i, dir := range in.paths.dirs {
		for j, f := range in.paths.files {
			content, err := fs.ReadFile(in.fsys, path.Join(f.hierarchyRoot, dir, f.name))
			if err != nil && j == 0 { // the kernel may lack the other files
				return nil, fmt.Errorf("read the cgroup %s: %w", dir, err)
			}
			f.parse(&all[i].Counters, content)
		}
		in.readMemory(&all[i], dir)
	}
	return all, nil
}

func (in *Inspector) readMemory(u *Usage, dir string) {
	used, limits, statPrefix := "memory.current", []string{"memory.max", "memory.high"}, ""
	if in.paths.files[0].hierarchyRoot != "." {
		dir, used, limits, statPrefix = path.Join("memory", dir), "memory.usage_in_bytes", []string{"memory.limit_in_bytes"}, "total_"
	}
	read := func(name string) []byte {
		content, _ := fs.ReadFile(in.fsys, path.Join(dir, name)) // without the file, the value stays zero
		return content
	}
	u.MemoryUsed = parseNumber(read(used))
	for _, name := range limits {
		if limit := parseNumber(read(name)); limit > 0 && limit < maxMemoryLimit && (u.MemoryLimit == 0 || limit < u.MemoryLimit) {
			u.MemoryLimit = limit
		}
	}
	for line := range bytes.Lines(read("memory.stat")) {
		switch key, value, _ := bytes.Cut(line, space); string(key) {
		case statPrefix + "pgmajfault":
			u.MajorFaults = parseNumber(value)
		case statPrefix + "workingset_refault", statPrefix + "workingset_refault_file", statPrefix + "workingset_refault_anon":
			u.Refaults += parseNumber(value)
		}
	}
}

// parseNumber returns zero if b isn't a number, such as "max".
func parseNumber(b []byte) uint64 {
	n, err := strconv.ParseUint(string(bytes.TrimSpace(b)), 10, 64)
	if err != nil {
		return 0
	}
	return n
}
