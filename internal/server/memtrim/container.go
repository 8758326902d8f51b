package memtrim

import (
	"io/fs"
	"os"
	"runtime/debug"
	"strconv"
	"strings"
)

// containerLimitFiles have the memory limit of a container, with version 2 and version 1 of cgroups.
var containerLimitFiles = []string{"sys/fs/cgroup/memory.max", "sys/fs/cgroup/memory/memory.limit_in_bytes"}

// SoftLimit returns how much of a container's memory limit the Go runtime should use, in bytes. The rest is for
// the pages of the binary, and for what the process allocates during a garbage collection.
func SoftLimit(containerLimit int64) int64 { return containerLimit / 100 * 90 }

// FitContainer makes the garbage collector run more often as the process nears the memory limit of its
// container. Otherwise, the heap grows to twice its live size. It does nothing without a limit, or if GOMEMLIMIT
// is set.
func FitContainer() {
	if limit, found := containerLimit(os.DirFS("/")); found && os.Getenv("GOMEMLIMIT") == "" {
		debug.SetMemoryLimit(SoftLimit(limit))
	}
}

func containerLimit(root fs.FS) (bytes int64, found bool) {
	for _, name := range containerLimitFiles {
		if text, err := fs.ReadFile(root, name); err == nil {
			bytes, err = strconv.ParseInt(strings.TrimSpace(string(text)), 10, 64)
			return bytes, err == nil && bytes > 0
		}
	}
	return 0, false
}
