package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/plugin/cluster"
	"github.com/rollcall-dev/rollcall/plugin/output"
)

// presenceListOptions are the argument and the flags of a command that prints a list for one Presence or for many.
type presenceListOptions struct {
	// command is the name of the subcommand, and items says what it lists.
	command, items       string
	presenceName, format string
	allNamespaces        bool
}

func (o *presenceListOptions) addFlags(cmd *cobra.Command, items string) {
	o.command, o.items = cmd.Name(), items
	cmd.Flags().StringVarP(&o.format, "output", "o", "", "wide, json or yaml; empty: a text for people")
	cmd.Flags().BoolVarP(&o.allNamespaces, "all-namespaces", "A", false, "List the "+items+" in all namespaces")
	cmd.Args = atMostOneArg("Presence")
	cmd.PreRunE = func(_ *cobra.Command, args []string) error {
		if len(args) == 1 {
			o.presenceName = strings.TrimPrefix(args[0], "presence/")
		}
		switch {
		case !slices.Contains([]string{"", "wide", "json", "yaml"}, o.format):
			return fmt.Errorf("--output %q is not supported: use wide, json or yaml", o.format)
		case o.allNamespaces && o.presenceName != "":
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
	presences = slices.DeleteFunc(list.Items, func(p v1alpha1.Presence) bool { return p.Spec.Servers == nil })
	if err != nil || o.presenceName == "" {
		return presences, scope, err
	}
	presences = slices.DeleteFunc(presences, func(p v1alpha1.Presence) bool {
		return p.Name != o.presenceName && p.Spec.Servers.Service != o.presenceName
	})
	if len(presences) == 0 {
		return nil, "", output.Failuref("there is no Presence of servers for %q in %s. Choose the namespace with -n, or list all %s: kubectl presence %s -A",
			truncateForError(o.presenceName), scope, o.items, o.command)
	}
	return presences, c.Namespace + "/" + o.presenceName, nil
}
