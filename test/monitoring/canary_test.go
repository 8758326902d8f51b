package monitoring

import (
	"fmt"
	"os/exec"
	"slices"
	"testing"

	"github.com/rollcall-dev/rollcall/test/docs"
	"github.com/rollcall-dev/rollcall/test/harness"
)

// gateCase has one Failover at 10 minutes. Its controller is replaced after the next minute.
const gateCase = `
  - name: %[1]s
    interval: 1m
    input_series:
      - {series: 'rollcall_last_failover_timestamp_seconds{pod="rollcall-a",%[2]s}', values: _x10 600 600 stale}
      - {series: 'rollcall_last_failover_timestamp_seconds{pod="rollcall-b",%[2]s}', values: _x13 600x10}
    promql_expr_test:
      - {expr: %[3]q, eval_time: 9m, exp_samples: [{labels: '{}', value: 0}]}
      - {expr: %[3]q, eval_time: 10m, exp_samples: [{labels: '{}', value: %[4]d}]}
      - {expr: %[3]q, eval_time: 12m, exp_samples: [{labels: '{}', value: %[4]d}]}
      - {expr: %[3]q, eval_time: 14m, exp_samples: [{labels: '{}', value: %[4]d}]}
      - {expr: %[3]q, eval_time: 15m, exp_samples: [{labels: '{}', value: 0}]}
`

// A release gate needs exactly one value at any time: it takes an empty result for an error.
func TestQueryForReleaseGates(t *testing.T) {
	blocks, err := docs.ReadCodeBlocks("../..")
	requireNoError(t, err)
	i := slices.IndexFunc(blocks, func(b docs.CodeBlock) bool { return b.Page == "docs/rollouts.md" && b.Language == "promql" })
	if i < 0 {
		t.Fatal("docs/rollouts.md has no query")
	}
	cases := "tests:"
	for _, c := range []struct {
		name, namespace, presence, result string
		want                              int
	}{
		{"a pod is taken out", "shop", "web.derived", "Acted", 1},
		{"the canary has its own Service", "shop", "web-canary.derived", "Acted", 1},
		{"the Service has its own Presence", "shop", "web", "Acted", 1},
		{"the move is undone", "shop", "web.derived", "Undone", 1},
		{"clients stay on the failed pod", "shop", "web.derived", "TimedOut", 1},
		{"Rollcall only advises", "shop", "web.derived", "Advised", 0},
		{"another Service fails", "shop", "webhook.derived", "Acted", 0},
		{"another namespace has the same name", "im", "web.derived", "Acted", 0},
	} {
		labels := fmt.Sprintf("workload_namespace=%q,presence=%q,result=%q", c.namespace, c.presence, c.result)
		cases += fmt.Sprintf(gateCase, c.name, labels, blocks[i].Code, c.want)
	}
	cmd := exec.CommandContext(t.Context(), harness.RequireProgram(t, "promtool"), "test", "rules", "cases.yaml")
	cmd.Dir = t.TempDir()
	writeFiles(t, cmd.Dir, map[string]string{"cases.yaml": cases})
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Errorf("%v: %s", err, out)
	}
}
