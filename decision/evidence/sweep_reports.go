package evidence

import (
	"slices"
	"strings"
	"time"

	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// SweepReport returns the last report of the severer on severerNode about closing connections to subjectNode.
// If the two nodes are the same, the report is about the severer's own node. The second result is false if
// the severer is offline or has sent no such report.
func (c *Cache) SweepReport(now time.Time, subjectNode, severerNode string) (wire.SweepReport, bool) {
	severer := wire.KernelObserverName(severerNode)
	report, ok := c.nodeReports[record.SuspicionKey{Node: subjectNode, Reporter: severer}]
	return report.Sweep, ok && c.isAgentOnline(now, severer, assumeServerNotFailing)
}

// SweepReporters returns the sorted nodes whose severers have a report about a node. The result is valid until a report
// changes.
func (c *Cache) SweepReporters(subjectNode string) []string {
	if c.sweepReporters == nil {
		c.sweepReporters = reporterIndex{}
		for key := range c.nodeReports {
			c.sweepReporters.set(key, true)
		}
	}
	return c.sweepReporters[subjectNode]
}

// ForgetSweepReporters makes the next call of SweepReporters look at all reports.
func (c *Cache) ForgetSweepReporters() { c.sweepReporters = nil }

// reporterIndex has the results of SweepReporters. It is nil until they are needed.
type reporterIndex map[string][]string

func (idx reporterIndex) set(key record.SuspicionKey, exists bool) {
	severerNode, isSeverer := strings.CutPrefix(key.Reporter, wire.KernelObserverName(""))
	if idx == nil || !isSeverer {
		return
	}
	nodes := idx[key.Node]
	switch i, isListed := slices.BinarySearch(nodes, severerNode); {
	case exists == isListed:
	case exists:
		idx[key.Node] = slices.Insert(nodes, i, severerNode)
	case len(nodes) == 1:
		delete(idx, key.Node)
	default:
		idx[key.Node] = slices.Delete(nodes, i, i+1)
	}
}
