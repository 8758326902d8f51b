package derivation

import (
	"encoding/json"
	"maps"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

// A user's Presence that names a labelled Service takes those settings of the label that it doesn't set itself. The Go
// type can't tell false from absent, so the Planner needs the Presence's JSON for that.

// schemaDefaults are the numbers and durations that the API server adds to spec.servers. They look as if the user had
// written them, so these values count as absent.
const schemaDefaults = `{
	"failover": {"clientsPerSecond": 500},
	"overload": {"answerTime": "500ms", "window": "1s", "recovery": "5s", "observers": 3},
	"rebalance": {"clientsPerSecond": 50}
}`

// inheritance is what one generation of a Presence takes from the label, if its Service has that.
type inheritance struct {
	generation int64
	settings   *runtime.RawExtension
}

// PutJSON adds a Presence that Plan.ReadJSON has asked for.
func (p *Planner) PutJSON(presence *unstructured.Unstructured) {
	ns := p.namespaces[presence.GetNamespace()]
	if ns == nil {
		return
	}
	if ns.inheritances == nil {
		ns.inheritances = map[types.UID]inheritance{}
	}
	var own struct{ Spec struct{ Servers fields } }
	text, _ := json.Marshal(presence.Object) // it came from JSON
	_ = json.Unmarshal(text, &own)           // all numbers then have the same type as those of the Template
	ns.inheritances[presence.GetUID()] = inheritance{presence.GetGeneration(), p.cfg.Template.without(own.Spec.Servers)}
}

// without returns the label's settings, except for those that servers has. It returns nil if none are left. A Presence
// with another mode gets none: see templateFor.
func (t Template) without(servers fields) *runtime.RawExtension {
	if failover, _ := servers["failover"].(fields); failover["mode"] != nil && failover["mode"] != string(v1alpha1.ModeAutomatic) {
		return nil
	}
	settings, defaults := fields{"failover": fields{}}, fields{}
	t.decodeInto(&settings)
	settings["failover"].(fields)["mode"] = v1alpha1.ModeAutomatic
	_ = json.Unmarshal([]byte(schemaDefaults), &defaults) // it is valid
	// The API server adds no defaults to a status.
	if rebalance, isOn := settings["rebalance"].(fields); isOn {
		withDefaults := fields{"mode": v1alpha1.ModeAdvise}
		maps.Copy(withDefaults, defaults["rebalance"].(fields))
		maps.Copy(withDefaults, rebalance)
		settings["rebalance"] = withDefaults
	}
	if removeWritten(settings, servers, defaults); len(settings) == 0 {
		return nil
	}
	text, _ := json.Marshal(settings) // it came from JSON
	return &runtime.RawExtension{Raw: text}
}

func removeWritten(settings, written, defaults fields) {
	for name, value := range written {
		writtenSection, isSection := value.(fields)
		section, _ := settings[name].(fields)
		defaultSection, _ := defaults[name].(fields)
		if isSection {
			removeWritten(section, writtenSection, defaultSection)
		}
		if isSection && len(section) == 0 || !isSection && value != defaults[name] {
			delete(settings, name)
		}
	}
}

// inherits reports whether a user's Presence names a Service that would otherwise get a derived Presence in mode Automatic.
func (p *Planner) inherits(ns *namespace, presence *v1alpha1.Presence, cohorts []*cohort) bool {
	service := ns.services[presence.Spec.Servers.Service]
	if service == nil || IsManaged(presence) {
		return false
	}
	c, isCandidate := p.candidateFor(ns, service)
	c.cohorts = cohorts
	c.decideMode(ns)
	return isCandidate && c.mode == v1alpha1.ModeAutomatic
}
