package chart

import (
	"encoding/json"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/rollcall-dev/rollcall/test/controlplane"
	"github.com/rollcall-dev/rollcall/test/harness"
	"github.com/rollcall-dev/rollcall/test/testsize"
)

// otherDefaultsCommit is release 0.7.0. Its chart has the full profile and no severer by default, and ignores the label.
const otherDefaultsCommit = "42ebdcb52ce1c97ebac529735f36f86469fc775c"

// chartWithOtherDefaults returns a directory with the chart of otherDefaultsCommit.
func chartWithOtherDefaults(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	extract := exec.CommandContext(t.Context(), "sh", "-c", `git -C ../.. archive "$0" charts/rollcall | tar -xC "$1"`, otherDefaultsCommit, dir)
	if out, err := extract.CombinedOutput(); err != nil {
		t.Fatalf("reading the chart of 0.7.0, which needs the history of the repository: %v\n%s", err, out)
	}
	return filepath.Join(dir, "charts", "rollcall")
}

// release is a Helm release in a namespace of its own.
type release struct {
	namespace string
	helm      func(args ...string) string
}

func installRelease(t *testing.T, chart string, args ...string) release {
	t.Helper()
	c, namespace := newTestCluster(t), controlplane.ForTest(t).CreateNamespace(t, "upgraded")
	r := release{namespace, c.helmRunner(t, namespace)}
	r.helm(append([]string{"install", "rollcall", chart}, args...)...)
	return r
}

// upgrade upgrades the release to today's chart, and returns its objects and notes.
func (r release) upgrade(t *testing.T, args ...string) (objects renderedObjects, notes string) {
	t.Helper()
	var result struct {
		Manifest string
		Info     struct{ Notes string }
	}
	out := r.helm(append([]string{"upgrade", "rollcall", requireHelm(t).ChartDir(), "--output=json"}, args...)...)
	if err := json.Unmarshal([]byte(out), &result); err != nil {
		t.Fatal(err)
	}
	return parseManifests(t, result.Manifest), result.Info.Notes
}

func (r release) uninstall() { r.helm("uninstall", "rollcall", "--no-hooks") }

// serverDryRun lets Helm look at the cluster, and change nothing.
const serverDryRun = "--dry-run=server"

func TestUpgradeFromOtherDefaultsKeepsWhatTheInstallationHas(t *testing.T) {
	old := chartWithOtherDefaults(t)
	oldRecommended := []string{"--values", filepath.Join(old, "recommended.yaml")}
	const allSettings = `{"failover":{"handover":"HTTP","handoverToLastPod":true,"moveSessions":true,"onErrors":true,"onSlowAnswers":true},"followEndpoints":{}}`
	for _, tt := range []struct {
		name string
		// before are the values for the old chart. after are the same for today's, if they differ.
		before, after  []string
		want, settings string
		isQuick        bool
	}{
		{name: "the defaults", want: "full", isQuick: true},
		{name: "the small profile", before: []string{"--set", smallProfile}, want: "small severer podStatus"},
		{name: "recommended.yaml", before: oldRecommended, after: []string{"--values", recommendedFile}, want: "small" + allForTheLabel + " podStatus", settings: allSettings},
		{
			name: "without handover", want: "small severer labels", settings: `{"failover":{"onErrors":true,"onSlowAnswers":true}}`,
			before: []string{"--values", writeValuesFile(t, `{profile: small, agent: {sever: {enabled: true}}, controller: {watchServices: true,
  derivedSettings: {failover: {onErrors: true, onSlowAnswers: true}}, nodeFailover: Advise, readinessGates: false}}`)},
		},
		{
			name: "without the severer", want: "full labels",
			before: []string{"--values", writeValuesFile(t, `{profile: full, agent: {sever: {enabled: false}},
  controller: {watchServices: true, nodeFailover: Advise, readinessGates: false}}`)},
		},
	} {
		t.Run(tt.name, func(t *testing.T) {
			if !tt.isQuick {
				testsize.RequireFull(t)
			}
			createDefaultStorageClass(t)
			r := installRelease(t, old, tt.before...)
			defer r.uninstall()
			if tt.after == nil {
				tt.after = tt.before
			}
			// The last but one really upgrades, so the last starts from today's chart.
			for _, args := range [][]string{slices.Concat(tt.after, []string{serverDryRun}), {"--reuse-values", serverDryRun}, {"--reset-then-reuse-values", serverDryRun}, {"--reset-values"}, {serverDryRun}} {
				objects, _ := r.upgrade(t, args...)
				if got := objects.features(t); got != tt.want {
					t.Errorf("after an upgrade with %v, the installation has %q, want %q", args, got, tt.want)
				}
				want := tt.settings
				if args[0] == "--reuse-values" { // Helm then ignores the defaults that the chart has gained
					want = strings.Replace(want, `"moveSessions":true,`, "", 1)
				}
				if got := derivedSettings(objects.controllerArgs(t)); got != want {
					t.Errorf("after an upgrade with %v, labelled Services have the settings %q, want %q", args, got, want)
				}
			}
		})
	}
}

func TestUpgradeFromOtherDefaultsChangesWhatTheUserAsksFor(t *testing.T) {
	testsize.RequireFull(t)
	createDefaultStorageClass(t)
	r := installRelease(t, chartWithOtherDefaults(t))
	defer r.uninstall()
	for flag, want := range map[string]string{
		"--values=" + recommendedFile:         "full" + allForTheLabel,
		"--set=profile=small":                 "small",
		"--set=agent.sever.enabled=true":      "full severer",
		"--set=agent.sever.handover=true":     "full severer hostPID",
		"--set=controller.watchServices=true": "full labels hook",
	} {
		if objects, _ := r.upgrade(t, "--reset-then-reuse-values", flag, serverDryRun); objects.features(t) != want {
			t.Errorf("after an upgrade with %s, the installation has %q, want %q", flag, objects.features(t), want)
		}
	}
}

func TestEachUpgradeKeepsTheChoicesOfEarlierOnes(t *testing.T) {
	testsize.RequireFull(t)
	createDefaultStorageClass(t)
	r := installRelease(t, requireHelm(t).ChartDir(), "--set", "observeOnly=true")
	defer r.uninstall()
	for _, step := range []struct{ values, want, inNotes string }{
		{"server.replicas=5", "small" + allForTheLabel, "don't use your values of server.replicas"},
		{"profile=full,controller.readinessGates=true", "full" + allForTheLabel + " podStatus", "set controller.readinessGates=false"},
		{"agent.sever.handover=false", "full severer labels hook podStatus", "changes the settings of labelled Services"},
		{"controller.readinessGates=false,controller.preStopSeconds=0", "full severer labels", "Handover is off"},
		{"agent.sever.enabled=false,controller.watchServices=false", "full", "The severer is off"},
		{"logLevel=debug", "full", "The label rollcall.dev/mode does nothing"},
	} {
		objects, notes := r.upgrade(t, "--set", step.values)
		if got := objects.features(t); got != step.want || !strings.Contains(notes, step.inNotes) {
			t.Fatalf("after an upgrade with %s, the installation has %q, want %q, and %q in these notes:\n%s", step.values, got, step.want, step.inNotes, notes)
		}
	}
}

// The small profile of 0.7.0 created the Presence in this mode, and no value shows that.
func TestUpgradeSaysThatTheModeForNodesStaysAutomatic(t *testing.T) {
	testsize.RequireFull(t)
	r := installRelease(t, chartWithOtherDefaults(t), "--set", smallProfile)
	defer r.uninstall()
	c, nodes := newTestCluster(t), parsePresence(t, r.namespace, "nodes", "{nodes: {failover: {mode: Automatic}}}")
	nodes.SetLabels(map[string]string{"rollcall.dev/installation": r.namespace})
	harness.Eventually(t, "the API server accepts the Presence", func() bool { return c.apply(t, nodes) == nil })
	for values, want := range map[string]bool{"logLevel=info": true, "controller.nodeFailover=Advise": false} {
		if _, notes := r.upgrade(t, "--set", values, serverDryRun); strings.Contains(notes, "The mode for nodes is Automatic") != want {
			t.Errorf("with %s, the notes must name the mode Automatic: %v\n%s", values, want, notes)
		}
	}
}

// createDefaultStorageClass lets the full profile be installed without values, until the test ends.
func createDefaultStorageClass(t *testing.T) {
	t.Helper()
	c, class := newTestCluster(t), parseManifests(t, `{apiVersion: storage.k8s.io/v1, kind: StorageClass, provisioner: example.com/disk,
  metadata: {name: default, annotations: {storageclass.kubernetes.io/is-default-class: "true"}}}`)[0]
	if err := c.apply(t, class); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.deleteObject(t, class) })
}
