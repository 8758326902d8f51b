package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/rollcall-dev/rollcall/hack/docs/section"
)

// faultResult is a row of the table of faults.
type faultResult struct {
	Fault string
	// Observations are what `kubectl get presence` showed, and when.
	Observations []string
	// Failovers are the results of the Failovers.
	Failovers []string
	// WronglyOffline is the number of clients that were marked offline although they were running.
	WronglyOffline int
	// ReadyAgainAfter is how long it took until everything was Ready after the fault was repaired.
	ReadyAgainAfter string
	// KubernetesReactions are what Kubernetes itself noticed, and when.
	KubernetesReactions []string
	// FailureMessage is why the test failed. It is empty if the test passed.
	FailureMessage string
}

func (l *faultResult) addObservation(format string, args ...any) {
	l.Observations = append(l.Observations, fmt.Sprintf(format, args...))
}

func (l *faultResult) addKubernetesReaction(format string, args ...any) {
	l.KubernetesReactions = append(l.KubernetesReactions, fmt.Sprintf(format, args...))
}

func (l faultResult) cells() []string {
	return []string{
		l.Fault, strings.Join(l.Observations, "; "), strings.Join(l.Failovers, "; "), fmt.Sprint(l.WronglyOffline), strings.TrimSpace(l.ReadyAgainAfter + " " + l.FailureMessage), strings.Join(l.KubernetesReactions, "; "),
	}
}

func (l faultResult) text() string { return strings.Join(l.cells(), " | ") }

// benchmarksPage is the page in the documentation that has the results.
const benchmarksPage = "../../docs/contributing/benchmarks.md"

// faultReport is the table of all faults.
type faultReport struct{ results []faultResult }

// publish writes the table of all faults. The documentation only gets the faults that Rollcall had to detect.
func (r *faultReport) publish(t *testing.T) {
	t.Helper()
	if len(r.results) == 0 {
		return
	}
	all := [][]string{{"fault", "what `kubectl get presence` said, and when", "Failovers", "wrongly Offline", "all Ready again, after it was mended", "plain Kubernetes meanwhile"}}
	for _, l := range r.results {
		all = append(all, l.cells())
	}
	publishResults(t, "faults", markdownTable(all), r.docsTable())
}

var (
	detectedAfterPattern = regexp.MustCompile(`(?:OVERLOADED 1|DEAD 1|Dead) after ([0-9.]+ s)`)
	clientsMovedPattern  = regexp.MustCompile(`(?:all clients moved|all clients online again) after ([0-9.]+ s)`)
)

func (r *faultReport) docsTable() string {
	rows := [][]string{{"fault", "detected after", "clients moved after", "plain Kubernetes"}}
	offline := 0
	for _, l := range r.results {
		offline += l.WronglyOffline
		observations := strings.Join(l.Observations, "; ")
		found, moved := detectedAfterPattern.FindStringSubmatch(observations), clientsMovedPattern.FindStringSubmatch(observations)
		if found != nil && moved != nil {
			rows = append(rows, []string{l.Fault, found[1], moved[1], strings.Join(l.KubernetesReactions, "; ")})
		}
	}
	return markdownTable(rows) + fmt.Sprintf("\nClients wrongly marked offline in all %d faults: %d.\n", len(r.results), offline)
}

// publishResults writes fullText into a file. With the flag -docs, it also writes docsText into the section
// of the documentation with the same name, unless docsText is empty.
func publishResults(t *testing.T, name, fullText, docsText string) {
	t.Helper()
	t.Log("\n" + fullText)
	if err := os.WriteFile(filepath.Join(*outputDir, name+".md"), []byte(fullText), 0o644); err != nil {
		t.Error(err)
	}
	if !*updateDocs || docsText == "" {
		return
	}
	if err := section.Write(benchmarksPage, name, docsText); err != nil {
		t.Error(err)
	}
}
