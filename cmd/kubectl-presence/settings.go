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

// newSettings are the flags of a replay with other settings.
type newSettings struct {
	sets           []string
	file, presence string
	// automatic sets the failover mode of all servers to Automatic.
	automatic bool
}

func (n *newSettings) none() bool { return n.file == "" && len(n.sets) == 0 && n.presence == "" }

func (n *newSettings) flags(cmd *cobra.Command) {
	f := cmd.Flags()
	f.StringArrayVar(&n.sets, "set", nil, "A `FIELD=VALUE` of the Presence's spec, such as servers.overload.answerTime=300ms. Repeat it for more fields")
	f.StringVarP(&n.file, "filename", "f", "", "A `file` with the Presence to try, as YAML or JSON")
	f.StringVar(&n.presence, "presence", "", "`NAMESPACE/NAME` of the Presence that --set changes. Default: the only one that has the field")
}

// String names the settings in the output.
func (n *newSettings) String() string {
	switch {
	case n.automatic:
		return "servers.failover.mode=Automatic for all servers"
	case n.file != "":
		return n.file
	}
	return strings.Join(n.sets, ", ")
}

// compare shows what the settings would have changed. It returns nil if the user asks for none.
func (n *newSettings) compare(r *replay.Recording) (*replay.Comparison, error) {
	change, err := n.change(r)
	if err != nil || change == nil {
		return nil, err
	}
	return r.Compare(change)
}

// change returns a function that changes the recorded Presences, or nil if the user asks for no
// change.
func (n *newSettings) change(r *replay.Recording) (func(*v1alpha1.Presence) error, error) {
	switch {
	case n.file != "" && len(n.sets) > 0:
		return nil, errors.New("use either --set or --filename")
	case len(n.sets) == 0 && n.presence != "":
		return nil, errors.New("--presence needs --set: it says which Presence to change")
	case n.automatic:
		return automatic, nil
	case n.none():
		return nil, nil
	}
	presences := r.Presences()
	if n.file != "" {
		text, err := os.ReadFile(n.file)
		if err != nil {
			return nil, fail("the Presence can't be read: %w", err)
		}
		by, err := settings.ParsePresence(text)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", n.file, err)
		}
		return settings.ReplaceSpec(presences, by)
	}
	var all []settings.Assignment
	for _, s := range n.sets {
		one, err := settings.ParseAssignment(s)
		if err != nil {
			return nil, fmt.Errorf("--set: %w", err)
		}
		all = append(all, one)
	}
	return settings.SetFields(presences, all, n.presence)
}

// canSwitch reports whether any servers have a failover mode other than Automatic.
func canSwitch(presences []*v1alpha1.Presence) bool {
	return slices.ContainsFunc(presences, func(p *v1alpha1.Presence) bool {
		return p.Spec.Servers != nil && p.Spec.Servers.Failover.Mode != v1alpha1.ModeAutomatic
	})
}

func automatic(p *v1alpha1.Presence) error {
	if p.Spec.Servers != nil {
		p.Spec.Servers.Failover.Mode = v1alpha1.ModeAutomatic
	}
	return nil
}
