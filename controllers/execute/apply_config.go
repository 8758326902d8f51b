package execute

import (
	"encoding/json"
	"errors"
	"slices"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	ac "github.com/rollcall-dev/rollcall/api/applyconfiguration/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

// presenceStatusConfig returns the fields of a status that the core owns, for a server-side apply.
func presenceStatusConfig(s v1alpha1.PresenceStatus) (*ac.PresenceStatusApplyConfiguration, error) {
	s.FromService = nil // package derive owns it
	config := ac.PresenceStatus()
	// JSON leaves the counts out if all are zero, but kubectl must print them.
	return config, errors.Join(copyViaJSON(s, config), copyViaJSON(s.Counts, &config.Counts))
}

// failoverStatusConfig returns the fields of a status that the controller owns, for a server-side apply.
func failoverStatusConfig(s v1alpha1.FailoverStatus) (*ac.FailoverStatusApplyConfiguration, error) {
	// The severer owns these two.
	s.Severed = nil
	s.Conditions = slices.DeleteFunc(slices.Clone(s.Conditions), func(c metav1.Condition) bool { return c.Type == v1alpha1.ConditionSevering })
	config := ac.FailoverStatus()
	return config, errors.Join(copyViaJSON(s, config), copyViaJSON(s.MovedBy, &config.MovedBy))
}

// copyViaJSON copies a value through JSON, so that a new field of the API can't be forgotten. The copy shares no memory
// with the value. That matters, because Apply decodes its response into the copy.
func copyViaJSON(from, into any) error {
	text, err := json.Marshal(from)
	if err != nil {
		return err
	}
	return json.Unmarshal(text, into)
}
