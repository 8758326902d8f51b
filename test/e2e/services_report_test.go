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

// serviceLine is a line of the table of services.
type serviceLine struct {
	Service, Fault string
	// On is the number of clients that the hung pod had.
	On int
	// Detected and Decided are the times from the fault until the Failover's detectedAt and decidedAt.
	Detected, Decided string
	// Answered is the time from the fault until 90 % of the pod's clients had answers again. If no
	// clients were moved, it says why.
	Answered string
	// Ended counts closed connections to the hung pod, and Wrongly those to other pods. Unknown counts
	// connections that were closed before the first answer, so their pod is unknown.
	Ended, Wrongly, Unknown int
	Failovers               []string
	// Again is the time until everything was healthy after the fault was repaired.
	Again string
	// Readiness says when the pod's readiness probe failed.
	Readiness string
	// Failed has the errors of the test.
	Failed string
}

func (l *serviceLine) cells() []string {
	verdict := "-"
	if l.Decided != "" {
		verdict = l.Detected + ", " + l.Decided
	}
	ended := fmt.Sprint(l.Ended)
	if l.Unknown > 0 {
		ended += fmt.Sprintf(" (and %d to unknown pods)", l.Unknown)
	}
	return []string{
		l.Service, l.Fault, fmt.Sprint(l.On), verdict, l.Answered, ended, fmt.Sprint(l.Wrongly), strings.Join(l.Failovers, "; "), strings.TrimSpace(l.Again + " " + l.Failed), l.Readiness,
	}
}

func (l *serviceLine) text() string { return strings.Join(l.cells(), " | ") }

// servicesReport collects the results of all services for the tables. The tests of the services run in
// parallel.
type servicesReport struct {
	mu    sync.Mutex
	lines []serviceLine
	// plain has the results without Rollcall, by fault and by the name of the probe's kind.
	plain map[string]map[string]string
	// tolls has the effects of floods, with and without Rollcall.
	tolls []tollLine
}

type tollLine struct {
	who string
	toll
}

func (r *servicesReport) add(l serviceLine) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.lines = append(r.lines, l)
	// The sort is stable, so the lines of one service stay in order.
	slices.SortStableFunc(r.lines, func(a, b serviceLine) int {
		return cmp.Compare(slices.Index(speeches, service.Protocol(a.Service)), slices.Index(speeches, service.Protocol(b.Service)))
	})
}

func (r *servicesReport) addPlain(fault string, kind probeKind, text string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.plain == nil {
		r.plain = map[string]map[string]string{}
	}
	if r.plain[fault] == nil {
		r.plain[fault] = map[string]string{}
	}
	r.plain[fault][kind.name] = text
}

func (r *servicesReport) addToll(who string, cost toll) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.tolls = append(r.tolls, tollLine{who, cost})
}

var servicesHead = []string{
	"service", "fault of one pod of three", "clients on it", "detected, decided after", "90 % of them have answers again after", "closed connections to this pod",
	"to other pods", "Failover", "healthy again after the repair", "its tcpSocket readiness",
}

// write publishes the tables that have results.
func (r *servicesReport) write(t *testing.T) {
	t.Helper()
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.lines) > 0 {
		rows := [][]string{servicesHead}
		for i := range r.lines {
			rows = append(rows, r.lines[i].cells())
		}
		publish(t, "services", table(rows), r.brief())
	}
	if len(r.plain) > 0 {
		publish(t, "kubernetes", r.beside(), "")
	}
	if len(r.tolls) > 0 {
		publish(t, "floods", r.floods(), r.floods())
	}
}

// beside returns a table that compares the results with and without Rollcall.
func (r *servicesReport) beside() string {
	rows := [][]string{{"HTTP: one pod of three", "Rollcall"}}
	for _, k := range probeKinds {
		rows[0] = append(rows[0], k.what)
	}
	for _, f := range serviceFaults {
		if r.plain[f.name] == nil {
			continue
		}
		cells := []string{f.name, r.moved(f.name)}
		for _, k := range probeKinds {
			cells = append(cells, cmp.Or(r.plain[f.name][k.name], "-"))
		}
		rows = append(rows, cells)
	}
	return table(rows)
}

// brief returns the table for the documentation. It shows after which time clients have answers again, for
// each protocol with Rollcall, and for HTTP without Rollcall.
func (r *servicesReport) brief() string {
	rows := [][]string{{"fault of one pod"}}
	for _, speech := range speeches {
		rows[0] = append(rows[0], string(speech))
	}
	for _, k := range probeKinds {
		rows[0] = append(rows[0], "http, only "+k.what)
	}
	for _, f := range serviceFaults {
		cells := []string{f.name}
		for _, speech := range speeches {
			at := slices.IndexFunc(r.lines, func(l serviceLine) bool { return l.Service == string(speech) && l.Fault == f.name })
			if at < 0 {
				cells = append(cells, "-")
				continue
			}
			cells = append(cells, r.lines[at].Answered)
		}
		for _, k := range probeKinds {
			_, answers, _ := strings.Cut(r.plain[f.name][k.name], "answers ")
			cells = append(cells, cmp.Or(strings.TrimPrefix(answers, "after "), "-"))
		}
		rows = append(rows, cells)
	}
	return table(rows)
}

// moved returns the result with Rollcall for a fault of the HTTP service.
func (r *servicesReport) moved(fault string) string {
	for i := range r.lines {
		if l := &r.lines[i]; l.Service == string(service.HTTP) && l.Fault == fault && l.Answered != "" {
			return "decided after " + l.Decided + "; answers after " + l.Answered
		}
	}
	return "-"
}

// floods returns the table with the effects of floods.
func (r *servicesReport) floods() string {
	rows := [][]string{{"all three overloaded by load", "restarts", "closed connections", "failed requests", "answers"}}
	for _, l := range r.tolls {
		rows = append(rows, []string{l.who, fmt.Sprint(l.Restarts), fmt.Sprint(l.Ended), fmt.Sprint(l.Failed), fmt.Sprint(l.Answered)})
	}
	return table(rows)
}

// table returns a Markdown table. The first row is the header.
func table(rows [][]string) string {
	var b strings.Builder
	for i, cells := range rows {
		b.WriteString("| " + strings.Join(cells, " | ") + " |\n")
		if i == 0 {
			b.WriteString("|" + strings.Repeat("---|", len(cells)) + "\n")
		}
	}
	return b.String()
}
