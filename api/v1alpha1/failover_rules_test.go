package v1alpha1_test

import (
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

// The messages of the validation rules in failover_types.go.
const (
	msgImmutable    = "the spec of a Failover is immutable: delete the Failover, which cancels it, and create another one"
	msgSelfTarget   = "spec.targets must not contain spec.server, whose clients are moved away: remove it from the targets"
	msgWeights      = "spec.targets needs a server with a weight above 0: add one, or leave out spec.targets so that the controller chooses"
	msgPresence     = "spec.presence must be the name of a servers Presence in this namespace"
	msgServer       = "spec.server must be the name of a pod in this namespace, such as server-2"
	msgTargetServer = "targets.server must be the name of a pod in this namespace, such as server-1"
)

var failoverCreateCases = []struct {
	name string
	spec string
	want []validationError // empty: accepted
}{
	{"a Presence and a server are enough", `{presence: servers, server: server-2}`, nil},
	{"names of pods may hold dots", `{presence: servers.im, server: server.im-2}`, nil},
	{"a Failover without a server is refused", `{presence: servers, server: ""}`, []validationError{{"spec.server", msgServer}}},
	{"a Failover without a Presence is refused", `{presence: "", server: server-2}`, []validationError{{"spec.presence", msgPresence}}},
	{"a slash in a server's name is refused", `{presence: servers, server: im/server-2}`, []validationError{{"spec.server", msgServer}}},
	{"a slash in a Presence's name is refused", `{presence: im/servers, server: server-2}`, []validationError{{"spec.presence", msgPresence}}},
	{"a slash in a target's name is refused", `{presence: servers, server: server-2, targets: [{server: a/b, weight: 1}]}`, []validationError{{"spec.targets[0].server", msgTargetServer}}},
	{"a reason that doesn't exist is refused", `{presence: servers, server: server-2, reason: Bored}`, []validationError{{"spec.reason", `supported values: "Overloaded", "Dead", "Returned", "Rebalance", "Drain", "Stuck", "Slow", "Surplus"`}}},
	{"a surplus with keep is accepted", `{presence: web, server: web-0, reason: Surplus, count: 10, keep: 5}`, nil},
	{"a surplus without keep is refused", `{presence: web, server: web-0, reason: Surplus}`, []validationError{{"spec.reason", "spec.reason Surplus needs spec.keep: to move all clients of a pod, leave out spec.reason"}}},
	{"a failure can be advice", `{presence: web, server: web-0, reason: Dead, mode: Advise}`, nil},
	{"a drain can't be advice", `{presence: web, server: web-0, mode: Advise}`, []validationError{{"spec.mode", "a drain always moves clients: leave out spec.mode"}}},
	{"the mode Off is refused", `{presence: web, server: web-0, mode: "Off"}`, []validationError{{"spec.mode", `supported values: "Automatic", "Advise"`}}},
	{"a count of 0 is refused", `{presence: servers, server: server-2, count: 0}`, []validationError{{"spec.count", "should be greater than or equal to 1"}}},
	{"a server may keep some connections", `{presence: web, server: web-2, count: 100, keep: 500}`, nil},
	{"a node can't be drained", `{presence: nodes, server: node-2, scope: Node}`, []validationError{{"spec.scope", "spec.scope Node is for nodes that have failed: to empty a node that works, run kubectl drain"}}},
	{"stuck connections can be closed", `{presence: web, server: web-2, reason: Stuck, count: 10}`, nil},
	{"Stuck without a count is refused", `{presence: web, server: web-2, reason: Stuck}`, []validationError{{"spec.reason", "spec.reason Stuck needs spec.count, and no spec.keep: to move all clients of a pod, leave out spec.reason"}}},
	{"keep without a count is refused", `{presence: web, server: web-2, keep: 500}`, []validationError{{"spec.keep", "spec.keep needs spec.count: set how many connections may be closed at most"}}},
	{"a negative number of clients is refused", `{presence: servers, server: server-2, clients: -1}`, []validationError{{"spec.clients", "should be greater than or equal to 0"}}},
	{"a negative baseline is refused", `{presence: servers, server: server-2, takenOver: -1}`, []validationError{{"spec.takenOver", "should be greater than or equal to 0"}}},
	{"targets have weights", `{presence: servers, server: server-2, targets: [{server: server-0, weight: 1}, {server: server-1, weight: 0}]}`, nil},
	{"an empty list of targets is accepted", `{presence: servers, server: server-2, targets: []}`, nil},
	{"targets with only weight 0 are refused", `{presence: servers, server: server-2, targets: [{server: server-0, weight: 0}]}`, []validationError{{"spec.targets", msgWeights}}},
	{"a server that receives its own clients is refused", `{presence: servers, server: server-2, targets: [{server: server-2, weight: 1}]}`, []validationError{{"spec.targets", msgSelfTarget}}},
	{"a negative weight is refused", `{presence: servers, server: server-2, targets: [{server: server-0, weight: -1}, {server: server-1, weight: 1}]}`, []validationError{{"spec.targets[0].weight", "should be greater than or equal to 0"}}},
	{"a weight over a million is refused", `{presence: servers, server: server-2, targets: [{server: server-0, weight: 1000001}]}`, []validationError{{"spec.targets[0].weight", "should be less than or equal to 1000000"}}},
}

func TestFailoverRules(t *testing.T) {
	a := newTestAPIServer(t)
	for _, tt := range failoverCreateCases {
		t.Run(tt.name, func(t *testing.T) {
			o := a.newObject(t, "Failover", "", tt.spec)
			checkRefused(t, a.Create(t.Context(), o, client.DryRunAll, client.FieldValidation("Strict")), tt.want...)
		})
	}
}

func TestFailoverNamesAreBounded(t *testing.T) {
	a := newTestAPIServer(t)
	for name, tt := range map[string]struct {
		spec  string
		field string
		max   string
	}{
		"a Presence has at most 63 characters": {`{presence: ` + strings.Repeat("a", 64) + `, server: s}`, "spec.presence", "63"},
		"a server has at most 253 characters":  {`{presence: p, server: ` + strings.Repeat("a", 254) + `}`, "spec.server", "253"},
		"evidence has at most 1024 characters": {`{presence: p, server: s, evidence: ` + strings.Repeat("a", 1025) + `}`, "spec.evidence", "1024"},
	} {
		t.Run(name, func(t *testing.T) {
			err := a.Create(t.Context(), a.newObject(t, "Failover", "", tt.spec), client.DryRunAll)
			checkRefused(t, err, validationError{tt.field, "may not be more than " + tt.max + " bytes"})
		})
	}
}

var failoverUpdateCases = []struct {
	name     string
	from, to string
	want     []validationError
}{
	{"the same spec may be written again", `{presence: servers, server: server-2}`, `{presence: servers, server: server-2, reason: Drain}`, nil},
	{"changing the server is refused", `{presence: servers, server: server-2}`, `{presence: servers, server: server-1}`, []validationError{{"spec", msgImmutable}}},
	{"advice can't become Automatic", `{presence: web, server: web-0, reason: Dead, mode: Advise}`, `{presence: web, server: web-0, reason: Dead, mode: Automatic}`, []validationError{{"spec", msgImmutable}}},
	{"adding a mode is refused", `{presence: web, server: web-0}`, `{presence: web, server: web-0, mode: Automatic}`, []validationError{{"spec", msgImmutable}}},
	{"removing the mode is refused", `{presence: web, server: web-0, reason: Dead, mode: Automatic}`, `{presence: web, server: web-0, reason: Dead}`, []validationError{{"spec", msgImmutable}}},
	{"adding a count is refused", `{presence: servers, server: server-2}`, `{presence: servers, server: server-2, count: 5}`, []validationError{{"spec", msgImmutable}}},
	{"changing the targets is refused", `{presence: servers, server: server-2, targets: [{server: server-0, weight: 1}]}`, `{presence: servers, server: server-2, targets: [{server: server-0, weight: 2}]}`, []validationError{{"spec", msgImmutable}}},
	{"removing the targets is refused", `{presence: servers, server: server-2, targets: [{server: server-0, weight: 1}]}`, `{presence: servers, server: server-2}`, []validationError{{"spec", msgImmutable}}},
	{"changing the time is refused", `{presence: servers, server: server-2, detectedAt: "2026-01-01T00:00:00.000001Z"}`, `{presence: servers, server: server-2, detectedAt: "2026-01-01T00:00:00.000002Z"}`, []validationError{{"spec", msgImmutable}}},
}

func TestFailoverSpecIsImmutable(t *testing.T) {
	a := newTestAPIServer(t)
	for _, tt := range failoverUpdateCases {
		t.Run(tt.name, func(t *testing.T) {
			o := a.newObject(t, "Failover", "", tt.from)
			checkRefused(t, a.Create(t.Context(), o))
			o.Object["spec"] = fromYAML(t, tt.to)
			checkRefused(t, a.Update(t.Context(), o), tt.want...)
		})
	}
}

// The rule lists the fields, so it could miss one.
func TestEveryFieldOfAFailoverSpecIsImmutable(t *testing.T) {
	const spec = `{presence: web, server: web-0, scope: Pod, incarnation: a, reason: Dead, mode: Advise, evidence: a, clients: 1, count: 1,
  keep: 1, takenOver: 1, targets: [{server: web-1, weight: 1}], detectedAt: "2026-01-01T00:00:00.000001Z"}`
	changed := fromYAML(t, `{presence: api, server: web-2, scope: Node, incarnation: b, reason: Overloaded, mode: Automatic, evidence: b, clients: 2, count: 2,
  keep: 2, takenOver: 2, targets: [{server: web-1, weight: 2}], detectedAt: "2026-01-01T00:00:00.000002Z"}`)
	if want := reflect.TypeFor[v1alpha1.FailoverSpec]().NumField(); len(changed) != want {
		t.Fatalf("the test changes %d of %d fields", len(changed), want)
	}
	a := newTestAPIServer(t)
	o := a.newObject(t, "Failover", "", spec)
	checkRefused(t, a.Create(t.Context(), o))
	checkRefused(t, a.Update(t.Context(), o))
	for field, value := range changed {
		t.Run(field, func(t *testing.T) {
			updated := o.DeepCopy()
			updated.Object["spec"].(map[string]any)[field] = value
			checkRefused(t, a.Update(t.Context(), updated), validationError{"spec", msgImmutable})
		})
	}
}

// Each validation rule must refuse something in a test. Otherwise it may have no effect.
func TestEveryValidationRuleHasFailingExample(t *testing.T) {
	seen := map[string]bool{msgNameLength: true}
	markSeen := func(refusals []validationError) {
		for _, r := range refusals {
			seen[r.message] = true
		}
	}
	for _, tt := range presenceCreateCases {
		markSeen(tt.want)
	}
	for _, tt := range presenceUpdateCases {
		markSeen(tt.want)
	}
	for _, tt := range probeCreateCases {
		markSeen(tt.want)
	}
	for _, tt := range failoverCreateCases {
		markSeen(tt.want)
	}
	for _, tt := range failoverUpdateCases {
		markSeen(tt.want)
	}
	messages := ruleMessages(t)
	if len(messages) == 0 {
		t.Fatal("the CRDs hold no rules")
	}
	for _, m := range messages {
		if !seen[m] {
			t.Errorf("no test is refused with %q", m)
		}
	}
}

// ruleMessages returns the messages of all CEL rules in config/crd/bases.
func ruleMessages(t *testing.T) []string {
	t.Helper()
	files, err := filepath.Glob("../../config/crd/bases/*.yaml")
	if err != nil {
		t.Fatal(err)
	}
	var messages []string
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		walkYAML(fromYAML(t, strings.TrimPrefix(string(text), "---\n")), func(node map[string]any) {
			rules, _ := node["x-kubernetes-validations"].([]any)
			for _, r := range rules {
				message, _ := r.(map[string]any)["message"].(string)
				messages = append(messages, message)
			}
		})
	}
	slices.Sort(messages)
	return slices.Compact(messages)
}

// walkYAML visits every object in a YAML document.
func walkYAML(node any, visit func(map[string]any)) {
	switch node := node.(type) {
	case map[string]any:
		visit(node)
		for _, child := range node {
			walkYAML(child, visit)
		}
	case []any:
		for _, child := range node {
			walkYAML(child, visit)
		}
	}
}
