package main

import (
	"context"
	"encoding/json"
	"fmt"
	"net/url"
	"strings"

	"github.com/spf13/cobra"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/controllers/explain"
	"github.com/rollcall-dev/rollcall/internal/wire"
	"github.com/rollcall-dev/rollcall/plugin/output"
	"github.com/rollcall-dev/rollcall/plugin/report"
)

func (p *plugin) findClientCommand() *cobra.Command {
	var o outputOptions
	var presence string
	cmd := &cobra.Command{
		Use:   "who CLIENT | who USER",
		Short: "Find the server that a client is connected to, or the devices of a user",
		Long: `Print the server that a client is connected to, or was last, for each Presence that
knows the client's ID. For the name of a user, print the devices that are online, or
else the last one.

If several devices use the ID and disconnect each other, it also prints their
addresses.

Sessions are in etcd and not in the Kubernetes API. So the plugin asks a controller,
through the API server (you need the permission "get pods/proxy" in Rollcall's
namespace) or at --controller. Only the client's server knows whether a heartbeat is late.`,
		Example: `  kubectl presence who phone-4711
  kubectl presence who phone-4711 --presence im/android
  kubectl presence who alice`,
		Args: exactlyOneArg("client"),
		RunE: func(cmd *cobra.Command, args []string) error {
			s, err := p.findSessions(cmd.Context(), args[0], presence)
			if err != nil {
				return err
			}
			if o.format != "" {
				return output.Print(p.stdout, o.format, s)
			}
			fmt.Fprint(p.stdout, report.FormatSessions(s, p.now()))
			return nil
		},
	}
	o.addFlag(cmd)
	cmd.Flags().StringVar(&presence, "presence", "", "`NAMESPACE/NAME` of the client's Presence. Default: all Presences")
	return cmd
}

func (p *plugin) findSessions(ctx context.Context, id, presence string) (*explain.Sessions, error) {
	if !wire.ValidClientID(id) {
		return nil, fmt.Errorf("%q can't be a client ID: it is empty, too long, or has characters that client IDs can't have", truncateForError(id))
	}
	c, err := p.newClusterClient()
	if err != nil {
		return nil, err
	}
	query := url.Values{"client": {id}}
	if presence != "" {
		if !strings.Contains(presence, "/") {
			presence = c.Namespace + "/" + presence
		}
		if _, _, err := wire.ParseUserName(presence); err != nil {
			return nil, fmt.Errorf("--presence %q is not NAMESPACE/NAME", presence)
		}
		query.Set("presence", presence)
		var object v1alpha1.Presence
		namespace, name, _ := strings.Cut(presence, "/")
		if p.installation.ControllerURL == "" && c.Get(ctx, client.ObjectKey{Namespace: namespace, Name: name}, &object) == nil { // if Get fails, query the default installation: it gives a clearer error
			p.installation = p.installation.ForPresence(&object)
		}
	}
	answers, err := p.installation.QueryControllers(ctx, c, explain.SessionsPath, query)
	if err != nil {
		return nil, output.Failuref("only a controller can find clients, and none has answered: %w", err)
	}
	var s explain.Sessions
	if err := json.Unmarshal(answers[0], &s); err != nil {
		return nil, output.Failuref("the controller's answer is unreadable. Use the plugin of the same version as Rollcall (%w)", err)
	}
	if len(s.Sessions) == 0 && len(s.Devices) == 0 {
		scope := "the cluster"
		if presence != "" {
			scope = "Presence " + presence
		}
		return nil, output.Failuref("%s has no client %s. Check the ID. Rollcall lists a client only if its credential proves that ID. "+
			"It forgets clients that have been offline for longer than clients.retention", scope, output.SingleLine(id))
	}
	return &s, nil
}

// truncateForError shortens a text to 64 characters for an error message.
func truncateForError(s string) string {
	if r := []rune(s); len(r) > 64 {
		return string(r[:64]) + "…"
	}
	return s
}
