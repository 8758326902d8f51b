package main

import (
	"bufio"
	"bytes"
	"fmt"
	"os"
	"strings"

	"golang.org/x/sys/unix"
)

// dropExecutablePages lets the kernel drop the pages of the executable. Most are only used while the process starts,
// and the kernel reloads the others.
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
