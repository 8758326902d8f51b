package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/controllers/explain"
	"github.com/rollcall-dev/rollcall/internal/controller/replay"
)

// desk answers the requests of the web page.
type desk struct {
	*plugin
	// cluster is nil if the page shows a file.
	cluster *cluster
	file    string
	// flags are the flags of the command line that select the cluster.
	flags   []string
	history *history
}

func (d *desk) handler() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /now", func(w http.ResponseWriter, r *http.Request) {
		s, err := d.situation(r.Context())
		reply(w, s, err)
	})
	mux.HandleFunc("GET /story", d.recorded(func(r *replay.Recording, _ url.Values) (any, error) { return r.Story(), nil }))
	mux.HandleFunc("GET /comparison", d.recorded(func(r *replay.Recording, q url.Values) (any, error) {
		return (&newSettings{sets: q["set"], presence: q.Get("presence")}).compare(r)
	}))
	mux.HandleFunc("GET /answers", d.recorded(func(r *replay.Recording, q url.Values) (any, error) {
		return answersOf(r.Story(), q.Get("server")), nil
	}))
	if d.cluster == nil {
		return mux
	}
	mux.HandleFunc("GET /server", func(w http.ResponseWriter, r *http.Request) {
		namespace, name, _ := strings.Cut(r.URL.Query().Get("name"), "/")
		found, err := d.aside().report(r.Context(), d.cluster, client.ObjectKey{Namespace: namespace, Name: name})
		if err != nil {
			reply(w, nil, err)
			return
		}
		reply(w, struct {
			*report
			Doing []string `json:"doing"`
			// Outdated says why the state may not be current.
			Outdated string `json:"outdated,omitempty"`
		}{found, found.doing(d.now()), found.outdated(d.now())}, nil)
	})
	mux.HandleFunc("GET /preview", func(w http.ResponseWriter, r *http.Request) {
		q := r.URL.Query()
		v, err := d.preview(r.Context(), action{q.Get("verb"), q.Get("kind"), q.Get("namespace"), q.Get("name")})
		reply(w, v, err)
	})
	mux.HandleFunc("POST /act", d.act)
	return mux
}

// recorded handles requests for data that answer takes from the recording.
func (d *desk) recorded(answer func(*replay.Recording, url.Values) (any, error)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		var v any
		recording, err := d.history.get(r.Context(), d.now())
		if err == nil {
			v, err = answer(recording, r.URL.Query())
		}
		reply(w, v, err)
	}
}

// aside returns a copy of the plugin for one request. The request can select another installation in the
// copy.
func (d *desk) aside() *plugin {
	q := *d.plugin
	return &q
}

// reply writes v as a JSON object. If err isn't nil, the object only has the field error with a sentence.
func reply(w http.ResponseWriter, v any, err error) {
	w.Header().Set("Content-Type", "application/json")
	if err != nil {
		w.WriteHeader(http.StatusBadGateway)
		v = map[string]string{"error": spoken(err)}
	}
	_ = json.NewEncoder(w).Encode(v) // it fails only if the browser has gone
}

// spoken returns an error as a sentence. Fields such as servers.port keep their first letter.
func spoken(err error) string {
	text := err.Error()
	if first, _, _ := strings.Cut(text, " "); !strings.Contains(first, ".") {
		text = capital(text)
	}
	return sentence(text)
}

// situation is the state that the page shows.
type situation struct {
	// At is when it was read, and Cluster the context of the kubeconfig.
	At      time.Time `json:"at"`
	Cluster string    `json:"cluster"`
	// Recording is the name of the file that the page shows instead of a cluster.
	Recording string              `json:"recording,omitempty"`
	Presences []v1alpha1.Presence `json:"presences"`
	Failovers []v1alpha1.Failover `json:"failovers"`
	// Concerns are what the reader should know first.
	Concerns []concern `json:"concerns"`
	// Overviews are the answers of the controllers, one for each installation.
	Overviews []explain.Overview `json:"overviews"`
	// Missing says what couldn't be read or may be out of date, for example because of a missing
	// permission.
	Missing []string `json:"missing"`
	// Alive is true if everything is known to be alive now.
	Alive bool `json:"alive"`
}

func (d *desk) situation(ctx context.Context) (*situation, error) {
	s := &situation{At: d.now(), Recording: d.file, Concerns: []concern{}, Overviews: []explain.Overview{}, Missing: []string{}}
	if d.cluster == nil {
		return s, nil
	}
	s.Cluster = d.cluster.name
	var presences v1alpha1.PresenceList
	var failovers v1alpha1.FailoverList
	var wg sync.WaitGroup
	var faults [2]error
	wg.Go(func() { faults[0] = d.cluster.everywhere(ctx, "Presences", &presences) })
	wg.Go(func() { faults[1] = d.cluster.everywhere(ctx, "Failovers", &failovers) })
	wg.Wait()
	for _, err := range faults {
		if errors.As(err, new(away)) && d.controller == "" {
			return nil, err
		}
		if err != nil {
			s.Missing = append(s.Missing, spoken(err))
		}
	}
	s.Presences, s.Failovers = presences.Items, failovers.Items
	slices.SortFunc(s.Failovers, func(a, b v1alpha1.Failover) int { return b.CreationTimestamp.Compare(a.CreationTimestamp.Time) })
	var unled []string
	for _, system := range d.systems(s.Presences) {
		q := d.aside()
		q.system = system
		o, err := q.overview(ctx, d.cluster)
		if err != nil {
			s.Missing = append(s.Missing, sentence("Only part of the state is known: "+err.Error()))
			if errors.As(err, new(errNoController)) {
				unled = append(unled, system)
			}
			continue
		}
		s.Overviews = append(s.Overviews, *o)
		if old := outdated(o.Controller, o.Leading || d.controller != "", o.At, s.At); old != "" {
			s.Missing = append(s.Missing, old)
		}
	}
	s.Concerns = concerns(s.Presences, s.Failovers, func(p *v1alpha1.Presence) bool { return slices.Contains(unled, d.systemOf(p)) })
	s.Alive = s.allAlive()
	return s, nil
}

// allAlive reports whether everything is known to be alive now. The other conditions of a Presence that isn't
// Ready can be old.
func (s *situation) allAlive() bool {
	return len(s.Missing) == 0 && !slices.ContainsFunc(s.Presences, func(p v1alpha1.Presence) bool {
		return !meta.IsStatusConditionTrue(p.Status.Conditions, v1alpha1.ConditionReady) || !meta.IsStatusConditionTrue(p.Status.Conditions, v1alpha1.ConditionHealthy)
	})
}

// everywhere lists the objects of all namespaces, or of the user's own if the user may not see more.
func (c *cluster) everywhere(ctx context.Context, what string, into client.ObjectList) error {
	err := c.List(ctx, into)
	if !apierrors.IsForbidden(err) {
		return c.problem("listing the "+what+" of all namespaces", err)
	}
	if c.list(ctx, what, c.namespace, into) == nil {
		return fail("you see only the %s of namespace %s. You need the permission to list them in all namespaces (%w)", what, c.namespace, err)
	}
	return c.problem("listing the "+what, err)
}

// systems returns the namespaces of the installations that watch these Presences.
func (d *desk) systems(of []v1alpha1.Presence) []string {
	if len(of) == 0 {
		return []string{d.system}
	}
	var all []string
	for i := range of {
		all = append(all, d.systemOf(&of[i]))
	}
	slices.Sort(all)
	return slices.Compact(all)
}

// systemOf returns the namespace of the installation that watches a Presence.
func (d *desk) systemOf(p *v1alpha1.Presence) string {
	if d.systemGiven || d.controller != "" {
		return d.system
	}
	return cmp.Or(v1alpha1.InstallationOf(p), d.system)
}

// overview returns what the leading controller watches. If the leader doesn't answer, it uses another
// controller.
func (p *plugin) overview(ctx context.Context, c *cluster) (*explain.Overview, error) {
	answers, err := p.ask(ctx, c, explain.OverviewPath, url.Values{})
	if err != nil {
		return nil, err
	}
	return leading(answers, func(o *explain.Overview) (bool, time.Time) { return o.Leading, o.At })
}
