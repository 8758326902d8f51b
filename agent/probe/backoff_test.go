package probe

import (
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/internal/wire"
)

func TestBackoff(t *testing.T) {
	type request struct{ sentAt, answeredAt int64 } // in seconds
	for _, tt := range []struct {
		name     string
		result   wire.ProbeResult
		requests []request
		want     time.Duration
	}{
		{"the quickest answer counts", wire.ProbeSlow, []request{{0, 3}, {3, 4}, {4, 7}}, 2 * time.Second},
		{"very slow answers", wire.ProbeHung, []request{{0, 9}, {9, 18}, {18, 27}}, maxBackoff},
		{"the result is still open", wire.ProbeOK, []request{{0, 1}, {1, 2}, {2, 3}}, 0},
		{"two answers", wire.ProbeSlow, []request{{0, 3}, {3, 6}}, 0},
		{"the last answer is in time", wire.ProbeSlow, []request{{0, 3}, {3, 6}, {6, 6}}, 0},
		{"three requests wait for one hang", wire.ProbeSlow, []request{{0, 40}, {1, 40}, {31, 40}}, 0},
	} {
		e := NewEvidence(time.Unix(0, 0))
		for id, r := range tt.requests {
			sentAt := time.Unix(r.sentAt, 0)
			e.RecordDial(id, sentAt, sentAt, DialConnected, TCPStats{})
			e.RecordRequest(id, KindServiceRequest, 0, sentAt)
			e.RecordAnswer(id, KindServiceRequest, 0, time.Second/2, time.Unix(r.answeredAt, 0))
		}
		if got := e.Backoff(tt.result); got != tt.want {
			t.Errorf("%s: the backoff is %v, want %v", tt.name, got, tt.want)
		}
	}
}
