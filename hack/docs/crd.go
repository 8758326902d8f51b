package main

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"sigs.k8s.io/yaml"
)

// crdVersion is the part of a CRD's version that is used here.
type crdVersion struct {
	Columns []printedColumn `json:"additionalPrinterColumns"`
	Schema  struct {
		Root crdSchema `json:"openAPIV3Schema"`
	} `json:"schema"`
}

// printedColumn is a column of kubectl get.
type printedColumn struct {
	Name     string `json:"name"`
	JSONPath string `json:"jsonPath"`
	// Priority is above 0 if only -o wide prints the column.
	Priority int `json:"priority"`
}

// crdSchema is the part of a CRD's schema that is used here.
type crdSchema struct {
	Description string               `json:"description"`
	Default     any                  `json:"default"`
	Properties  map[string]crdSchema `json:"properties"`
	Items       *crdSchema           `json:"items"`
	Type        string               `json:"type"`
	Required    []string             `json:"required"`
	MapType     string               `json:"x-kubernetes-map-type"`
}

// readCRD returns the only version of a resource, such as "presences".
func readCRD(root, resource string) (crdVersion, error) {
	text, err := os.ReadFile(filepath.Join(root, "config", "crd", "bases", "rollcall.dev_"+resource+".yaml"))
	if err != nil {
		return crdVersion{}, err
	}
	var crd struct {
		Spec struct {
			Versions []crdVersion `json:"versions"`
		} `json:"spec"`
	}
	if err := yaml.Unmarshal(text, &crd); err != nil {
		return crdVersion{}, err
	}
	return crd.Spec.Versions[0], nil
}

// field returns the schema of the field at a path such as "spec.servers".
func (v crdVersion) field(path string) (schema crdSchema, required bool, err error) {
	schema = v.Schema.Root
	for name := range strings.SplitSeq(path, ".") {
		child, ok := schema.Properties[name]
		if !ok {
			return crdSchema{}, false, fmt.Errorf("there is no field %s", path)
		}
		required = slices.Contains(schema.Required, name)
		schema = child
	}
	return schema, required, nil
}
