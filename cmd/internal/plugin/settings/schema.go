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

// specValidator holds the schema and the CEL rules of a Presence's spec, as the CRD defines them.
type specValidator struct {
	structuralSchema *schema.Structural
	openAPIValidator validation.SchemaValidator
	celValidator     *cel.Validator
}

var loadValidator = sync.OnceValues(func() (*specValidator, error) {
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
	return &specValidator{structure, types, cel.NewValidator(structure, false, celconfig.PerCallLimit)}, nil
})

// defaultAndValidate returns a spec with its defaults, or the first reason for which the API server would
// reject it.
func defaultAndValidate(spec map[string]any) (*v1alpha1.PresenceSpec, error) {
	validator, err := loadValidator()
	if err != nil {
		return nil, fmt.Errorf("the definition of Presences can't be read: %w", err)
	}
	unknown := pruning.PruneWithOptions(spec, validator.structuralSchema, false, schema.UnknownFieldPathOptions{TrackUnknownFieldPaths: true})
	if len(unknown) > 0 {
		return nil, fmt.Errorf("unknown field %s: see docs/reference/presence.md", strings.TrimPrefix(unknown[0], "."))
	}
	defaulting.Default(spec, validator.structuralSchema)
	errs := validation.ValidateCustomResource(nil, spec, validator.openAPIValidator)
	if len(errs) == 0 {
		errs, _ = validator.celValidator.Validate(context.Background(), field.NewPath("spec"),
			validator.structuralSchema, spec, nil, celconfig.RuntimeCELCostBudget)
	}
	if len(errs) > 0 {
		return nil, fmt.Errorf("%s", formatValidationError(errs[0]))
	}
	raw, err := json.Marshal(spec)
	if err != nil {
		return nil, err
	}
	result := &v1alpha1.PresenceSpec{}
	return result, json.Unmarshal(raw, result)
}

// formatValidationError returns the part of a validation error that the user needs. The messages of the CRD's CEL rules
// already name their field.
func formatValidationError(e *field.Error) string {
	if e.Type == field.ErrorTypeInvalid && strings.Contains(e.Detail, " must ") && !strings.Contains(e.Detail, "in body") {
		return e.Detail
	}
	return e.Error()
}
