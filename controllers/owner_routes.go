package controllers

import (
	"maps"
	"net/http"
	"slices"
	"strings"

	"github.com/rollcall-dev/rollcall/controllers/explain"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// ownerRoutes serves what kubectl presence top needs, for one namespace at a time. The answers have nothing about other
// namespaces, so they have no callers either.
type ownerRoutes struct {
	overview func() (explain.Overview, bool)
	relay    *relay
}

func newOwnerRoutes(overview func() (explain.Overview, bool), rl *relay) http.Handler {
	routes, mux, prefix := ownerRoutes{overview, rl}, http.NewServeMux(), "GET "+wire.OwnerPath("{namespace}")
	mux.Handle(prefix+explain.OverviewPath, routes.withPods(func(_ *http.Request, own explain.Overview) any { return own }))
	mux.Handle(prefix+wire.TrafficPath, routes.withPods(routes.traffic))
	return mux
}

// withPods calls respond with an Overview that has only the pods of the request's namespace.
func (o ownerRoutes) withPods(respond func(*http.Request, explain.Overview) any) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		all, isKnown := o.overview()
		if !isKnown {
			explain.Refuse(w, http.StatusServiceUnavailable, "the controller has just started")
			return
		}
		own := slices.DeleteFunc(all.Pods, func(p explain.Pod) bool { return !isInNamespaceOf(r, p.Name) })
		explain.Answer(w, http.StatusOK, respond(r, explain.Overview{At: all.At, Pods: own}))
	}
}

func (o ownerRoutes) traffic(r *http.Request, own explain.Overview) any {
	hasOwnPod := map[string]bool{}
	for _, p := range own.Pods {
		hasOwnPod[p.Node] = true
	}
	byNode := o.relay.askSeverers(r.Context(), slices.DeleteFunc(requestedNodes(r), func(node string) bool { return !hasOwnPod[node] }))
	for _, t := range byNode {
		maps.DeleteFunc(t.Pods, func(pod string, _ wire.TrafficSummary) bool { return !isInNamespaceOf(r, pod) })
		maps.DeleteFunc(t.Connections, func(pod string, _ int) bool { return !isInNamespaceOf(r, pod) })
		t.TrafficReport = wire.TrafficReport{Pods: t.Pods, Connections: t.Connections}
	}
	return byNode
}

func isInNamespaceOf(r *http.Request, pod string) bool {
	return strings.HasPrefix(pod, r.PathValue("namespace")+"/")
}
