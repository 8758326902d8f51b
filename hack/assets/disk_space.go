package main

import (
	"context"
	"fmt"
	"os/exec"
	"strings"
	"syscall"
)

// These constants are the free space that building kube-apiserver and kubectl needs in Go's caches. The build
// uses 2.4 GB for compiled packages and 0.6 GB for modules.
const (
	minBuildCacheBytes  = 3 << 30
	minModuleCacheBytes = 1 << 30
)

// checkDiskSpace checks for enough free disk space before a build that takes minutes.
func checkDiskSpace(ctx context.Context) error {
	out, err := exec.CommandContext(ctx, "go", "env", "GOCACHE", "GOMODCACHE").Output()
	if err != nil {
		return fmt.Errorf("asking go for its caches: %w", err)
	}
	dirs := strings.Split(strings.TrimSpace(string(out)), "\n")
	for i, need := range []uint64{minBuildCacheBytes, minModuleCacheBytes} {
		var fs syscall.Statfs_t
		// Go creates a missing cache itself.
		if i >= len(dirs) || syscall.Statfs(dirs[i], &fs) != nil {
			continue
		}
		if free := fs.Bavail * uint64(fs.Bsize); free < need {
			return fmt.Errorf("%s has %d MiB free, and building kube-apiserver takes %d MiB there: make room, or set %s to another disk",
				dirs[i], free>>20, need>>20, [...]string{"GOCACHE", "GOMODCACHE"}[i])
		}
	}
	return nil
}
