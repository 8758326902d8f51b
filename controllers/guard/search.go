package guard

import (
	"context"
	"fmt"
	"net/http"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	typedcorev1 "k8s.io/client-go/kubernetes/typed/core/v1"
	"k8s.io/client-go/rest"
)

// +kubebuilder:rbac:groups="",resources=pods/proxy,verbs=get

const (
	// callerPath tells each caller its own address and port, as the controller sees them.
	callerPath = "/caller"
	// barrierTimeout is how long the calls of a search wait for each other. Those to an API server that is down
	// never arrive.
	barrierTimeout = 2 * time.Second
)

type searchSize struct {
	calls   int
	timeout time.Duration
}

var (
	// quickSearch is enough if there is one API server, and it has one way to this pod.
	quickSearch = searchSize{calls: 1, timeout: 2 * time.Second}
	// fullSearch reaches all API servers behind a Service. The chance to miss a certain one of five is 0.08 %.
	fullSearch = searchSize{calls: 32, timeout: 15 * time.Second}
)

// barrier delays the answers to the calls of a search until all have arrived. Otherwise a call could take over the
// connection of an earlier one while its own is being opened. The API server would keep that spare connection
// for the next request, although the search hasn't seen its address.
type barrier struct {
	missing atomic.Int32
	opened  <-chan struct{}
	open    func()
}

func (g *Guard) serveCaller(w http.ResponseWriter, r *http.Request) {
	if b := g.barrier.Load(); b != nil {
		if b.missing.Add(-1) == 0 {
			b.open()
		}
		<-b.opened
	}
	w.Header().Set("Content-Type", "text/plain")
	w.Header().Set("Cache-Control", "no-store")
	fmt.Fprintln(w, r.RemoteAddr)
}

// newSearchClient returns a client without HTTP/2, which would send all calls to the same API server.
func newSearchClient(config *rest.Config) (*typedcorev1.CoreV1Client, error) {
	config = rest.CopyConfig(config)
	config.NextProtos, config.QPS, config.RateLimiter = []string{"http/1.1"}, -1, nil
	return typedcorev1.NewForConfig(config)
}

// search finds the addresses from which the API servers reach a port of this pod.
func (g *Guard) search(ctx context.Context, port int, size searchSize) (s search) {
	ctx, cancel := context.WithTimeout(ctx, size.timeout)
	defer cancel()
	closed, open := context.WithTimeout(ctx, barrierTimeout)
	defer open()
	b := &barrier{opened: closed.Done(), open: open}
	b.missing.Store(int32(size.calls))
	g.barrier.Store(b)
	addresses, errs := make([]netip.Addr, size.calls), make([]error, size.calls)
	var calls sync.WaitGroup
	for i := range size.calls {
		calls.Go(func() { addresses[i], errs[i] = g.callSelf(ctx, port) })
	}
	calls.Wait()
	slices.SortFunc(addresses, netip.Addr.Compare)
	for _, address := range slices.Compact(addresses) {
		if address.IsValid() {
			s.Found = append(s.Found, identify(address, g.cfg.Pods))
		}
	}
	s.IsPartial = size != fullSearch
	if len(s.Found) == 0 && !s.IsPartial {
		s.Failure = g.describeFailure(errs[0])
		g.cfg.Logger.Warn("The controller can't call its own pod through the API server, so it refuses kubectl presence", "pod", g.cfg.PodName, "error", errs[0])
	}
	s.EndedAt = time.Now()
	return s
}

// callSelf sends a request to this pod over a new connection to the API server, and returns the address from
// which it arrived.
func (g *Guard) callSelf(ctx context.Context, port int) (netip.Addr, error) {
	answer, err := g.api.RESTClient().Get().Namespace(g.cfg.Namespace).Resource("pods").Name(g.cfg.PodName+":"+strconv.Itoa(port)).
		SubResource("proxy").Suffix(callerPath).SetHeader("Connection", "close").DoRaw(ctx)
	if err != nil {
		return netip.Addr{}, err
	}
	caller, err := netip.ParseAddrPort(strings.TrimSpace(string(answer)))
	return caller.Addr(), err
}

// describeFailure explains a failed search. Strangers can read the text, so only the log has the details.
func (g *Guard) describeFailure(err error) string {
	switch {
	case apierrors.IsForbidden(err):
		return `it lacks the permission "get pods/proxy" in namespace ` + g.cfg.Namespace
	case apierrors.IsNotFound(err):
		return "its flag --id isn't the name of its pod"
	}
	return "it can't call its own pod through the API server (its log has the error)"
}
