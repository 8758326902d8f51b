package report

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/cmd/internal/plugin/exit"
	"github.com/rollcall-dev/rollcall/cmd/internal/plugin/settings"
	"github.com/rollcall-dev/rollcall/internal/controller/replay"
)

// Overrides holds the flags with which a user replays a recording under different Presence settings.
type Overrides struct {
	FieldAssignments           []string
	PresenceFile, PresenceName string
	// ForceAutomaticMode sets the failover mode of all servers to Automatic.
	ForceAutomaticMode bool
}

// IsEmpty reports whether the user has set none of the flags.
func (n *Overrides) IsEmpty() bool {
	return n.PresenceFile == "" && len(n.FieldAssignments) == 0 && n.PresenceName == ""
}

// String describes the overrides for the heading of a comparison report.
func (n *Overrides) String() string {
	switch {
	case n.ForceAutomaticMode:
		return "servers.failover.mode=Automatic for all servers"
	case n.PresenceFile != "":
		return n.PresenceFile
	}
	return strings.Join(n.FieldAssignments, ", ")
}

// ReplayAndCompare replays a recording with the overrides, and returns the differences. It returns nil if there are no
// overrides.
func (n *Overrides) ReplayAndCompare(r *replay.Recording) (*replay.Comparison, error) {
	mutate, err := n.presenceMutator(r)
	if err != nil || mutate == nil {
		return nil, err
	}
	return r.Compare(mutate)
}

// presenceMutator returns a function that applies the overrides to a recorded Presence, or nil if there are no
// overrides.
func (n *Overrides) presenceMutator(r *replay.Recording) (func(*v1alpha1.Presence) error, error) {
	switch {
	case n.PresenceFile != "" && len(n.FieldAssignments) > 0:
		return nil, errors.New("use either --set or --filename")
	case len(n.FieldAssignments) == 0 && n.PresenceName != "":
		return nil, errors.New("--presence needs --set: it says which Presence to change")
	case n.ForceAutomaticMode:
		return setAutomaticMode, nil
	case n.IsEmpty():
		return nil, nil
	}
	presences := r.Presences()
	if n.PresenceFile != "" {
		text, err := os.ReadFile(n.PresenceFile)
		if err != nil {
			return nil, exit.Failuref("the Presence can't be read: %w", err)
		}
		replacement, err := settings.ParsePresence(text)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", n.PresenceFile, err)
		}
		return settings.ReplaceSpec(presences, replacement)
	}
	var all []settings.FieldAssignment
	for _, s := range n.FieldAssignments {
		assignment, err := settings.ParseAssignment(s)
		if err != nil {
			return nil, fmt.Errorf("--set: %w", err)
		}
		all = append(all, assignment)
	}
	return settings.SetFields(presences, all, n.PresenceName)
}

// HasNonAutomaticMode reports whether any servers have a failover mode other than Automatic.
func HasNonAutomaticMode(presences []*v1alpha1.Presence) bool {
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
