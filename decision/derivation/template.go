package derivation

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"

	"k8s.io/apimachinery/pkg/api/equality"
	strictjson "sigs.k8s.io/json"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

// fields is a JSON object.
type fields = map[string]any

var (
	// templateSections are the fields of spec.servers that a Template may have. The others come from the Service.
	templateSections = []string{"failover", "followEndpoints", "interchangeable", "overload", "rebalance"}
	// groupingSections only group their fields. Any other section turns something on, even if it is empty.
	groupingSections = []string{"failover", "sever", "overload"}
)

// Template has the installation's settings for derived Presences in mode Automatic. The zero value has none.
type Template struct {
	// text is a part of spec.servers, as JSON with sorted keys and without nulls.
	text string
}

// ParseTemplate reads a part of spec.servers from JSON. It checks names and types, and leaves the ranges of values to
// the API server. An error reads as the rest of a sentence that begins with the name of the setting.
func ParseTemplate(text string) (Template, error) {
	var all fields
	if text != "" && json.Unmarshal([]byte(text), &all) != nil {
		return Template{}, errors.New(`must be a JSON object, such as {"failover": {"onErrors": true}}`)
	}
	dropNulls(all)
	if len(all) == 0 {
		return Template{}, nil
	}
	for _, name := range slices.Sorted(maps.Keys(all)) {
		if !slices.Contains(templateSections, name) {
			return Template{}, fmt.Errorf("can't set %q: use failover, followEndpoints, interchangeable, overload or rebalance", name)
		}
	}
	if failover, _ := all["failover"].(fields); failover["mode"] != nil {
		return Template{}, fmt.Errorf("can't set failover.mode: the label %s does that", v1alpha1.ModeLabel)
	}
	sorted, _ := json.Marshal(all) // it came from JSON
	switch unknown, err := strictjson.UnmarshalStrict(sorted, &v1alpha1.ServersSpec{}); {
	case err != nil:
		return Template{}, fmt.Errorf("has an invalid value: %w", err)
	case len(unknown) > 0:
		return Template{}, fmt.Errorf("has the %w: see kubectl explain presence.spec.servers", unknown[0])
	}
	return Template{string(sorted)}, nil
}

// dropNulls removes the fields that are null, because that is how Helm's users remove a value.
func dropNulls(all fields) {
	for name, value := range all {
		if section, ok := value.(fields); ok {
			dropNulls(section)
		} else if value == nil {
			delete(all, name)
		}
	}
}

// templateOf returns the Template that a Presence has got. It ignores an annotation that a user has broken.
func templateOf(p *v1alpha1.Presence) Template {
	t, _ := ParseTemplate(p.Annotations[v1alpha1.DerivedSettingsAnnotation])
	return t
}

// decodeInto overwrites the fields that the Template has, and keeps the others.
func (t Template) decodeInto(target any) {
	if t.text != "" {
		_ = json.Unmarshal([]byte(t.text), target) // ParseTemplate has tried that
	}
}

// AppliedTo returns a copy of a derived Presence's settings, with those that the mode Automatic would add.
func (t Template) AppliedTo(servers *v1alpha1.ServersSpec) *v1alpha1.ServersSpec {
	servers = servers.DeepCopy()
	t.decodeInto(servers)
	return servers
}

// applyToNew gives the settings to a Presence that doesn't exist yet.
func (t Template) applyToNew(p *v1alpha1.Presence) {
	if t.text != "" {
		t.decodeInto(p.Spec.Servers)
		p.Annotations = map[string]string{v1alpha1.DerivedSettingsAnnotation: t.text}
	}
}

// isAppliedTo reports whether a Presence has all the settings, and none of an earlier Template.
func (t Template) isAppliedTo(p *v1alpha1.Presence) bool {
	return p.Annotations[v1alpha1.DerivedSettingsAnnotation] == t.text && equality.Semantic.DeepEqual(t.AppliedTo(p.Spec.Servers), p.Spec.Servers)
}

// mergePatch returns the patch that gives a derived Presence the owner, the mode and the Template of wanted. It keeps
// the fields that a user has added. It fails if actual is outdated, because it would then remove the wrong settings.
func mergePatch(actual, wanted *v1alpha1.Presence) []byte {
	last, servers := fields{}, fields{"failover": fields{}}
	templateOf(actual).decodeInto(&last)
	templateOf(wanted).decodeInto(&servers)
	addRemovals(servers, last)
	servers["failover"].(fields)["mode"] = wanted.Spec.Servers.Failover.Mode
	annotations := fields{v1alpha1.DerivedSettingsAnnotation: nil}
	for key, value := range wanted.Annotations {
		annotations[key] = value
	}
	patch, _ := json.Marshal(fields{ // all of these types have a JSON form
		"metadata": fields{"resourceVersion": actual.ResourceVersion, "ownerReferences": wanted.OwnerReferences, "annotations": annotations},
		"spec":     fields{"servers": servers},
	})
	return patch
}

// addRemovals adds a null to a merge patch for each field that only last has.
func addRemovals(patch, last fields) {
	for name, value := range last {
		if patch[name] == nil && slices.Contains(groupingSections, name) {
			patch[name] = fields{}
		}
		switch section := patch[name].(type) {
		case nil:
			patch[name] = nil
		case fields:
			lastSection, _ := value.(fields)
			addRemovals(section, lastSection)
		}
	}
}
