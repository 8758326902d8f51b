package docs_test

import (
	"os"
	"slices"
	"strings"
	"testing"

	"sigs.k8s.io/yaml"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/test/docs"
)

// A shownTable is the output of kubectl get on a page.
type shownTable struct {
	page, command string
	columns       []string
}

// shownTables finds the lines that begin with "$ kubectl get". The line after each has the columns.
func shownTables(blocks []docs.CodeBlock) (tables []shownTable) {
	for _, b := range blocks {
		lines := strings.Split(b.Code, "\n")
		for i, line := range lines {
			if strings.HasPrefix(line, "$ kubectl get ") {
				tables = append(tables, shownTable{b.Page, strings.TrimPrefix(line, "$ "), strings.Fields(lines[i+1])})
			}
		}
	}
	return tables
}

// exampleEvent gives kubectl get events something to list, because kubectl prints no columns otherwise.
const exampleEvent = `
apiVersion: v1
kind: Event
metadata: {name: drained, namespace: rollcall-system}
involvedObject: {apiVersion: rollcall.dev/v1alpha1, kind: Failover, name: drained, namespace: rollcall-system}
reason: FailoverSucceeded
type: Normal
action: Failover
eventTime: "2026-01-01T00:00:00.000000Z"
reportingComponent: test
reportingInstance: test
`

func TestShownColumnsAreTheRealOnes(t *testing.T) {
	runShell := shellWithInstallation(t)
	runShell("kubectl apply -f -", exampleEvent)
	var inReadme []string
	for _, table := range shownTables(readCodeBlocks(t)) {
		header, _, _ := strings.Cut(runShell(table.command, ""), "\n")
		if columns := strings.Fields(header); !slices.Equal(table.columns, columns) {
			t.Errorf("%s shows the columns %v, but %s prints %v", table.page, table.columns, table.command, columns)
		}
		if table.page == "README.md" {
			inReadme = append(inReadme, strings.Fields(table.command)[2])
		}
	}
	if want := []string{"presence", "failovers"}; !slices.Equal(inReadme, want) {
		t.Errorf("the README shows the output for %v, want %v", inReadme, want)
	}
}

// shownFailover returns the complete Failover that the reference links to. It fails if a field doesn't exist.
func shownFailover(t *testing.T) (failover v1alpha1.Failover) {
	t.Helper()
	text, err := os.ReadFile(repoRoot + "/docs/examples/failover/ended.yaml")
	must(t, err)
	must(t, yaml.UnmarshalStrict(text, &failover))
	return failover
}

func TestShownFailoverHasOnlyRealFields(t *testing.T) {
	if shownFailover(t).Status.CompletedAt == nil {
		t.Error("the shown Failover hasn't ended")
	}
}
