// Package ui is the web page of kubectl presence ui. The folder src has its front end, and a Page controls access.
//
// The map of calls and its figures come from the severers, which find callers in samples of a pod's sockets. Nothing is
// written to etcd for them. A controller must ask each node, so the front end waits between two rounds
// for 3 s, or for 0.1 s per node if that is longer.
//
// The map follows the worst fault until the user chooses a namespace. With more than 20 boxes, each shows one figure:
// the rate, or the failures if at least 1 % fail. During a fault, and while the user filters, such a map begins with
// only the part that matters.
package ui

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/controllers/explain"
	"github.com/rollcall-dev/rollcall/decision/replay"
	"github.com/rollcall-dev/rollcall/plugin/cluster"
	"github.com/rollcall-dev/rollcall/plugin/output"
	"github.com/rollcall-dev/rollcall/plugin/report"
)

// Backend serves the JSON API of the web page.
type Backend struct {
	Installation cluster.Installation
	Now          func() time.Time
	// RunCommand runs a subcommand of the plugin as if the user had typed it.
	RunCommand func(ctx context.Context, args []string, stdout, stderr io.Writer) error
	// KubeClient is nil if the web UI shows a recording from a file instead of a live cluster.
	KubeClient    *cluster.Client
	RecordingFile string
	// ClusterFlags are the flags of the command line that select the cluster.
	ClusterFlags   []string
	RecordingCache *RecordingCache

	lastSnapshot atomic.Pointer[Snapshot]
}

// Handler returns the routes of the API.
func (d *Backend) Handler() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /now", func(w http.ResponseWriter, r *http.Request) {
		s, err := d.ReadSnapshot(r.Context())
		writeJSONResponse(w, s, err)
	})
	mux.HandleFunc("GET /story", d.recordingHandler(func(r *replay.Recording, _ url.Values) (any, error) { return r.Timeline(), nil }))
	mux.HandleFunc("GET /answers", d.recordingHandler(func(r *replay.Recording, q url.Values) (any, error) {
		return podLatencies(r.Timeline(), q.Get("server")), nil
	}))
	if d.KubeClient == nil {
		return mux
	}
	mux.HandleFunc("GET /server", func(w http.ResponseWriter, r *http.Request) {
		namespace, name, _ := strings.Cut(r.URL.Query().Get("name"), "/")
		found, err := report.ForPod(r.Context(), d.KubeClient, d.Installation, client.ObjectKey{Namespace: namespace, Name: name})
		if err != nil {
			writeJSONResponse(w, nil, err)
			return
		}
		writeJSONResponse(w, struct {
			*report.Pod
			RollcallActions []string `json:"doing"`
			// StalenessWarning is the reason why the state may not be current.
			StalenessWarning string `json:"outdated,omitempty"`
		}{found, found.DescribeActions(d.Now()), found.StalenessWarning(d.Now())}, nil)
	})
	mux.HandleFunc("GET /preview", func(w http.ResponseWriter, r *http.Request) {
		q := r.URL.Query()
		v, err := d.PreviewAction(r.Context(), Action{q.Get("verb"), q.Get("kind"), q.Get("namespace"), q.Get("name")})
		writeJSONResponse(w, v, err)
	})
	mux.HandleFunc("GET /requests", func(w http.ResponseWriter, r *http.Request) {
		v, err := d.readRequests(r.Context(), r.URL.Query()["server"])
		writeJSONResponse(w, v, err)
	})
	mux.HandleFunc("GET /calls", func(w http.ResponseWriter, r *http.Request) {
		v, err := d.readCalls(r.Context(), r.URL.Query().Get("namespace"))
		writeJSONResponse(w, v, err)
	})
	mux.HandleFunc("GET /permissions", func(w http.ResponseWriter, r *http.Request) {
		writeJSONResponse(w, d.readPermissions(r.Context(), r.URL.Query().Get("namespace")), nil)
	})
	mux.HandleFunc("GET /hangs", d.handleHangs)
	mux.HandleFunc("POST /act", d.handleAction)
	return mux
}

// recordingHandler returns an HTTP handler that loads the recording, and calls respond to compute the
// response.
func (d *Backend) recordingHandler(respond func(*replay.Recording, url.Values) (any, error)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		var v any
		recording, err := d.RecordingCache.get(r.Context(), d.Now(), r.URL.Query().Has("refresh"))
		if err == nil {
			v, err = respond(recording, r.URL.Query())
		}
		writeJSONResponse(w, v, err)
	}
}

// writeJSONResponse writes v as a JSON object. If err isn't nil, it writes {"error": SENTENCE} instead.
func writeJSONResponse(w http.ResponseWriter, v any, err error) {
	w.Header().Set("Content-Type", "application/json")
	if err != nil {
		w.WriteHeader(http.StatusBadGateway)
		v = map[string]string{"error": formatErrorAsSentence(err)}
	}
	_ = json.NewEncoder(w).Encode(v) // fails only if the browser has disconnected
}

// formatErrorAsSentence formats an error as a sentence. A leading field name such as servers.port isn't capitalized.
func formatErrorAsSentence(err error) string {
	text := err.Error()
	if first, _, _ := strings.Cut(text, " "); !strings.Contains(first, ".") {
		text = output.Capitalize(text)
	}
	return output.Sentence(text)
}

// Snapshot is the current state of the cluster, as the page shows it.
type Snapshot struct {
	// ReadAt is when the snapshot was taken. ClusterName is the name of the kubeconfig context.
	ReadAt      time.Time `json:"at"`
	ClusterName string    `json:"cluster"`
	// RecordingFile is the name of the file that the page shows instead of a cluster.
	RecordingFile string              `json:"recording,omitempty"`
	Presences     []v1alpha1.Presence `json:"presences"`
	Failovers     []v1alpha1.Failover `json:"failovers"`
	// Issues are the problems that the web UI shows at the top of the page.
	Issues []presenceIssue `json:"concerns"`
	// Services are sorted by namespace and name.
	Services []service `json:"services,omitempty"`
	// ControllerOverviews are the controllers' responses to /overview, one for each installation.
	ControllerOverviews []explain.Overview `json:"overviews"`
	// Warnings tell the user which data couldn't be read or may be out of date, for example because a
	// permission is missing.
	Warnings []string `json:"missing"`
	// AllMembersAlive is true if all members are known to be alive now.
	AllMembersAlive bool `json:"alive"`
	// HangCount is the number of entries in status.hangs of all Presences.
	HangCount int `json:"hangs"`
}

// ReadSnapshot reads the state of the cluster. Parts that can't be read become warnings.
func (d *Backend) ReadSnapshot(ctx context.Context) (*Snapshot, error) {
	s := &Snapshot{ReadAt: d.Now(), RecordingFile: d.RecordingFile, Issues: []presenceIssue{}, ControllerOverviews: []explain.Overview{}, Warnings: []string{}}
	if d.KubeClient == nil {
		return s, nil
	}
	s.ClusterName = d.KubeClient.DisplayName
	var presences v1alpha1.PresenceList
	var failovers v1alpha1.FailoverList
	var wg sync.WaitGroup
	var errs [2]error
	wg.Go(func() { errs[0] = d.KubeClient.ListAllNamespaces(ctx, "Presences", &presences) })
	wg.Go(func() { errs[1] = d.KubeClient.ListAllNamespaces(ctx, "Failovers", &failovers) })
	wg.Wait()
	if apierrors.IsForbidden(errs[0]) && apierrors.IsForbidden(errs[1]) {
		errs[1] = nil // the role view allows both, so one warning is enough
	}
	for _, err := range errs {
		if errors.As(err, new(cluster.UnreachableError)) && d.Installation.ControllerURL == "" {
			return nil, err
		}
		if err != nil {
			s.Warnings = append(s.Warnings, formatErrorAsSentence(err))
		}
	}
	s.Presences, s.Failovers = cluster.Resolve(presences.Items), failovers.Items
	slices.SortFunc(s.Failovers, func(a, b v1alpha1.Failover) int { return b.CreationTimestamp.Compare(a.CreationTimestamp.Time) })
	var withoutController []string
	for _, system := range d.systemNamespaces(s.Presences) {
		q := d.Installation
		q.Namespace = system
		o, err := q.FetchOverview(ctx, d.KubeClient)
		if err != nil {
			s.Warnings = append(s.Warnings, output.Sentence("Only part of the state is known: "+err.Error()))
			if errors.As(err, new(cluster.NoControllerError)) {
				withoutController = append(withoutController, system)
			}
			continue
		}
		s.ControllerOverviews = append(s.ControllerOverviews, *o)
		if warning := report.ControllerStalenessWarning(o.Controller, o.Leading || d.Installation.ControllerURL != "", o.At, s.ReadAt); warning != "" {
			s.Warnings = append(s.Warnings, warning)
		}
	}
	statuses := &cluster.Statuses{Presences: slices.Clip(s.Presences), Failovers: slices.Clip(s.Failovers)}
	if apierrors.IsForbidden(errs[0]) {
		d.KubeClient.ReadCallees(ctx, statuses, d.KubeClient.Namespace)
	}
	s.Issues = findIssues(statuses, s.ReadAt, func(p *v1alpha1.Presence) bool { return slices.Contains(withoutController, d.systemNamespaceOf(p)) })
	s.Services = listServices(s.Presences, s.pods(), s.Issues)
	s.replaceHangsByCount()
	s.AllMembersAlive = s.AreAllMembersAlive()
	d.lastSnapshot.Store(s)
	return s, nil
}

// pods returns the pods of all installations, in a new slice.
func (s *Snapshot) pods() []explain.Pod {
	var all []explain.Pod
	for i := range s.ControllerOverviews {
		all = append(all, s.ControllerOverviews[i].Pods...)
	}
	return all
}

// AreAllMembersAlive reports whether all members are known to be alive now. It requires Ready as well as Healthy,
// because the conditions of a Presence that isn't Ready can be stale.
func (s *Snapshot) AreAllMembersAlive() bool {
	return len(s.Warnings) == 0 && !slices.ContainsFunc(s.Presences, func(p v1alpha1.Presence) bool {
		healthy := meta.FindStatusCondition(p.Status.Conditions, v1alpha1.ConditionHealthy)
		isAlive := healthy != nil && (healthy.Status == metav1.ConditionTrue || healthy.Reason == v1alpha1.ReasonCannotAct)
		return !isDerivedWithoutPods(&p) && (!cluster.IsPresenceReady(&p) || !isAlive)
	})
}

// systemNamespaces returns the namespaces of the installations that watch these Presences.
func (d *Backend) systemNamespaces(presences []v1alpha1.Presence) []string {
	if len(presences) == 0 {
		return []string{d.Installation.Namespace}
	}
	var all []string
	for i := range presences {
		all = append(all, d.systemNamespaceOf(&presences[i]))
	}
	slices.Sort(all)
	return slices.Compact(all)
}

// systemNamespaceOf returns the namespace of the installation that watches a Presence.
func (d *Backend) systemNamespaceOf(p *v1alpha1.Presence) string {
	if d.Installation.ControllerURL != "" {
		return d.Installation.Namespace
	}
	return d.Installation.ForPresence(p).Namespace
}

// handleHangs serves the report of kubectl presence hangs, for all Presences that the user may list.
func (d *Backend) handleHangs(w http.ResponseWriter, r *http.Request) {
	var list v1alpha1.PresenceList
	warning := ""
	if err := d.KubeClient.ListAllNamespaces(r.Context(), "Presences", &list); err != nil {
		if len(list.Items) == 0 {
			writeJSONResponse(w, nil, err)
			return
		}
		warning = formatErrorAsSentence(err)
	}
	writeJSONResponse(w, struct {
		*report.Hangs
		Warning string `json:"missing,omitempty"`
	}{report.ForHangs(list.Items, time.Time{}, d.Now()), warning}, nil)
}

// replaceHangsByCount removes the bulk of each Presence, because the page asks for a snapshot every 1.5 s.
func (s *Snapshot) replaceHangsByCount() {
	for i := range s.Presences {
		p := &s.Presences[i]
		s.HangCount += len(p.Status.Hangs)
		p.Status.Hangs, p.ManagedFields = nil, nil
	}
}
