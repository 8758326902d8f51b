package sever

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/dustin/go-humanize/english"
	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/severer/handover"
	"github.com/rollcall-dev/rollcall/severer/origin"
	"github.com/rollcall-dev/rollcall/severer/podconns"
	"github.com/rollcall-dev/rollcall/severer/routes"
)

// originPatience is how long a round waits for other nodes. Until a node answers, its callers count as pinned.
const originPatience = 250 * time.Millisecond

// Origins tells to which addresses clients have connected. origin.Finder implements it.
type Origins interface {
	Find(ctx context.Context, flows []origin.Flow, patience time.Duration) []origin.Origin
}

// way says where a client of a pod can go.
type way struct {
	// isPinned is true if the caller has picked the pod. It is then neither drained nor handed over, and waits for the
	// deadline. With staysForGood, it gets no reset either: its next choice could be a pod without its data.
	isPinned, staysForGood bool
	// isMonitor is true for a probe, a health check or a scrape. Nobody waits for it to move.
	isMonitor bool
	// obstacle says why the client's Service would not send it to another pod.
	obstacle string
	// hasReceiver is true if the client's Service could send it to the order's receiver.
	hasReceiver bool
	// hasOnlySessions is true if the appProtocol of each Service that the client may use names a kind of session.
	hasOnlySessions bool
}

func (w way) allowsReset() bool { return w.obstacle == "" && !w.staysForGood }

// wayOf applies routes.Callers to a connection.
func (t *severTarget) wayOf(c routes.Conn) way {
	used := t.callers.RoutesOf(c, t.routes)
	w := way{isPinned: len(used) == 0 && !t.callers.AreInterchangeable, hasReceiver: len(used) > 0}
	w.staysForGood, w.isMonitor = w.isPinned && t.callers.HasIdentity, c.Speech == routes.Monitoring
	w.hasOnlySessions = len(used) > 0
	for _, r := range used {
		w.hasReceiver = w.hasReceiver && t.receivers.isChosenBy[keyOf(r)]
		w.hasOnlySessions = w.hasOnlySessions && r.HasOnlySessions
	}
	if !c.Origin.IsTranslated(c.Flow) {
		used = nil
	}
	w.obstacle = t.obstacleOf(c.Local.Port(), used)
	return w
}

// obstacleOf returns an obstacle of the routes that a client is known to use. Without any, all Services of its port count,
// including those without a selector.
func (t *severTarget) obstacleOf(port uint16, used []*routes.Route) (found string) {
	for key, obstacle := range t.obstacles {
		isUsed := func(r *routes.Route) bool { return keyOf(r) == key }
		if key.port == port && (len(used) == 0 || slices.ContainsFunc(used, isUsed)) {
			found = max(found, obstacle) // always the same one, so that the status doesn't change
		}
	}
	return found
}

// waysOf returns a way for each client.
func (j *severJob) waysOf(ctx context.Context, order *v1alpha1.SeverOrder, clients []podconns.Conn, patience time.Duration) []way {
	ways := make([]way, len(clients))
	if order.Interchangeable && len(j.target.routes)+len(j.target.obstacles) == 0 {
		return ways // no origin would change anything
	}
	for i, c := range j.severer.trace(ctx, order.PodUID, clients, patience) {
		ways[i] = j.target.wayOf(c)
	}
	return ways
}

// trace returns what routes.Callers needs to know about each client of a pod.
func (s *Severer) trace(ctx context.Context, pod types.UID, clients []podconns.Conn, patience time.Duration) []routes.Conn {
	conns := make([]routes.Conn, len(clients))
	for i, c := range clients {
		caller := s.taker.CallerOf(pod, c.Socket)
		// The caller's node doesn't know of a redirect to a sidecar.
		caller.Local = netip.AddrPortFrom(c.Local.Addr(), c.Port)
		conns[i] = ConnOf(caller)
	}
	s.addOrigins(ctx, conns, patience)
	for i, c := range conns {
		if c.Origin.Caller != "" && c.Speech == routes.OwnRequests {
			conns[i].Speech = speechOf(s.taker.Protocol(pod, clients[i].Socket))
		}
	}
	return conns
}

// traceRequests is trace for connections with an HTTP/1.x request.
func (s *Severer) traceRequests(ctx context.Context, callers []handover.Caller) []routes.Conn {
	conns := make([]routes.Conn, len(callers))
	for i, c := range callers {
		conns[i] = ConnOf(c)
	}
	s.addOrigins(ctx, conns, originPatience)
	return conns
}

// ConnOf describes a connection as one with HTTP/1.x requests. The result has no Origin yet.
func ConnOf(c handover.Caller) routes.Conn {
	conn := routes.Conn{Local: c.Local, Remote: c.Remote, Cookie: c.Cookie, Speech: routes.OwnRequests}
	switch {
	case c.IsMonitor:
		conn.Speech = routes.Monitoring
	case c.IsForwarded:
		conn.Speech = routes.ForwardedRequests
	}
	return conn
}

func (s *Severer) addOrigins(ctx context.Context, conns []routes.Conn, patience time.Duration) {
	if s.cfg.Origins == nil || len(conns) == 0 {
		return
	}
	flows := make([]origin.Flow, len(conns))
	for i, c := range conns {
		flows[i] = c.Flow
	}
	for i, o := range s.cfg.Origins.Find(ctx, flows, patience) {
		conns[i].Origin = o
	}
}

// speechOf is for a connection without a request of a proxy or a monitor.
func speechOf(p handover.Protocol) routes.Speech {
	switch {
	case p.IsHTTP2(), p == handover.UnprovenHTTP2:
		return routes.HTTP2
	case p == handover.HTTP1, p == handover.Streaming:
		return routes.OwnRequests
	}
	return routes.Opaque
}

func describePinned(conns int) string {
	return fmt.Sprintf("The severer leaves %s open. The callers have picked the pod by its address, or their nodes can't tell. "+
		"If any pod can serve any caller, set servers.interchangeable in the Presence.", english.Plural(conns, "connection", ""))
}
