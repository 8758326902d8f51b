package settings

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"sync"

	"k8s.io/apiextensions-apiserver/pkg/apis/apiextensions"
	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	"k8s.io/apiextensions-apiserver/pkg/apiserver/schema"
	"k8s.io/apiextensions-apiserver/pkg/apiserver/schema/cel"
	"k8s.io/apiextensions-apiserver/pkg/apiserver/schema/defaulting"
	"k8s.io/apiextensions-apiserver/pkg/apiserver/schema/pruning"
	"k8s.io/apiextensions-apiserver/pkg/apiserver/validation"
	"k8s.io/apimachinery/pkg/util/validation/field"
	celconfig "k8s.io/apiserver/pkg/apis/cel"
	"sigs.k8s.io/yaml"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/config/crd"
)

// rules are what the API server knows about the spec of a Presence.
type rules struct {
	structure *schema.Structural
	types     validation.SchemaValidator
	cel       *cel.Validator
}

var load = sync.OnceValues(func() (*rules, error) {
	var definition apiextensionsv1.CustomResourceDefinition
	if err := yaml.Unmarshal(crd.Presences, &definition); err != nil {
		return nil, err
	}
	spec := definition.Spec.Versions[0].Schema.OpenAPIV3Schema.Properties["spec"]
	var props apiextensions.JSONSchemaProps
	if err := apiextensionsv1.Convert_v1_JSONSchemaProps_To_apiextensions_JSONSchemaProps(&spec, &props, nil); err != nil {
		return nil, err
	}
	structure, err := schema.NewStructural(&props)
	if err != nil {
		return nil, err
	}
	types, _, err := validation.NewSchemaValidator(&props)
	if err != nil {
		return nil, err
	}
	return &rules{structure, types, cel.NewValidator(structure, false, celconfig.PerCallLimit)}, nil
})

// check returns a spec with its defaults, or the first reason for which the API server would refuse it.
func check(spec map[string]any) (*v1alpha1.PresenceSpec, error) {
	r, err := load()
	if err != nil {
		return nil, fmt.Errorf("the definition of Presences can't be read: %w", err)
	}
	if unknown := pruning.PruneWithOptions(spec, r.structure, false, schema.UnknownFieldPathOptions{TrackUnknownFieldPaths: true}); len(unknown) > 0 {
		return nil, fmt.Errorf("unknown field %s: see docs/reference/presence.md", strings.TrimPrefix(unknown[0], "."))
	}
	defaulting.Default(spec, r.structure)
	faults := validation.ValidateCustomResource(nil, spec, r.types)
	if len(faults) == 0 {
		faults, _ = r.cel.Validate(context.Background(), field.NewPath("spec"), r.structure, spec, nil, celconfig.RuntimeCELCostBudget)
	}
	if len(faults) > 0 {
		return nil, fmt.Errorf("%s", message(faults[0]))
	}
	raw, err := json.Marshal(spec)
	if err != nil {
		return nil, err
	}
	made := &v1alpha1.PresenceSpec{}
	return made, json.Unmarshal(raw, made)
}

// message is the part of an error that people need. The rules in the definition name their field themselves.
func message(e *field.Error) string {
	if e.Type == field.ErrorTypeInvalid && strings.Contains(e.Detail, " must ") && !strings.Contains(e.Detail, "in body") {
		return e.Detail
	}
	return e.Error()
}
