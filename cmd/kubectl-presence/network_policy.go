package main

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/validation"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/yaml"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/pods"
	"github.com/rollcall-dev/rollcall/internal/problem"
	"github.com/rollcall-dev/rollcall/plugin/cluster"
	"github.com/rollcall-dev/rollcall/plugin/output"
	"github.com/rollcall-dev/rollcall/plugin/report"
)

// networkPolicyOptions holds the flags of kubectl presence network-policy.
type networkPolicyOptions struct {
	nodeCIDRs []string
	force     bool
}

func (p *plugin) networkPolicyCommand() *cobra.Command {
	var o networkPolicyOptions
	cmd := &cobra.Command{
		Use:   "network-policy PRESENCE",
		Short: "Print the NetworkPolicies that probes need for the pods of a Presence",
		Long: `Print a NetworkPolicy that lets Rollcall's agents reach the probed ports of a Presence's
pods. You can name a Service in place of its Presence. The command changes nothing.

Each policy only selects pods that another NetworkPolicy already restricts, because it
would cut other pods off. If there are no such pods, or you may not list the policies, the
command prints the policy as a comment, and fails.`,
		Example: "  kubectl presence network-policy web -n shop | kubectl apply -f -",
		Args:    exactlyOneArg("Presence"),
		RunE: func(cmd *cobra.Command, args []string) error {
			return p.printNetworkPolicy(cmd.Context(), args[0], o)
		},
	}
	cmd.Flags().StringSliceVar(&o.nodeCIDRs, "node-cidr", nil, "The `networks` from which agents with hostNetwork connect. Default: the addresses of today's nodes")
	cmd.Flags().BoolVar(&o.force, "force", false, "Print the ingress policies even if they may lock out the clients of the pods")
	return cmd
}

func (p *plugin) printNetworkPolicy(ctx context.Context, arg string, o networkPolicyOptions) error {
	var s report.PolicyState
	for _, text := range o.nodeCIDRs {
		network, err := netip.ParsePrefix(text)
		if err != nil {
			return fmt.Errorf("--node-cidr %q isn't a network: write it as 10.0.0.0/24", text)
		}
		s.NodeNetworks = append(s.NodeNetworks, network)
	}
	name := strings.TrimPrefix(arg, "presence/")
	if len(validation.IsDNS1123Subdomain(name)) > 0 {
		return fmt.Errorf("%q isn't the name of a Presence. Choose its namespace with -n", arg)
	}
	c, err := p.newClusterClient()
	if err != nil {
		return err
	}
	if err := p.readProbeEndpoints(ctx, c, name, &s); err != nil {
		return err
	}
	var policies networkingv1.NetworkPolicyList
	listErr := c.ListInNamespace(ctx, "NetworkPolicies", c.Namespace, &policies)
	if listErr != nil && !apierrors.IsForbidden(listErr) {
		return listErr
	}
	s.Policies = policies.Items
	plan, err := report.NewPolicyPlan(s)
	if err != nil {
		return output.Failure{Err: err}
	}
	for _, n := range plan.Notes {
		fmt.Fprintln(p.stderr, "note: "+n)
	}
	return p.printPolicyPlan(s, plan, listErr == nil, o.force)
}

// printPolicyPlan prints the safe policies, and with force also the unsafe one. It fails if there is nothing to apply.
func (p *plugin) printPolicyPlan(s report.PolicyState, plan report.PolicyPlan, knowsPolicies, force bool) error {
	namespace, name := s.Presence.Namespace, s.Presence.Name
	risk := fmt.Sprintf("no NetworkPolicy in namespace %s restricts connections to the pods of presence/%s, so this one would lock out their clients. "+
		"If the agents are blocked, look for egress policies in namespace %s, policies of your network plugin, or a firewall", namespace, name, s.SystemNamespace)
	if !knowsPolicies {
		risk = fmt.Sprintf("you may not list the NetworkPolicies in namespace %s. Unless one of them selects the pods of presence/%s, this one would lock out their clients", namespace, name)
	}
	if plan.Unsafe != nil && force {
		fmt.Fprintln(p.stderr, "warning: "+risk)
		plan.Policies = append(plan.Policies, plan.Unsafe...)
	}
	switch {
	case len(plan.Policies) > 0:
		return p.printPolicies(plan.Policies, "")
	case plan.Unsafe == nil:
		return output.Failuref("presence/%s needs no NetworkPolicy, because agents send it no probes", name)
	}
	if err := p.printPolicies(plan.Unsafe, "# "); err != nil {
		return err
	}
	return output.Failuref("the policy is commented out, because %s. To print it anyway, add --force", risk)
}

// getPresenceOrThatOfService reads the named Presence. If there is none, it reads the Presence of the named Service.
func getPresenceOrThatOfService(ctx context.Context, c *cluster.Client, name string, into *v1alpha1.Presence) error {
	err := c.Get(ctx, client.ObjectKey{Namespace: c.Namespace, Name: name}, into)
	var all v1alpha1.PresenceList
	if cluster.IsObjectNotFound(err) && c.List(ctx, &all, client.InNamespace(c.Namespace)) == nil {
		slices.SortFunc(all.Items, func(a, b v1alpha1.Presence) int { return v1alpha1.ComparePrecedence(&a, &b) })
		for _, p := range all.Items {
			if p.Spec.Servers != nil && p.Spec.Servers.Service == name {
				*into = p
				return nil
			}
		}
	}
	return err
}

// readProbeEndpoints reads both ends of the probes into s: a Presence with its pods, and the agents of its
// installation.
func (p *plugin) readProbeEndpoints(ctx context.Context, c *cluster.Client, name string, s *report.PolicyState) error {
	s.Presence = &v1alpha1.Presence{}
	switch err := getPresenceOrThatOfService(ctx, c, name, s.Presence); {
	case cluster.IsObjectNotFound(err):
		return output.Failuref("there is no Presence %s in namespace %s. Choose the namespace with -n, or list all: kubectl get presences -A", name, c.Namespace)
	case err != nil:
		return c.WrapAPIError("reading presence/"+name, err)
	case s.Presence.Spec.Servers == nil:
		return output.Failuref("presence/%s has no spec.servers, so agents probe no pods for it. Name a Presence of servers", name)
	case s.Presence.ServiceProblem() != "":
		return output.Failuref("agents probe no pods for presence/%s. %s", name, strings.TrimSuffix(problem.OfService(s.Presence).Message(), "."))
	}
	s.Presence = s.Presence.Resolved()
	var servers, agents corev1.PodList
	if err := c.ListInNamespace(ctx, "pods", c.Namespace, &servers); err != nil {
		return err
	}
	p.installation = p.installation.ForPresence(s.Presence)
	switch err := c.ListInNamespace(ctx, "agents", p.installation.Namespace, &agents, &client.ListOptions{Raw: &metav1.ListOptions{LabelSelector: cluster.RollcallSelector + "," + pods.AgentSelector}}); {
	case apierrors.IsForbidden(err):
		fmt.Fprintf(p.stderr, "note: You may not list the agents in namespace %s. If they run in another one, set --system-namespace. If they use hostNetwork, set --node-cidr.\n", p.installation.Namespace)
	case err != nil:
		return err
	case len(agents.Items) == 0:
		fmt.Fprintf(p.stderr, "note: There is no agent in namespace %s. If Rollcall is installed in another namespace, set --system-namespace.\n", p.installation.Namespace)
	}
	s.Pods, s.Agents, s.SystemNamespace = servers.Items, agents.Items, p.installation.Namespace
	return nil
}

// printPolicies prints the policies as YAML documents, and begins each of their lines with linePrefix.
func (p *plugin) printPolicies(policies []networkingv1.NetworkPolicy, linePrefix string) error {
	documents := make([]string, len(policies))
	for i := range policies {
		raw, err := yaml.Marshal(&policies[i])
		if err != nil {
			return output.Failure{Err: err}
		}
		documents[i] = string(raw)
	}
	fmt.Fprintln(p.stdout, "# Delete this together with your own policies for these pods. Alone, it blocks their other traffic.")
	for line := range strings.Lines(strings.Join(documents, "---\n")) {
		fmt.Fprint(p.stdout, linePrefix+line)
	}
	return nil
}
