package harness

import (
	"os/exec"
	"strings"
	"testing"
)

// TimeCommand reports how many milliseconds a program takes from its start to its exit. The program must succeed, and
// its output is discarded.
func TimeCommand(b *testing.B, program string, args ...string) {
	b.Helper()
	for b.Loop() {
		var problems strings.Builder
		cmd := exec.CommandContext(b.Context(), program, args...)
		cmd.Stderr = &problems
		if err := cmd.Run(); err != nil {
			b.Fatalf("%v: %s", err, &problems)
		}
	}
	b.ReportMetric(b.Elapsed().Seconds()*1000/float64(b.N), "ms")
	b.ReportMetric(0, "ns/op")
}
