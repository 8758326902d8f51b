package services

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"sync"

	corev1 "k8s.io/api/core/v1"
	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
	"sigs.k8s.io/yaml"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/config/crd"
	"github.com/rollcall-dev/rollcall/decision/derivation"
)

// recommendedValues is the file with the chart's recommended values, from the root of the repository.
const recommendedValues = "charts/rollcall/recommended.yaml"

// presenceObject returns the Presence of a world, with the defaults that the API server adds.
func presenceObject(s *simulation, service *corev1.Service) (p *v1alpha1.Presence, err error) {
	w := s.world
	if w.IsLabelled() {
		p, err = derivePresence(service, podObject(s.victim()))
	} else {
		p, err = plainPresence(w.Presence)
	}
	if err != nil {
		return nil, err
	}
	failover := &p.Spec.Servers.Failover
	failover.OnSlowAnswers = failover.OnSlowAnswers || w.OnSlowAnswers
	if w.HandsOver {
		failover.Handover = v1alpha1.HandoverHTTP
	}
	if w.SeverAfter > 0 {
		failover.Sever.After = &metav1.Duration{Duration: w.SeverAfter}
	}
	return p, nil
}

func plainPresence(servers string) (*v1alpha1.Presence, error) {
	spec, err := readServersSpec([]byte(servers))
	if err != nil {
		return nil, err
	}
	spec.Selector, spec.Port = metav1.LabelSelector{MatchLabels: map[string]string{"app": appName}}, intstr.FromInt32(appPort)
	return &v1alpha1.Presence{ObjectMeta: objectMeta(appNamespace, appName, nil), Spec: v1alpha1.PresenceSpec{Servers: spec}}, nil
}

// derivePresence lets the controller's planner create the Presence of a Service, and fill in its status.fromService. All
// pods of a world have the same probes, so one pod is enough, and the result never changes.
func derivePresence(service *corev1.Service, pod *corev1.Pod) (*v1alpha1.Presence, error) {
	cfg, err := recommendedConfig()
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", recommendedValues, err)
	}
	planner := derivation.NewPlanner(cfg)
	planner.Put(&corev1.Namespace{ObjectMeta: objectMeta("", appNamespace, nil)})
	planner.Put(service)
	planner.Put(pod)
	created := planner.Plan(appNamespace).Create
	if len(created) != 1 {
		return nil, fmt.Errorf("with %s, the label gives the Service no Presence", recommendedValues)
	}
	p := created[0]
	p.UID, p.Generation, p.CreationTimestamp = "derived", 1, metav1.NewTime(epoch)
	text, err := json.Marshal(p.Spec.Servers)
	if err != nil {
		return nil, err
	}
	if p.Spec.Servers, err = readServersSpec(text); err != nil {
		return nil, err
	}
	planner.Put(p)
	planner.PutSpec(pod)
	statuses := planner.Plan(appNamespace).Statuses
	if len(statuses) != 1 {
		return nil, errors.New("the derived Presence gets no settings from its Service")
	}
	p.Status.FromService = statuses[0].Settings
	return p, nil
}

// recommendedConfig returns the planner's settings in an installation with the recommended values.
var recommendedConfig = sync.OnceValues(func() (cfg derivation.Config, err error) {
	var values struct {
		Agent struct {
			Sever struct{ Enabled, Handover bool }
		}
		Controller struct {
			WatchServices   bool
			DerivedSettings json.RawMessage
		}
	}
	text, err := readFromRepository(recommendedValues)
	if err != nil {
		return cfg, err
	}
	if err := yaml.Unmarshal(text, &values); err != nil {
		return cfg, err
	}
	if sever := values.Agent.Sever; !sever.Enabled || !sever.Handover {
		return cfg, errors.New("the simulator always has a severer with handover, but the values don't")
	}
	template, err := derivation.ParseTemplate(string(values.Controller.DerivedSettings))
	if err != nil {
		return cfg, fmt.Errorf("controller.derivedSettings %w", err)
	}
	return derivation.Config{Installation: home, WatchServices: values.Controller.WatchServices, Template: template}, nil
})

// readFromRepository looks for a file in the working directory, and in the directories above it. Go can embed only the
// files of a package's own directory.
func readFromRepository(name string) ([]byte, error) {
	dir, err := os.Getwd()
	if err != nil {
		return nil, err
	}
	for ; dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		if text, err := os.ReadFile(filepath.Join(dir, name)); !errors.Is(err, fs.ErrNotExist) {
			return text, err
		}
	}
	return nil, errors.New("there is no such file: run the simulator inside the repository")
}

// readServersSpec reads spec.servers from YAML, and adds the defaults of the CRD.
func readServersSpec(text []byte) (*v1alpha1.ServersSpec, error) {
	schema, err := serversSchema()
	if err != nil {
		return nil, err
	}
	var fields map[string]any
	if err := yaml.Unmarshal(text, &fields); err != nil {
		return nil, fmt.Errorf("read the Presence: %w", err)
	}
	if err := addDefaults(fields, schema); err != nil {
		return nil, err
	}
	if text, err = json.Marshal(fields); err != nil {
		return nil, err
	}
	spec := &v1alpha1.ServersSpec{}
	return spec, json.Unmarshal(text, spec)
}

var serversSchema = sync.OnceValues(func() (apiextensionsv1.JSONSchemaProps, error) {
	var definition apiextensionsv1.CustomResourceDefinition
	if err := yaml.Unmarshal(crd.Presences, &definition); err != nil {
		return apiextensionsv1.JSONSchemaProps{}, fmt.Errorf("read the CRD: %w", err)
	}
	return definition.Spec.Versions[0].Schema.OpenAPIV3Schema.Properties["spec"].Properties["servers"], nil
})

func addDefaults(fields map[string]any, schema apiextensionsv1.JSONSchemaProps) error {
	for name, property := range schema.Properties {
		value, isSet := fields[name]
		if !isSet && property.Default != nil {
			if err := json.Unmarshal(property.Default.Raw, &value); err != nil {
				return fmt.Errorf("the default of %s: %w", name, err)
			}
			fields[name] = value
		}
		if inner, isObject := value.(map[string]any); isObject {
			if err := addDefaults(inner, property); err != nil {
				return err
			}
		}
	}
	return nil
}
