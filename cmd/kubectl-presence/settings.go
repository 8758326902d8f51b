package main

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/controller/replay"
	"github.com/rollcall-dev/rollcall/internal/plugin/settings"
)

// settingsOverrides are the flags that change the recorded Presences for a replay.
type settingsOverrides struct {
	assignments                []string
	presenceFile, presenceName string
	// forceAutomatic sets the failover mode of all servers to Automatic.
	forceAutomatic bool
}

func (n *settingsOverrides) isEmpty() bool {
	return n.presenceFile == "" && len(n.assignments) == 0 && n.presenceName == ""
}

func (n *settingsOverrides) addFlags(cmd *cobra.Command) {
	f := cmd.Flags()
	f.StringArrayVar(&n.assignments, "set", nil, "A `FIELD=VALUE` of the Presence's spec, such as servers.overload.answerTime=300ms. Repeat it for more fields")
	f.StringVarP(&n.presenceFile, "filename", "f", "", "A `file` with the Presence to try, as YAML or JSON")
	f.StringVar(&n.presenceName, "presence", "", "`NAMESPACE/NAME` of the Presence that --set changes. Default: the only one that has the field")
}

// String names the settings in the output.
func (n *settingsOverrides) String() string {
	switch {
	case n.forceAutomatic:
		return "servers.failover.mode=Automatic for all servers"
	case n.presenceFile != "":
		return n.presenceFile
	}
	return strings.Join(n.assignments, ", ")
}

// compare replays a recording with the overrides, and returns the differences. It returns nil if there are no
// overrides.
func (n *settingsOverrides) compare(r *replay.Recording) (*replay.Comparison, error) {
	mutate, err := n.mutation(r)
	if err != nil || mutate == nil {
		return nil, err
	}
	return r.Compare(mutate)
}

// mutation returns a function that applies the overrides to a recorded Presence, or nil if there are no
// overrides.
func (n *settingsOverrides) mutation(r *replay.Recording) (func(*v1alpha1.Presence) error, error) {
	switch {
	case n.presenceFile != "" && len(n.assignments) > 0:
		return nil, errors.New("use either --set or --filename")
	case len(n.assignments) == 0 && n.presenceName != "":
		return nil, errors.New("--presence needs --set: it says which Presence to change")
	case n.forceAutomatic:
		return setAutomaticMode, nil
	case n.isEmpty():
		return nil, nil
	}
	presences := r.Presences()
	if n.presenceFile != "" {
		text, err := os.ReadFile(n.presenceFile)
		if err != nil {
			return nil, commandErrorf("the Presence can't be read: %w", err)
		}
		replacement, err := settings.ParsePresence(text)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", n.presenceFile, err)
		}
		return settings.ReplaceSpec(presences, replacement)
	}
	var all []settings.Assignment
	for _, s := range n.assignments {
		assignment, err := settings.ParseAssignment(s)
		if err != nil {
			return nil, fmt.Errorf("--set: %w", err)
		}
		all = append(all, assignment)
	}
	return settings.SetFields(presences, all, n.presenceName)
}

// hasNonAutomaticMode reports whether any servers have a failover mode other than Automatic.
func hasNonAutomaticMode(presences []*v1alpha1.Presence) bool {
	return slices.ContainsFunc(presences, func(p *v1alpha1.Presence) bool {
		return p.Spec.Servers != nil && p.Spec.Servers.Failover.Mode != v1alpha1.ModeAutomatic
	})
}

func setAutomaticMode(p *v1alpha1.Presence) error {
	if p.Spec.Servers != nil {
		p.Spec.Servers.Failover.Mode = v1alpha1.ModeAutomatic
	}
	return nil
}
