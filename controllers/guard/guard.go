// Package guard keeps strangers away from the controller's HTTP routes. The function decide is the rule. A
// Guard gathers the facts for it, and carries its decisions out.
package guard

import (
	"context"
	"fmt"
	"iter"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/cache"
	typedcorev1 "k8s.io/client-go/kubernetes/typed/core/v1"
	"k8s.io/client-go/rest"

	"github.com/rollcall-dev/rollcall/controllers/explain"
)

const (
	// proxyHeader is a header that the API server adds to each request that it forwards to a pod.
	proxyHeader = "X-Forwarded-Uri"
	// repeatsParameter counts how often a request has followed the action actionRepeat.
	repeatsParameter = "repeats"
	// RefusePods remembers maxAdmitted addresses for admittedLifetime. Otherwise it would look at all pods for each new pod.
	maxAdmitted, admittedLifetime = 256, time.Second
)

// Config configures a Guard. Only Readers is optional.
type Config struct {
	Readers Readers
	// Namespace and PodName name the controller's own pod.
	Namespace, PodName string
	RestConfig         *rest.Config
	// Pods iterates over the pods of all namespaces. It must not wait for the API server.
	Pods   iter.Seq[*corev1.Pod]
	Logger *slog.Logger
}

// Guard passes on only the requests that decide admits.
type Guard struct {
	cfg Config
	api *typedcorev1.CoreV1Client

	searchMu sync.Mutex // held during a search
	// unclaimedSearches limits the searches for requests that don't claim to come through the API server.
	unclaimedSearches *rate.Limiter
	searches          atomic.Pointer[searches]
	barrier           atomic.Pointer[barrier] // that of the latest search
}

// New returns a Guard. It sends no requests.
func New(cfg Config) (*Guard, error) {
	api, err := newSearchClient(cfg.RestConfig)
	if err != nil {
		return nil, fmt.Errorf("guard: %w", err)
	}
	g := &Guard{cfg: cfg, api: api, unclaimedSearches: rate.NewLimiter(1, 1)}
	g.searches.Store(&searches{})
	return g, nil
}

// Register adds the given paths to mux, and passes the admitted requests for them on to routes. It also adds the
// route that searches use.
func (g *Guard) Register(mux *http.ServeMux, routes http.Handler, paths ...string) {
	mux.HandleFunc("GET "+callerPath, g.serveCaller)
	for _, path := range paths {
		mux.Handle("GET "+path, g.Protect(routes))
	}
}

// Protect passes the admitted requests on to next, and refuses the others.
func (g *Guard) Protect(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { g.serve(w, r, next) })
}

// Split is Protect for a route that a token can open too, such as /metrics. It passes a stranger's direct request on to
// others. It also admits a direct request from the API server's address, whose owner could add the header anyway.
func (g *Guard) Split(admitted, others http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch request, port, ok := g.readRequest(r); {
		case request.ClaimsProxy:
			g.serve(w, r, admitted)
		case ok && g.knowsAddress(r.Context(), request, port):
			admitted.ServeHTTP(w, r)
		default:
			others.ServeHTTP(w, r)
		}
	})
}

// RefusePods protects a webhook. It refuses a pod, unless that is a reader or a search on httpPort finds it, such as a
// Konnectivity agent. Other addresses pass without a search: the API server calls a webhook through its Service, and
// so may have an address that no search finds.
func (g *Guard) RefusePods(next http.Handler, httpPort int) http.Handler {
	admitted, warnings := cache.NewLRUExpireCache(maxAdmitted), &rate.Sometimes{Interval: time.Minute}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		remote, _ := netip.ParseAddrPort(r.RemoteAddr) // no pod has an invalid address
		if _, isAdmitted := admitted.Get(remote.Addr()); !isAdmitted {
			request := request{Caller: identify(remote.Addr(), g.cfg.Pods), ArrivedAt: time.Now(), ClaimsProxy: true}
			if request.Caller.IsPod() {
				if action, _ := g.decide(r.Context(), request, httpPort); action != actionAnswer {
					warnings.Do(func() {
						g.cfg.Logger.Warn("The webhook refuses a call from a pod. If that pod forwards the API server's calls, add its namespace to controller.readers", "address", remote.Addr())
					})
					http.Error(w, "the webhook answers no pods", http.StatusForbidden)
					return
				}
			}
			admitted.Add(remote.Addr(), true, admittedLifetime)
		}
		next.ServeHTTP(w, r)
	})
}

// knowsAddress is decide with at most a quick search, because a Prometheus without a token asks again and again.
func (g *Guard) knowsAddress(ctx context.Context, r request, port int) bool {
	r.ClaimsProxy = true
	action, _ := decide(r, g.cfg.Readers, *g.searches.Load())
	if action == actionSearchFirst && g.unclaimedSearches.Allow() && g.searchMu.TryLock() {
		defer g.searchMu.Unlock()
		g.searches.Store(new(g.searches.Load().With(g.search(ctx, port, quickSearch))))
		action, _ = decide(r, g.cfg.Readers, *g.searches.Load())
	}
	return action == actionAnswer
}

// readRequest returns the facts of a request, and the port at which it has arrived. ok is false if it has no IP address.
func (g *Guard) readRequest(r *http.Request) (_ request, port int, ok bool) {
	remote, err := netip.ParseAddrPort(r.RemoteAddr)
	local, isTCP := r.Context().Value(http.LocalAddrContextKey).(*net.TCPAddr)
	if err != nil || !isTCP {
		return request{}, 0, false
	}
	repeats, _ := strconv.Atoi(r.URL.Query().Get(repeatsParameter)) // 0 if it is missing
	return request{
		Caller: identify(remote.Addr(), g.cfg.Pods), ArrivedAt: time.Now(),
		ClaimsProxy: r.Header.Get(proxyHeader) != "", Repeats: repeats,
	}, local.Port, true
}

func (g *Guard) serve(w http.ResponseWriter, r *http.Request, routes http.Handler) {
	request, port, ok := g.readRequest(r)
	if !ok {
		explain.Refuse(w, http.StatusForbidden, "this request has no IP address, so the controller can't tell who sent it: serve the routes over TCP")
		return
	}
	switch action, refusal := g.decide(r.Context(), request, port); action {
	case actionAnswer:
		routes.ServeHTTP(w, r)
	case actionRepeat:
		// The plugin follows a redirect. The location is relative, because proxies put a prefix before the path.
		query := r.URL.Query()
		query.Set(repeatsParameter, strconv.Itoa(request.Repeats+1))
		w.Header().Set("Location", "?"+query.Encode())
		w.Header().Set("Connection", "close") // or else the API server would use this connection again
		w.WriteHeader(http.StatusTemporaryRedirect)
	default:
		explain.Refuse(w, http.StatusForbidden, refusal)
	}
}

// decide is decide, with searches if the decision needs them. Requests that arrive together share them. A
// search goes on if the client gives up, so that its next request is answered at once.
func (g *Guard) decide(ctx context.Context, r request, port int) (action action, refusal string) {
	action, refusal = decide(r, g.cfg.Readers, *g.searches.Load())
	if action != actionSearchFirst {
		return action, refusal
	}
	g.searchMu.Lock()
	defer g.searchMu.Unlock()
	for _, size := range []searchSize{quickSearch, fullSearch} {
		known := g.searches.Load()
		if action, _ := decide(r, g.cfg.Readers, *known); action == actionSearchFirst {
			g.searches.Store(new(known.With(g.search(context.WithoutCancel(ctx), port, size))))
		}
	}
	return decide(r, g.cfg.Readers, *g.searches.Load())
}
