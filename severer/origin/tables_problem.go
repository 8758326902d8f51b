package origin

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"time"

	"github.com/rollcall-dev/rollcall/severer/cilium"
	"github.com/rollcall-dev/rollcall/severer/sockets"
)

const (
	// problemMaxAge is how long Problem remembers its result. It repeats a check that has failed after retryDelay.
	problemMaxAge, retryDelay = 5 * time.Minute, 30 * time.Second
	// apiServerPort is the port of the Service kubernetes.
	apiServerPort     = 443
	sampleDialTimeout = time.Second
)

var (
	// errNoSample means that the check has no connection through a Service to look at. That says nothing about the node.
	errNoSample     = errors.New("no connection to the API server's cluster IP")
	errUnknownProxy = errors.New("the node's proxy for Services uses no table that Rollcall can read")
)

// Problem returns why this node can't tell where its clients' connections to Services lead, or nil. It remembers its result
// for some minutes. A check can take a second if the API server doesn't answer.
func (t *Tables) Problem(ctx context.Context, apiServerClusterIP netip.Addr) error {
	return t.problem.get(func() (time.Duration, error) {
		switch err := t.findProblem(ctx, apiServerClusterIP); {
		case err == nil, errors.Is(err, errUnknownProxy):
			return problemMaxAge, err
		case errors.Is(err, errNoSample), ctx.Err() != nil:
			return retryDelay, nil //nolint:nilerr // the check has had no result, which is no problem of the node
		default:
			return retryDelay, err
		}
	})
}

// findProblem takes this process's own connection to the API server as a sample. Some clusters give their pods another
// address for the API server, and some proxies hide the cluster IP from the socket. So if it finds no translated
// connection, it makes one that certainly goes to the cluster IP.
func (t *Tables) findProblem(ctx context.Context, clusterIP netip.Addr) error {
	maps, mapsErr := cilium.OpenMaps(t.cfg.NodeRoot)
	defer maps.Close() //nolint:staticcheck // the Maps are empty after an error
	if errors.Is(mapsErr, cilium.ErrUnknownLayout) {
		return fmt.Errorf("%w, so use Cilium 1.20 or a newer Rollcall", mapsErr)
	}
	node, conntrack, err := sockets.OpenNodeNetwork(t.cfg.NodeNetnsPath)
	if err != nil {
		return fmt.Errorf("the severer can't read the node's conntrack table: %w", err)
	}
	defer func() { _, _ = node.Close(), conntrack.Close() }() // no requests are outstanding
	if !clusterIP.IsValid() {
		return errNoSample
	}
	if isShown, err := showsTranslation(ctx, clusterIP, conntrack, maps); isShown || err != nil {
		return err
	}
	sample, err := (&net.Dialer{Timeout: sampleDialTimeout}).DialContext(ctx, "tcp", netip.AddrPortFrom(clusterIP, apiServerPort).String())
	if err != nil {
		return errNoSample
	}
	defer sample.Close()
	if isShown, err := showsTranslation(ctx, clusterIP, conntrack, maps); isShown || err != nil {
		return err
	}
	if mapsErr != nil {
		return fmt.Errorf("%w: if it is Cilium, %w", errUnknownProxy, mapsErr)
	}
	return fmt.Errorf("%w, so use kube-proxy or Cilium", errUnknownProxy)
}

// showsTranslation reports whether a table shows that one of this process's connections was made to a cluster IP.
func showsTranslation(ctx context.Context, clusterIP netip.Addr, conntrack *sockets.Conntrack, maps *cilium.Maps) (isShown bool, err error) {
	var paths []sockets.Path
	err = forEachConnection(ctx, nil, func(s sockets.Socket) {
		if s.Remote.Addr() == clusterIP {
			paths = append(paths, sockets.Path{Source: s.Local, Destination: s.Remote})
			isShown = isShown || maps.Translates(s.Local, s.Remote)
		} else {
			isShown = isShown || maps.SocketDestination(s.Cookie, s.Remote).Addr() == clusterIP
		}
	})
	if err != nil {
		return false, err
	}
	err = conntrack.Find(ctx, paths, func(_ int, entry sockets.ConntrackEntry) { isShown = isShown || entry.Backend != entry.Destination })
	return isShown, err
}
