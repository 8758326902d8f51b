package main

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/plugin/cluster"
	"github.com/rollcall-dev/rollcall/plugin/output"
)

// presenceListOptions are the argument and the flags of a command that prints a list for one Presence or for many.
type presenceListOptions struct {
	// command is the name of the subcommand, and items says what it lists.
	command, items string
	target         cluster.Target
	format         string
	allNamespaces  bool
}

func (o *presenceListOptions) addFlags(cmd *cobra.Command, items string) {
	o.command, o.items = cmd.Name(), items
	cmd.Flags().StringVarP(&o.format, "output", "o", "", "wide, json or yaml; empty: a text for people")
	cmd.Flags().BoolVarP(&o.allNamespaces, "all-namespaces", "A", false, "List the "+items+" in all namespaces")
	cmd.Args = atMostOneArg("Presence")
	cmd.PreRunE = func(_ *cobra.Command, args []string) error {
		if len(args) == 1 {
			o.target = cluster.ParseTarget(args[0])
		}
		switch {
		case !slices.Contains([]string{"", "wide", "json", "yaml"}, o.format):
			return fmt.Errorf("--output %q is not supported: use wide, json or yaml", o.format)
		case o.allNamespaces && len(args) == 1:
			return errors.New("a Presence can't be found by name in all namespaces: replace -A by -n NAMESPACE")
		}
		return nil
	}
}

// listPresences returns the Presences of pods that the user asks for, and words that name them.
func (o *presenceListOptions) listPresences(ctx context.Context, c *cluster.Client) (presences []v1alpha1.Presence, scope string, err error) {
	var list v1alpha1.PresenceList
	if o.allNamespaces {
		err, scope = c.WrapAPIError("listing the Presences of all namespaces", c.List(ctx, &list)), "the cluster"
	} else {
		err, scope = c.ListInNamespace(ctx, "Presences", c.Namespace, &list), "namespace "+c.Namespace
	}
	if err == nil && len(list.Items) == 0 && !o.allNamespaces {
		err = c.CheckNamespace(ctx, c.Namespace)
	}
	presences = slices.DeleteFunc(list.Items, func(p v1alpha1.Presence) bool { return p.Spec.Servers == nil })
	if err != nil || o.target == (cluster.Target{}) {
		return presences, scope, err
	}
	if presences, err = c.PresencesOf(ctx, o.target, presences); err == nil && len(presences) == 0 {
		err = output.Failuref("there is no Presence of servers for %q in %s. Choose the namespace with -n, or list all %s: kubectl presence %s -A",
			truncateForError(o.target.Name), scope, o.items, o.command)
	}
	return presences, c.Namespace + "/" + o.target.Name, err
}
