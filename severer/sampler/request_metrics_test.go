package sampler

import (
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil"
	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/severer/outcomes"
)

type fixedTap struct{ counts outcomes.Counts }

func (t *fixedTap) Read(_ uint16, counts *outcomes.Counts) error {
	*counts = t.counts
	return nil
}

func (*fixedTap) Waits(uint16) (outcomes.Waits, error) {
	return outcomes.Waits{Open: []time.Duration{0, time.Second}}, nil
}

func (*fixedTap) Update(outcomes.Target) error { return nil }
func (*fixedTap) Close() error                 { return nil }

func TestMetricsShowTheRequestsOfEachWatchedPod(t *testing.T) {
	m := newRequestMetrics(slog.New(slog.DiscardHandler))
	tap := &fixedTap{outcomes.Counts{Answered: 5, Abandoned: 4, Dropped: 3, Errors: 2, Shed: 1, Rejected: 2, AnswerWaitMicros: 90e6, AnswerWaits: [...]uint64{0: 3, 1: 4, 17: 1}}}
	m.add(&Target{PodKey: "shop/web-0", Presence: types.NamespacedName{Namespace: "shop", Name: "web"}, Port: 80}, tap)

	want := strings.ReplaceAll(`
# HELP rollcall_requests_rejected_total Requests that a watched pod has answered with a 4xx status. They also count as answered.
# TYPE rollcall_requests_rejected_total counter
rollcall_requests_rejected_total{POD} 2
# HELP rollcall_requests_total Requests to a watched pod, by how they have ended: answered, abandoned by the client, dropped by the server, error (5xx, or with failover.onErrors a gRPC call without a message) or shed (503).
# TYPE rollcall_requests_total counter
rollcall_requests_total{outcome="answered",POD} 5
rollcall_requests_total{outcome="abandoned",POD} 4
rollcall_requests_total{outcome="dropped",POD} 3
rollcall_requests_total{outcome="error",POD} 2
rollcall_requests_total{outcome="shed",POD} 1
# HELP rollcall_requests_waiting Requests that wait for a watched pod's answer.
# TYPE rollcall_requests_waiting gauge
rollcall_requests_waiting{POD} 2
# HELP rollcall_request_wait_seconds Time from the end of a request to the first byte of a watched pod's answer, or to its first gRPC message.
# TYPE rollcall_request_wait_seconds histogram
rollcall_request_wait_seconds_bucket{POD,le="0.001"} 3
rollcall_request_wait_seconds_bucket{POD,le="0.004"} 7
rollcall_request_wait_seconds_bucket{POD,le="0.016"} 7
rollcall_request_wait_seconds_bucket{POD,le="0.064"} 7
rollcall_request_wait_seconds_bucket{POD,le="0.256"} 7
rollcall_request_wait_seconds_bucket{POD,le="1.024"} 7
rollcall_request_wait_seconds_bucket{POD,le="4.096"} 7
rollcall_request_wait_seconds_bucket{POD,le="16.384"} 7
rollcall_request_wait_seconds_bucket{POD,le="65.536"} 7
rollcall_request_wait_seconds_bucket{POD,le="+Inf"} 8
rollcall_request_wait_seconds_sum{POD} 90
rollcall_request_wait_seconds_count{POD} 8
`, "POD", `port="80",presence="shop/web",server="shop/web-0"`)
	if err := testutil.CollectAndCompare(m, strings.NewReader(want)); err != nil {
		t.Error(err)
	}
	if m.remove(tap); testutil.CollectAndCount(m) > 0 {
		t.Error("a pod that has gone keeps its metrics")
	}
}
