package main

import (
	"regexp"
	"slices"
	"strings"
)

// An exception names files that some steps don't depend on.
type exception struct {
	files           *regexp.Regexp
	unaffectedSteps []string
}

func onlyFor(files string, steps ...string) exception {
	all := []string{"docs", "guides", "heartbeats", "cilium", "cases"}
	return exception{regexp.MustCompile(files), slices.DeleteFunc(all, func(step string) bool { return slices.Contains(steps, step) })}
}

func forNoStep(files string) exception { return onlyFor(files) }

// The first exception that matches a file applies. Any other file is an input of all steps, so a new one can't be
// forgotten.
var exceptions = []exception{
	// The test files directly in test/e2e are drivers, apart from two unit tests.
	forNoStep(`^test/e2e/(fault|timeline_dead_nodes)_test\.go$`),
	onlyFor(`^test/e2e/(docs|runbooks)_test\.go$|^test/docs/(commands|runbooks)\.go$`, "docs"),
	onlyFor(`^test/e2e/(guides|stacks)_test\.go$`, "guides"),
	onlyFor(`^test/e2e/[^/]+\.go$`, "docs", "guides", "heartbeats"),

	forNoStep(`_test\.go$|/testdata/|\.md$`),
	onlyFor(`^docs/examples/deletion-cost/rbac\.yaml$`, "docs"),
	onlyFor(`^docs/examples/stacks/|^test/e2e/programs/deadlocks/`, "guides"),
	forNoStep(`^(\.ci/|\.github/|\.golangci\.yml$|\.goreleaser\.yaml$|docs/assets/|docs/examples/(browser|failover|watcher)/|docs/examples/.*\.go$)`),
	forNoStep(`^hack/(align|bench|bench-adaptive|browser-example|chart|clients|databases|demo|docs|fuzz|image-tests|kernel-tests|measure|sim|testrun|tools)(/|$)`),
	forNoStep(`^test/(busy|chart|clients|cost|databases|engines|failstatic|fewnodes|harness|history|image|installation|monitoring|nat|page|release|rules|servers|sim|testsize|versions|watched)/`),
	forNoStep(`^test/controlplane/[^/]+$|^test/e2e/(soak|programs/soak|steps)/`),

	onlyFor(`^test/e2e/capture/|^test/crowd/`, "docs", "guides", "heartbeats"),
	onlyFor(`^test/e2e/cases/|^hack/released/|^test/released/`, "cilium", "cases"),
}

func isInput(file, step string) bool {
	i := slices.IndexFunc(exceptions, func(e exception) bool { return e.files.MatchString(file) })
	return i < 0 || !slices.Contains(exceptions[i].unaffectedSteps, step)
}

// driverPattern matches the files that choose which pages a step executes.
var driverPattern = regexp.MustCompile(`^test/e2e/.*\.go$|^test/docs/commands\.go$`)

// namesPage reports whether Go source has a page's path as a string, with or without the directory docs.
func namesPage(source, page string) bool {
	return strings.Contains(source, `"`+page+`"`) || strings.Contains(source, `"`+strings.TrimPrefix(page, "docs/")+`"`)
}
