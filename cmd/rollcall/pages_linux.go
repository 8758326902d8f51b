package main

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"os"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// memoryReleaseDelay is how long releasePages waits, so that the process has finished starting.
const memoryReleaseDelay = 10 * time.Second

// releasePages reduces the resident memory of the processes that run on every node. After startup, it tells
// the kernel to drop the memory pages of the executable, because most of them are never used again. The
// kernel reloads a page if the process needs it.
func releasePages(ctx context.Context, log *slog.Logger) error {
	select {
	case <-ctx.Done():
		return nil
	case <-time.After(memoryReleaseDelay):
	}
	if err := dropExecutablePages(); err != nil {
		log.Debug("Could not release the memory of the start", "error", err)
	}
	return nil
}

func dropExecutablePages() error {
	program, err := os.Executable()
	if err != nil {
		return err
	}
	smaps, err := os.ReadFile("/proc/self/smaps")
	if err != nil {
		return err
	}
	for _, r := range releasableMemoryRanges(smaps, program) {
		if _, _, errno := unix.Syscall(unix.SYS_MADVISE, r.begin, r.end-r.begin, unix.MADV_DONTNEED); errno != 0 {
			return errno
		}
	}
	return nil
}

// addressRange is a mapping in the virtual memory of the process.
type addressRange struct{ begin, end uintptr }

// releasableMemoryRanges returns the mappings of the executable that the kernel can reload from the file: those
// that are read-only and have no modified pages. (Relocations modify pages at startup.)
func releasableMemoryRanges(smaps []byte, program string) []addressRange {
	var ranges []addressRange
	var current addressRange
	isCandidate := false
	for lines := bufio.NewScanner(bytes.NewReader(smaps)); lines.Scan(); {
		line := lines.Text()
		var begin, end uintptr
		if n, _ := fmt.Sscanf(line, "%x-%x ", &begin, &end); n == 2 {
			fields := strings.Fields(line)
			isCandidate = len(fields) >= 6 && len(fields[1]) == 4 && fields[1][1] == '-' && strings.HasSuffix(line, " "+program)
			current = addressRange{begin, end}
			continue
		}
		if rest, ok := strings.CutPrefix(line, "Anonymous:"); ok && isCandidate && strings.Fields(rest)[0] == "0" {
			ranges = append(ranges, current)
		}
	}
	return ranges
}
