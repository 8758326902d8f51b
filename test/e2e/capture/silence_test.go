package capture

import (
	"fmt"
	"strings"
	"testing"
	"time"
)

const clientIP, lease = "10.0.0.2", 20 * time.Second

var lastSeen = time.Unix(100, 0)

// segment returns a line as tcpdump prints it.
func segment(at float64, port int, flags string, ack int) string {
	return fmt.Sprintf("%.6f eth0  Out IP 10.0.0.1.8883 > %s.%d: Flags [%s], seq 7:31, ack %d, win 64, options [nop,nop,TS val 1 ecr 2], length 24\n", at, clientIP, port, flags, ack)
}

func TestOnlyAProvenSilenceExcusesAClient(t *testing.T) {
	answer, closing := segment(100.05, 1, "P.", 24), segment(120.1, 1, "F.", 24)
	for _, tt := range []struct {
		name, output string
		want         bool
	}{
		{"nothing arrives", answer + closing, true},
		{"the server ends with a reset", answer + segment(120.1, 1, "R.", 24), true},
		{"data waits behind a lost ping", answer + strings.Replace(segment(115, 1, ".", 24), "ecr 2", "ecr 2,nop,nop,sack 1 {48:72}", 1) + closing, true},
		{"the ping arrives", answer + segment(119.9, 1, ".", 48) + segment(120.1, 1, "F.", 48), false},
		{"the capture misses the ping", answer + segment(120.1, 1, "F.", 48), false},
		{"the capture ends early", answer, false},
		{"the capture starts late", segment(101, 1, ".", 24) + closing, false},
		{"the capture is empty", "", false},
		{"the capture is unreadable", "tcpdump: no such device\n", false},
		{"the server has closed the connection early", answer + segment(105, 1, "F.", 24) + closing, false},
		{"another connection has been silent for longer", segment(99, 2, "P.", 24) + segment(121, 2, "F.", 24), false},
		{"the segments are of two connections", answer + segment(120.1, 2, "F.", 24), false},
		{"another pod is silent", strings.ReplaceAll(answer+closing, clientIP, "10.0.0.22"), false},
	} {
		silences := Parse(tt.output, clientIP)
		if silences.Excuse(lastSeen, lastSeen.Add(lease-time.Millisecond), lease) {
			t.Errorf("%s: a client may go offline before its lease ends", tt.name)
		}
		if got := silences.Excuse(lastSeen, lastSeen.Add(lease), lease); got != tt.want {
			t.Errorf("%s: got %t", tt.name, got)
		}
		if silences.Excuse(lastSeen, lastSeen.Add(lease), lease) {
			t.Errorf("%s: a second client is excused", tt.name)
		}
	}
}

func TestOnlyANewAcknowledgementIsAnArrival(t *testing.T) {
	repeated := segment(100, 1, "P.", 24) + segment(101, 1, "P.", 24) + segment(102, 2, "P.", 48)
	for output, want := range map[string]int{"": 0, repeated: 0, repeated + segment(110, 1, "P.", 48): 1} {
		if got := Parse(output, clientIP).Arrivals(); got != want {
			t.Errorf("got %d arrivals, want %d in:\n%s", got, want, output)
		}
	}
}
