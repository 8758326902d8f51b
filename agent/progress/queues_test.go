package progress

import (
	"fmt"
	"strings"
	"testing"
	"time"
)

// tritonModel holds the metrics of one model of Triton.
type tritonModel struct{ pending, executed, timedOut int }

// tritonPage returns metrics in Triton's format. The models are called a, b and so on.
func tritonPage(models []tritonModel) string {
	var page strings.Builder
	for i, m := range models {
		labels := fmt.Sprintf(`model="%c",version="1"`, 'a'+i)
		fmt.Fprintf(&page, "nv_inference_request_success{%s} %d\n", labels, m.executed)
		fmt.Fprintf(&page, "nv_inference_request_failure{%s,reason=\"BACKEND\"} 0\n", labels)
		fmt.Fprintf(&page, "nv_inference_request_failure{%s,reason=\"REJECTED\"} %d\n", labels, m.timedOut)
		fmt.Fprintf(&page, "nv_inference_exec_count{%s} %d\n", labels, m.executed)
		fmt.Fprintf(&page, "nv_inference_pending_request_count{%s} %d\n", labels, m.pending)
	}
	return page.String()
}

func TestEachModelOfTritonIsJudgedAlone(t *testing.T) {
	preset := Presets["triton"]
	q := mustParseQuery(t, strings.Join(preset.WaitingWorkSelectors, ";"), strings.Join(preset.WorkDoneSelectors, ";"))
	q.QueueLabels = preset.QueueLabels
	for name, c := range map[string]struct {
		scrapes [][]tritonModel // one every half of testStalledAfter
		want    WorkState
	}{
		"a model stalls while another works":       {[][]tritonModel{{{1, 5, 0}, {2, 7, 0}}, {{1, 6, 0}, {3, 7, 0}}, {{1, 7, 0}, {4, 7, 0}}}, WorkStalled},
		"a model stalls at its first request":      {[][]tritonModel{{{0, 5, 0}, {2, 0, 0}}, {{0, 5, 0}, {2, 0, 0}}, {{0, 5, 0}, {2, 0, 0}}}, WorkStalled},
		"requests that time out aren't work":       {[][]tritonModel{{{0, 5, 0}, {2, 7, 1}}, {{0, 5, 0}, {2, 7, 2}}, {{0, 5, 0}, {2, 7, 3}}}, WorkStalled},
		"an idle model doesn't count":              {[][]tritonModel{{{1, 5, 0}, {0, 7, 0}}, {{1, 6, 0}, {0, 7, 0}}, {{1, 7, 0}, {0, 7, 0}}}, WorkBusy},
		"all models are idle":                      {[][]tritonModel{{{0, 5, 0}, {0, 0, 0}}, {{0, 5, 0}, {0, 0, 0}}, {{0, 5, 0}, {0, 0, 0}}}, WorkIdle},
		"a new observer waits for the quiet model": {[][]tritonModel{{{1, 5, 0}, {2, 7, 0}}, {{1, 6, 0}, {2, 7, 0}}}, WorkUnknown},
		"a model that was just loaded gets time":   {[][]tritonModel{{{0, 5, 0}}, {{0, 5, 0}}, {{0, 5, 0}, {2, 0, 0}}}, WorkBusy},
		"a model that was unloaded doesn't count":  {[][]tritonModel{{{0, 5, 0}, {2, 7, 0}}, {{0, 5, 0}, {2, 7, 0}}, {{0, 5, 0}}}, WorkIdle},
	} {
		d := StallDetector{StalledAfter: testStalledAfter}
		var got WorkStatus
		for i, models := range c.scrapes {
			readings, err := q.ReadQueues(strings.NewReader(tritonPage(models)))
			if err == nil {
				at := testStart.Add(time.Duration(i) * testStalledAfter / 2)
				got, err = d.JudgeQueues(readings, at, at)
			}
			if err != nil {
				t.Fatalf("%s: %v", name, err)
			}
		}
		if got.State != c.want || c.want == WorkStalled && !strings.Contains(got.Detail, `model="b", version="1"`) {
			t.Errorf("%s: got %+v, want the state %d", name, got, c.want)
		}
	}
}

func TestSeriesWithoutQueueLabelsMakeOneQueue(t *testing.T) {
	q := mustParseQuery(t, "queue", "served_total")
	q.QueueLabels = []string{"model"}
	got, err := q.ReadQueues(strings.NewReader("served_total{model=\"a\"} 2\nqueue 1\nserved_total{model=\"b\"} 3\n"))
	if all := got[""]; err != nil || len(got) != 1 || all.WaitingGaugesSum != 1 || all.DoneCountersSum != 5 {
		t.Errorf("got %+v (%v), want the sums of all series", got, err)
	}
}
