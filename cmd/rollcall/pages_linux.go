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

// pageReleaseDelay is how long releasePages waits, so that the process has finished starting.
const pageReleaseDelay = 10 * time.Second

// releasePages reduces the memory of processes that run on every node. After the start, it returns all
// pages of the program's file to the kernel. Most of them are only needed at the start. The kernel maps
// the others again when the process uses them.
func releasePages(ctx context.Context, log *slog.Logger) error {
	select {
	case <-ctx.Done():
		return nil
	case <-time.After(pageReleaseDelay):
	}
	if err := dropProgramPages(); err != nil {
		log.Debug("Could not release the memory of the start", "error", err)
	}
	return nil
}

func dropProgramPages() error {
	program, err := os.Executable()
	if err != nil {
		return err
	}
	smaps, err := os.ReadFile("/proc/self/smaps")
	if err != nil {
		return err
	}
	for _, r := range releasableRanges(smaps, program) {
		if _, _, errno := unix.Syscall(unix.SYS_MADVISE, r.begin, r.end-r.begin, unix.MADV_DONTNEED); errno != 0 {
			return errno
		}
	}
	return nil
}

// addressRange is a mapping in the virtual memory of the process.
type addressRange struct{ begin, end uintptr }

// releasableRanges returns the mappings of a program's file that can be read from the file again. They are
// read-only and have no changed pages. (Pages with relocations were changed at the start.)
func releasableRanges(smaps []byte, program string) []addressRange {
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
