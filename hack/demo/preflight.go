package main

import (
	"fmt"
	"os"
	"runtime"
	"strconv"
	"strings"
	"syscall"
)

// The resources that the demo needs, with a safety margin.
const (
	minOpenFiles   = 8192    // open files, for 6000 clients in one process
	minMemoryBytes = 2 << 30 // bytes available: kube-apiserver 0.4 GB, the rest 0.6 GB
	minDiskBytes   = 1 << 30 // bytes for temporary files
)

// checkPrerequisites lists what this machine lacks, and how to fix it.
func checkPrerequisites() []string {
	if runtime.GOOS != "linux" {
		return []string{"the demo needs Linux (it stops processes, and reads the kernel's word on connections); on " + runtime.GOOS + ", run it in a Linux virtual machine or container"}
	}
	var problems []string
	var files syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &files); err == nil && files.Max < minOpenFiles {
		problems = append(problems, fmt.Sprintf("a process may hold %d open files, %d are needed: raise it with `ulimit -Hn %d`, or in /etc/security/limits.conf", files.Max, minOpenFiles, minOpenFiles))
	}
	if available, ok := memoryAvailable(); ok && available < minMemoryBytes {
		problems = append(problems, fmt.Sprintf("%d MiB of memory are available, %d MiB are needed: end something else", available>>20, minMemoryBytes>>20))
	}
	var disk syscall.Statfs_t
	if err := syscall.Statfs(os.TempDir(), &disk); err == nil && disk.Bavail*uint64(disk.Bsize) < minDiskBytes {
		problems = append(problems, fmt.Sprintf("%s has %d MiB free, %d MiB are needed: make room, or set TMPDIR to another place", os.TempDir(), disk.Bavail*uint64(disk.Bsize)>>20, minDiskBytes>>20))
	}
	return problems
}

func memoryAvailable() (bytes uint64, ok bool) {
	raw, err := os.ReadFile("/proc/meminfo")
	if err != nil {
		return 0, false
	}
	for line := range strings.SplitSeq(string(raw), "\n") {
		if rest, found := strings.CutPrefix(line, "MemAvailable:"); found {
			kib, err := strconv.ParseUint(strings.TrimSpace(strings.TrimSuffix(rest, "kB")), 10, 64)
			return kib << 10, err == nil
		}
	}
	return 0, false
}
