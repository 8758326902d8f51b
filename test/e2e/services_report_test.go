package e2e

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/rollcall-dev/rollcall/test/e2e/service"
)

// serviceResult is a row of the table of services.
type serviceResult struct {
	Service, Fault string
	// VictimClients is the number of clients that the hung pod had.
	VictimClients int
	// DetectedAfter and DecidedAfter are the times from the fault until the Failover's detectedAt and decidedAt.
	DetectedAfter, DecidedAfter string
	// RecoveredAfter is the time from the fault until 90 % of the pod's clients had answers again. If no
	// clients were moved, it is the reason.
	RecoveredAfter string
	// The numbers of closed connections, by their pod. The pod is unknown if a connection was closed before
	// the first answer.
	ClosedToVictim, ClosedToOtherPods, ClosedToUnknownPods int
	Failovers                                              []string
	// HealthyAgainAfter is the time until everything was healthy after the fault was repaired.
	HealthyAgainAfter string
	// ReadinessOutcome describes when the pod's readiness probe failed.
	ReadinessOutcome string
	// FailureMessage has the errors of the test.
	FailureMessage string
}

func (l *serviceResult) cells() []string {
	verdict := "-"
	if l.DecidedAfter != "" {
		verdict = l.DetectedAfter + ", " + l.DecidedAfter
	}
	ended := fmt.Sprint(l.ClosedToVictim)
	if l.ClosedToUnknownPods > 0 {
		ended += fmt.Sprintf(" (and %d to unknown pods)", l.ClosedToUnknownPods)
	}
	return []string{
		l.Service, l.Fault, fmt.Sprint(l.VictimClients), verdict, l.RecoveredAfter, ended, fmt.Sprint(l.ClosedToOtherPods), strings.Join(l.Failovers, "; "), strings.TrimSpace(l.HealthyAgainAfter + " " + l.FailureMessage), l.ReadinessOutcome,
	}
}

func (l *serviceResult) text() string { return strings.Join(l.cells(), " | ") }

// servicesReport collects the results of all services for the tables. The tests of the services run in
// parallel.
type servicesReport struct {
	mu      sync.Mutex
	results []serviceResult
	// baselineOutcomes has the results without Rollcall, by fault and by the name of the probe's kind.
	baselineOutcomes map[string]map[string]string
	// floodResults has the effects of floods, with and without Rollcall.
	floodResults []floodResult
}

type floodResult struct {
	label string
	clientImpact
}

func (r *servicesReport) add(l serviceResult) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.results = append(r.results, l)
	// The sort is stable, so the results of one service stay in order.
	slices.SortStableFunc(r.results, func(a, b serviceResult) int {
		return cmp.Compare(slices.Index(serviceProtocols, service.Protocol(a.Service)), slices.Index(serviceProtocols, service.Protocol(b.Service)))
	})
}

func (r *servicesReport) addBaselineOutcome(fault string, kind probeKind, text string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.baselineOutcomes == nil {
		r.baselineOutcomes = map[string]map[string]string{}
	}
	if r.baselineOutcomes[fault] == nil {
		r.baselineOutcomes[fault] = map[string]string{}
	}
	r.baselineOutcomes[fault][kind.name] = text
}

func (r *servicesReport) addFloodResult(label string, impact clientImpact) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.floodResults = append(r.floodResults, floodResult{label, impact})
}

var servicesTableHeader = []string{
	"service", "fault of one pod of three", "clients on it", "detected, decided after", "90 % of them have answers again after", "closed connections to this pod",
	"to other pods", "Failover", "healthy again after the repair", "its tcpSocket readiness",
}

// publish writes the tables that have results.
func (r *servicesReport) publish(t *testing.T) {
	t.Helper()
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.results) > 0 {
		rows := [][]string{servicesTableHeader}
		for i := range r.results {
			rows = append(rows, r.results[i].cells())
		}
		publishResults(t, "services", markdownTable(rows), r.docsTable())
	}
	if len(r.baselineOutcomes) > 0 {
		publishResults(t, "kubernetes", r.comparisonTable(), "")
	}
	if len(r.floodResults) > 0 {
		publishResults(t, "floods", r.floodTable(), r.floodTable())
	}
}

// comparisonTable returns a table that compares the results with and without Rollcall.
func (r *servicesReport) comparisonTable() string {
	rows := [][]string{{"HTTP: one pod of three", "Rollcall"}}
	for _, k := range probeKinds {
		rows[0] = append(rows[0], k.description)
	}
	for _, f := range serviceFaults {
		if r.baselineOutcomes[f.name] == nil {
			continue
		}
		cells := []string{f.name, r.httpOutcome(f.name)}
		for _, k := range probeKinds {
			cells = append(cells, cmp.Or(r.baselineOutcomes[f.name][k.name], "-"))
		}
		rows = append(rows, cells)
	}
	return markdownTable(rows)
}

// docsTable returns the table for the documentation. It shows after which time clients have answers again, for
// each protocol with Rollcall, and for HTTP without Rollcall.
func (r *servicesReport) docsTable() string {
	rows := [][]string{{"fault of one pod"}}
	for _, protocol := range serviceProtocols {
		rows[0] = append(rows[0], string(protocol))
	}
	for _, k := range probeKinds {
		rows[0] = append(rows[0], "http, only "+k.description)
	}
	for _, f := range serviceFaults {
		cells := []string{f.name}
		for _, protocol := range serviceProtocols {
			at := slices.IndexFunc(r.results, func(l serviceResult) bool { return l.Service == string(protocol) && l.Fault == f.name })
			if at < 0 {
				cells = append(cells, "-")
				continue
			}
			cells = append(cells, r.results[at].RecoveredAfter)
		}
		for _, k := range probeKinds {
			_, answers, _ := strings.Cut(r.baselineOutcomes[f.name][k.name], "answers ")
			cells = append(cells, cmp.Or(strings.TrimPrefix(answers, "after "), "-"))
		}
		rows = append(rows, cells)
	}
	return markdownTable(rows)
}

// httpOutcome returns the result with Rollcall for a fault of the HTTP service.
func (r *servicesReport) httpOutcome(fault string) string {
	for i := range r.results {
		if l := &r.results[i]; l.Service == string(service.HTTP) && l.Fault == fault && l.RecoveredAfter != "" {
			return "decided after " + l.DecidedAfter + "; answers after " + l.RecoveredAfter
		}
	}
	return "-"
}

func (r *servicesReport) floodTable() string {
	rows := [][]string{{"all three overloaded by load", "restarts", "closed connections", "failed requests", "answers"}}
	for _, l := range r.floodResults {
		rows = append(rows, []string{l.label, fmt.Sprint(l.Restarts), fmt.Sprint(l.ClosedConnections), fmt.Sprint(l.FailedRequests), fmt.Sprint(l.Answers)})
	}
	return markdownTable(rows)
}

// markdownTable returns a Markdown table. The first row is the header.
func markdownTable(rows [][]string) string {
	var b strings.Builder
	for i, cells := range rows {
		b.WriteString("| " + strings.Join(cells, " | ") + " |\n")
		if i == 0 {
			b.WriteString("|" + strings.Repeat("---|", len(cells)) + "\n")
		}
	}
	return b.String()
}
