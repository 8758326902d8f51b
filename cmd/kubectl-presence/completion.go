package main

import (
	"context"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	corev1 "k8s.io/api/core/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/plugin/cluster"
)

// completionProgram is the name under which kubectl runs a plugin to complete a command line.
const completionProgram = "kubectl_complete-presence"

// argsOf returns the arguments of the process. Under the name completionProgram, they ask for completions.
func argsOf(commandLine []string) []string {
	if strings.TrimSuffix(filepath.Base(commandLine[0]), ".exe") == completionProgram {
		return append([]string{cobra.ShellCompRequestCmd}, commandLine[1:]...)
	}
	return commandLine[1:]
}

// nameSource lists names in the cluster.
type nameSource func(context.Context, *cluster.Client) ([]string, error)

// addCompletions lets the shell complete namespaces, and the arguments of the commands.
func (p *plugin) addCompletions(root *cobra.Command) {
	_ = root.RegisterFlagCompletionFunc("namespace", p.complete(namespaceNames)) // it fails only for an unknown flag
	sources := map[string][]nameSource{
		"why": {serviceNames, podNames}, "drain": {podNames}, "check": {serviceNames}, "adopt": {serviceNames},
		"top": {serviceNames, presenceNames}, "hangs": {serviceNames, presenceNames},
		"pause": {presenceNames}, "resume": {presenceNames}, "network-policy": {presenceNames},
	}
	for _, cmd := range root.Commands() {
		if all := sources[cmd.Name()]; all != nil {
			cmd.ValidArgsFunction = p.complete(all...)
		}
	}
}

func (p *plugin) complete(sources ...nameSource) cobra.CompletionFunc {
	return func(cmd *cobra.Command, _ []string, prefix string) (found []cobra.Completion, _ cobra.ShellCompDirective) {
		c, err := p.newClusterClient()
		if err != nil {
			return nil, cobra.ShellCompDirectiveError
		}
		for _, source := range sources {
			names, _ := source(cmd.Context(), c) // a shell can't show the error, and the other names still help
			found = append(found, slices.DeleteFunc(names, func(name string) bool { return !strings.HasPrefix(name, prefix) })...)
		}
		slices.Sort(found)
		return slices.Compact(found), cobra.ShellCompDirectiveNoFileComp
	}
}

func namespaceNames(ctx context.Context, c *cluster.Client) ([]string, error) {
	var list corev1.NamespaceList
	err := c.List(ctx, &list)
	return namesOf(list.Items), err
}

func serviceNames(ctx context.Context, c *cluster.Client) ([]string, error) {
	var list corev1.ServiceList
	err := c.ListInNamespace(ctx, "Services", c.Namespace, &list)
	return namesOf(list.Items), err
}

func podNames(ctx context.Context, c *cluster.Client) ([]string, error) {
	var list corev1.PodList
	err := c.ListInNamespace(ctx, "pods", c.Namespace, &list)
	return namesOf(list.Items), err
}

func presenceNames(ctx context.Context, c *cluster.Client) ([]string, error) {
	var list v1alpha1.PresenceList
	err := c.ListInNamespace(ctx, "Presences", c.Namespace, &list)
	return namesOf(list.Items), err
}

func namesOf[T any, P interface {
	*T
	GetName() string
}](objects []T) (names []string) {
	for i := range objects {
		names = append(names, P(&objects[i]).GetName())
	}
	return names
}
