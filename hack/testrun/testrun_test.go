package main

import (
	"errors"
	"go/ast"
	"go/parser"
	"go/token"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
)

func writeFile(t *testing.T, path, content string) {
	t.Helper()
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
}

// enterExampleModule creates a module with one package, test/e2e. Its TestExample has the given body.
func enterExampleModule(t *testing.T, body string) {
	t.Helper()
	t.Chdir(t.TempDir())
	writeFile(t, "go.mod", "module "+strings.TrimSuffix(modulePrefix, "/")+"\n\ngo 1.27\n")
	writeFile(t, "test/e2e/example_test.go", `package e2e
		import ("os"; "testing")
		func TestPasses(t *testing.T) { t.Log("chatter", os.Args) }
		func TestExample(t *testing.T) { `+body+` }`)
}

// runExample runs the real `go test`, and returns what the report prints.
func runExample(isCI bool) (string, error) {
	var console strings.Builder
	r := &report{console: &console, log: io.Discard, isCI: isCI}
	err := testAll([]group{{packages: []string{"./..."}}}, r)
	err = errors.Join(err, r.finish())
	return console.String(), err
}

func TestRunReportsFailuresAndSkips(t *testing.T) {
	const leftOut = "Left out on this machine:\n  no browser\n      test/e2e: TestExample"
	for _, c := range []struct {
		name, body, wantOutput string
		isCI, mustFail         bool
	}{
		{name: "a package that passes has the usual line", isCI: true, wantOutput: "ok  \t" + modulePrefix + "test/e2e\t"},
		{name: "tests collect garbage as the product does", body: `if os.Getenv("GOGC") != "" { t.Fail() }`, wantOutput: "ok  "},
		{name: "a skip is listed", body: `t.Log("looking"); t.Skip("no browser")`, wantOutput: leftOut},
		{name: "a skip fails CI", body: `t.Skip("no browser")`, isCI: true, mustFail: true, wantOutput: leftOut},
		{name: "a subtest's skip without a reason fails CI", body: `t.Run("a", (*testing.T).SkipNow)`, isCI: true, mustFail: true, wantOutput: "TestExample/a"},
		{name: "CI accepts a test of another target", body: `t.Skip("run make e2e")`, isCI: true, wantOutput: "Left to other commands:\n  make e2e\n"},
		{name: "that target must cover the package", body: `t.Skip("run make test-kernel")`, isCI: true, mustFail: true, wantOutput: "Left out"},
		{name: "a failure is shown", body: `t.Error("wrong sum")`, mustFail: true, wantOutput: "wrong sum"},
		{name: "a test that never ends is shown", body: `t.Log("last words"); os.Exit(3)`, mustFail: true, wantOutput: "last words"},
		{name: "the compiler's error is shown", body: `typo()`, mustFail: true, wantOutput: "undefined: typo"},
	} {
		t.Run(c.name, func(t *testing.T) {
			enterExampleModule(t, c.body)
			out, err := runExample(c.isCI)
			if c.mustFail != (err != nil) {
				t.Errorf("got the error %v, want a failure: %t", err, c.mustFail)
			}
			if !strings.Contains(out, c.wantOutput) || strings.Contains(out, "chatter") {
				t.Errorf("got %q, want %q and nothing of the test that passes", out, c.wantOutput)
			}
		})
	}
}

func TestSkippedTestRunsOnceItsProgramIsInstalled(t *testing.T) {
	program := filepath.Join(t.TempDir(), "browser")
	enterExampleModule(t, "if _, err := os.Stat(`"+program+"`); err != nil { t.Skip(err) }")
	if out, err := runExample(false); err != nil || !strings.Contains(out, "Left out") {
		t.Fatalf("without the program: got %q and the error %v, want a skip", out, err)
	}
	writeFile(t, program, "")
	if out, err := runExample(false); err != nil || strings.Contains(out, "Left out") {
		t.Errorf("with the program: got %q and the error %v, want no skip", out, err)
	}
}

func TestOnlyConcurrentPackagesGetTheRaceDetector(t *testing.T) {
	concurrent, sequential := []string{modulePrefix + "server/session"}, []string{modulePrefix + "decision/policy"}
	for detectsRaces, want := range map[bool][]group{
		true: {
			{packages: solitaryPackages, detectsRaces: true, packagesAtOnce: 1},
			{packages: concurrent, detectsRaces: true, packagesAtOnce: 4},
			{packages: sequential, isSequential: true},
		},
		false: {
			{packages: slices.Concat(concurrent, solitaryPackages), packagesAtOnce: 4},
			{packages: sequential, isSequential: true},
		},
	} {
		got, err := groupPackages(slices.Concat(concurrent, sequential, solitaryPackages), options{detectsRaces: detectsRaces})
		if err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("-race=%t: got %+v and the error %v, want %+v", detectsRaces, got, err, want)
		}
	}
}

func TestGroupsWithTimeLimitsRunInOrder(t *testing.T) {
	// The second package doesn't exist before the first one has run.
	enterExampleModule(t, `os.Rename("../waiting", "../second")`)
	writeFile(t, "test/waiting/second_test.go", "package second")
	var console strings.Builder
	groups := []group{{packages: []string{"./test/e2e"}}, {packages: []string{"./test/second"}}}
	if err := testAll(groups, &report{console: &console, log: io.Discard, isCI: true}); err != nil {
		t.Errorf("%v:\n%s", err, &console)
	}
}

func TestPackagesWithoutRaceDetectorStartNoGoroutine(t *testing.T) {
	files := token.NewFileSet()
	checkFile := func(path string, _ fs.DirEntry, err error) error {
		if err != nil || filepath.Ext(path) != ".go" {
			return err
		}
		file, err := parser.ParseFile(files, path, nil, parser.SkipObjectResolution)
		if err != nil {
			return err
		}
		for node := range ast.Preorder(file) {
			if startsGoroutine(node) {
				t.Errorf("%s starts a goroutine: remove its directory from sequentialTrees", files.Position(node.Pos()))
			}
		}
		return nil
	}
	for _, tree := range sequentialTrees {
		if err := filepath.WalkDir(filepath.Join("../..", tree), checkFile); err != nil {
			t.Error(err)
		}
	}
}

func startsGoroutine(node ast.Node) bool {
	switch node := node.(type) {
	case *ast.GoStmt:
		return true
	case *ast.SelectorExpr:
		return node.Sel.Name == "Go" || node.Sel.Name == "AfterFunc"
	}
	return false
}
