package main

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/cmd/internal/plugin/exit"
	"github.com/rollcall-dev/rollcall/internal/controller/replay"
	"github.com/rollcall-dev/rollcall/internal/plugin/settings"
)

// settingsOverrides holds the flags with which a user replays a recording under different Presence settings.
type settingsOverrides struct {
	fieldAssignments           []string
	presenceFile, presenceName string
	// forceAutomaticMode sets the failover mode of all servers to Automatic.
	forceAutomaticMode bool
}

func (n *settingsOverrides) isEmpty() bool {
	return n.presenceFile == "" && len(n.fieldAssignments) == 0 && n.presenceName == ""
}

// String describes the overrides for the heading of a comparison report.
func (n *settingsOverrides) String() string {
	switch {
	case n.forceAutomaticMode:
		return "servers.failover.mode=Automatic for all servers"
	case n.presenceFile != "":
		return n.presenceFile
	}
	return strings.Join(n.fieldAssignments, ", ")
}

// replayAndCompare replays a recording with the overrides, and returns the differences. It returns nil if there are no
// overrides.
func (n *settingsOverrides) replayAndCompare(r *replay.Recording) (*replay.Comparison, error) {
	mutate, err := n.presenceMutator(r)
	if err != nil || mutate == nil {
		return nil, err
	}
	return r.Compare(mutate)
}

// presenceMutator returns a function that applies the overrides to a recorded Presence, or nil if there are no
// overrides.
func (n *settingsOverrides) presenceMutator(r *replay.Recording) (func(*v1alpha1.Presence) error, error) {
	switch {
	case n.presenceFile != "" && len(n.fieldAssignments) > 0:
		return nil, errors.New("use either --set or --filename")
	case len(n.fieldAssignments) == 0 && n.presenceName != "":
		return nil, errors.New("--presence needs --set: it says which Presence to change")
	case n.forceAutomaticMode:
		return setAutomaticMode, nil
	case n.isEmpty():
		return nil, nil
	}
	presences := r.Presences()
	if n.presenceFile != "" {
		text, err := os.ReadFile(n.presenceFile)
		if err != nil {
			return nil, exit.Failuref("the Presence can't be read: %w", err)
		}
		replacement, err := settings.ParsePresence(text)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", n.presenceFile, err)
		}
		return settings.ReplaceSpec(presences, replacement)
	}
	var all []settings.FieldAssignment
	for _, s := range n.fieldAssignments {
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
