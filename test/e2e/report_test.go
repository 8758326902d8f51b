package e2e

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/rollcall-dev/rollcall/test/results"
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
	join := func(parts []string) string {
		return cmp.Or(strings.TrimSpace(strings.Join(parts, "; ")), "not recorded")
	}
	return []string{
		l.Fault, join(l.Observations), join(l.Failovers), fmt.Sprint(l.WronglyOffline), join([]string{l.ReadyAgainAfter + " " + l.FailureMessage}), join(l.KubernetesReactions),
	}
}

func (l faultResult) text() string { return strings.Join(l.cells(), " | ") }

// faultReport is the table of all faults.
type faultReport struct{ results []faultResult }

// publish writes the table of all faults.
func (r *faultReport) publish(t *testing.T) {
	t.Helper()
	all := [][]string{{"fault", "what `kubectl get presence` said, and when", "Failovers", "wrongly Offline", "all Ready again, after it was mended", "plain Kubernetes meanwhile"}}
	for _, l := range r.results {
		all = append(all, l.cells())
	}
	publishResults(t, "heartbeat-faults", "make e2e-all", results.Table(all))
}

// publishResults writes a table into the directory of the logs. With the flag -publish, it also replaces the one in
// test/results. command is what a reader runs for that.
func publishResults(t *testing.T, name, command, text string) {
	t.Helper()
	t.Log("\n" + text)
	err := os.WriteFile(filepath.Join(*outputDir, name+".md"), []byte(text), 0o644)
	if *publishes {
		err = errors.Join(err, results.Write(name, command, text))
	}
	if err != nil {
		t.Error(err)
	}
}
