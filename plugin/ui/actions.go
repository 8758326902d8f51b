package ui

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/validation"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/plugin/drain"
	"github.com/rollcall-dev/rollcall/plugin/output"
	"github.com/rollcall-dev/rollcall/plugin/report"
)

// Action is a request from the web UI to run a kubectl presence subcommand on one object.
type Action struct {
	// Verb is drain, undrain, pause, resume or adopt. Kind is pod, failover, presence or service.
	Verb      string `json:"verb"`
	Kind      string `json:"kind"`
	Namespace string `json:"namespace"`
	Name      string `json:"name"`
}

// undrainVerb deletes the Failover of a drain. The plugin has no command for that, because kubectl does.
const undrainVerb = "undrain"

// commandArgs returns the arguments of kubectl for the action. It rejects names that could be read as flags.
func (a Action) commandArgs() ([]string, error) {
	if len(validation.ValidateNamespaceName(a.Namespace, false)) > 0 || len(validation.NameIsDNSSubdomain(a.Name, false)) > 0 {
		return nil, fmt.Errorf("%q in namespace %q can't be the name of an object", a.Name, a.Namespace)
	}
	target := a.Name
	switch a.Verb + " " + a.Kind {
	case "drain pod", "pause presence", "resume presence", "adopt service":
	case "pause pod", "resume pod":
		target = "pod/" + a.Name
	case undrainVerb + " failover":
		return []string{"delete", "failover", a.Name, "-n", a.Namespace}, nil
	default:
		return nil, fmt.Errorf("the page can't %s a %s", a.Verb, a.Kind)
	}
	return []string{"presence", a.Verb, target, "-n", a.Namespace}, nil
}

// ActionPreview describes what an action will do, so that the user can confirm it.
type ActionPreview struct {
	// ShellCommand is the command line that would perform the same action in a terminal.
	ShellCommand string   `json:"command"`
	Consequences []string `json:"happens"`
	// AdoptionDiff is the diff that kubectl presence adopt would apply. It is empty for other actions.
	AdoptionDiff string `json:"changes,omitempty"`
}

// PreviewAction describes what an action would do. It changes nothing.
func (d *Backend) PreviewAction(ctx context.Context, a Action) (*ActionPreview, error) {
	args, err := a.commandArgs()
	if err != nil {
		return nil, err
	}
	preview := &ActionPreview{ShellCommand: d.shellCommand(args)}
	key := client.ObjectKey{Namespace: a.Namespace, Name: a.Name}
	switch a.Verb {
	case "drain":
		preview.Consequences, err = d.describeDrainConsequences(ctx, key)
	case undrainVerb:
		preview.Consequences = []string{"Services send new clients to the pod again.", "The clients that have moved stay where they are."}
	case "pause":
		preview.Consequences, err = d.describePauseConsequences(ctx, a.Kind, key)
	case "resume":
		preview.Consequences = []string{"Rollcall acts on failures of " + a.Name + " again, unless the mode of its Presence or another pause forbids it."}
	case "adopt":
		var notes bytes.Buffer
		var changes bytes.Buffer
		err = d.RunCommand(ctx, append(args[1:], "--dry-run"), &changes, &notes)
		preview.AdoptionDiff = changes.String()
		preview.Consequences = append([]string{"Rollcall can take the pods of this Service out of service. These are the changes:"}, parseNoteLines(notes.String())...)
	}
	if err != nil {
		return nil, err
	}
	return preview, nil
}

// describeDrainConsequences returns the consequences of draining a pod, as sentences.
func (d *Backend) describeDrainConsequences(ctx context.Context, key client.ObjectKey) ([]string, error) {
	presence, err := drain.Check(ctx, d.KubeClient, key, "")
	if err != nil {
		return nil, err
	}
	clients, happens := "Its clients", []string{"Services send no new clients to " + key.Name + "."}
	// If the controller doesn't answer, the dialog says less.
	if o, err := d.Installation.ForPresence(presence).FetchOverview(ctx, d.KubeClient); err == nil {
		hasPeer := false
		for _, s := range o.Pods {
			if s.Name == key.String() && s.Clients > 1 {
				clients = fmt.Sprintf("Its %d clients", s.Clients)
			}
			hasPeer = hasPeer || s.Presence == keyOf(presence) && s.Name != key.String() && s.State == string(verdict.Alive) && !s.Out
		}
		if !hasPeer {
			happens = []string{"No other pod is in service and alive. The drain waits until there is one, and only then begins.", happens[0]}
		}
	}
	if presence.Spec.Servers.Probe.Heartbeats() {
		return append(happens, clients+" move to other servers, at a rate that those can handle.",
			"It stays out of service until its process restarts, or until you delete the Failover."), nil
	}
	fate := " stay connected until they close their connections."
	switch settings := &presence.Spec.Servers.Failover; {
	case settings.HandsOver() && settings.MoveSessions:
		fate = " move if they use HTTP or gRPC, and WebSockets and other sessions are closed, unless they are bound to this pod."
	case settings.HandsOver():
		fate = " move if they use HTTP or gRPC, unless they are bound to this pod."
	}
	return append(happens, clients+fate, "It stays out of service until its pod is replaced, or until you delete the Failover."), nil
}

// describePauseConsequences returns the consequences of pausing a Presence or a pod, as sentences.
func (d *Backend) describePauseConsequences(ctx context.Context, kind string, key client.ObjectKey) ([]string, error) {
	var object client.Object = &v1alpha1.Presence{}
	if kind == "pod" {
		object = &corev1.Pod{}
	}
	if err := d.KubeClient.Get(ctx, key, object); err != nil {
		return nil, d.KubeClient.WrapAPIError("reading "+kind+" "+key.Name, err)
	}
	var notes bytes.Buffer
	report.PrintCancelledFailovers(ctx, &notes, d.KubeClient, object)
	return append([]string{
		fmt.Sprintf("Rollcall still reports the state of %s, and takes no action on it.", key.Name),
		"Pods that are out of service return, even if they hang, unless somebody has drained them.",
		"This lasts until somebody resumes it.",
	}, parseNoteLines(notes.String())...), nil
}

// parseNoteLines returns one sentence for each line of a command's output, without the prefix "note: ".
func parseNoteLines(printed string) []string {
	var sentences []string
	for line := range strings.Lines(printed) {
		sentences = append(sentences, output.Sentence(output.Capitalize(strings.TrimPrefix(strings.TrimSpace(line), "note: "))))
	}
	return sentences
}

// secretFlagPattern matches flags whose values the page must not show.
var secretFlagPattern = regexp.MustCompile(`^--(token|password|username|controller)=`)

// shellCommand returns a command line that the user can paste into a shell. It leaves out secret flags.
func (d *Backend) shellCommand(args []string) string {
	shown := slices.DeleteFunc(slices.Clone(d.ClusterFlags), secretFlagPattern.MatchString)
	words := append([]string{"kubectl"}, append(slices.Clone(args), shown...)...)
	for i, w := range words {
		if regexp.MustCompile(`[^\w@%+=:,./-]`).MatchString(w) {
			words[i] = "'" + strings.ReplaceAll(w, "'", `'\''`) + "'"
		}
	}
	return strings.Join(words, " ")
}

// handleAction runs the subcommand that the web UI requests, and streams its output as JSON lines of the form
// {"text": "..."}. If the subcommand fails, the last line is {"error": "..."}. The subcommand keeps running
// if the browser disconnects.
func (d *Backend) handleAction(w http.ResponseWriter, r *http.Request) {
	var a Action
	err := json.NewDecoder(http.MaxBytesReader(w, r.Body, 1<<16)).Decode(&a)
	if err != nil {
		writeJSONResponse(w, nil, fmt.Errorf("the request is unreadable: %w", err))
		return
	}
	args, err := a.commandArgs()
	if err != nil {
		writeJSONResponse(w, nil, err)
		return
	}
	if a.Verb == "adopt" {
		args = append(args, "--yes")
	}
	w.Header().Set("Content-Type", "application/x-ndjson")
	out := jsonLinesWriter{w}
	if ctx := context.WithoutCancel(r.Context()); a.Verb == undrainVerb {
		err = d.undrain(ctx, client.ObjectKey{Namespace: a.Namespace, Name: a.Name}, out)
	} else {
		err = d.RunCommand(ctx, args[1:], out, out)
	}
	if err != nil {
		out.writeLine("error", formatErrorAsSentence(err))
	}
}

func (d *Backend) undrain(ctx context.Context, key client.ObjectKey, out io.Writer) error {
	var fo v1alpha1.Failover
	err := d.KubeClient.Get(ctx, key, &fo)
	if err == nil && fo.Spec.Reason != v1alpha1.FailoverDrain {
		return fmt.Errorf("the Failover %s is no drain, so Rollcall puts its pod back by itself", key.Name)
	}
	if err == nil {
		err = d.KubeClient.Delete(ctx, &fo, client.Preconditions{UID: &fo.UID})
	}
	if err == nil {
		fmt.Fprintf(out, "failover.rollcall.dev/%s deleted\n", key.Name)
	}
	return d.KubeClient.WrapAPIError("deleting Failover "+key.Name, err)
}

// jsonLinesWriter sends each write to the browser as one line of JSON, and flushes it.
type jsonLinesWriter struct{ w http.ResponseWriter }

func (l jsonLinesWriter) Write(b []byte) (int, error) {
	l.writeLine("text", output.EscapeInvisible(string(b), "\n\t"))
	return len(b), nil
}

func (l jsonLinesWriter) writeLine(key, text string) {
	_ = json.NewEncoder(l.w).Encode(map[string]string{key: text}) // fails only if the browser has disconnected
	_ = http.NewResponseController(l.w).Flush()
}
