package affinity

import (
	"cmp"
	"maps"
	"slices"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

// Effect is what an object does to the clients of a Service. Of several, the greatest counts. Recordings contain the
// numbers.
type Effect int

const (
	// Unrouted means that no known route leads to the Service.
	Unrouted Effect = iota
	// Balances means that a gateway sends each request to any pod.
	Balances
	// MayBind means that a gateway may keep clients on their pods.
	MayBind
	// Binds means that a gateway keeps clients on their pods.
	Binds
)

// Finding is what is known about the clients of one Service.
type Finding struct {
	Effect Effect
	// Affinity is set if Effect is Binds.
	Affinity v1alpha1.SessionAffinity
	// UsesALB is that of any Ingress of the Service.
	UsesALB bool
}

// Strongest returns the Finding with the greatest Effect. Of several, it returns the first.
func Strongest(findings ...Finding) Finding {
	strongest := slices.MaxFunc(findings, func(a, b Finding) int { return cmp.Compare(a.Effect, b.Effect) })
	strongest.UsesALB = slices.ContainsFunc(findings, func(f Finding) bool { return f.UsesALB })
	return strongest
}

// Ref names an object. As a target, it stands for all names if Name is empty, and for all namespaces if Namespace is too.
type Ref struct {
	Kind      string `json:"Kind"`
	Namespace string `json:"Namespace,omitempty"`
	Name      string `json:"Name,omitempty"`
}

// ServiceRef returns the Ref of a Service.
func ServiceRef(namespace, name string) Ref { return Ref{serviceKind, namespace, name} }

// patterns returns the targets that cover an object.
func (r Ref) patterns() [3]Ref {
	return [3]Ref{r, {Kind: r.Kind, Namespace: r.Namespace}, {Kind: r.Kind}}
}

// Object is the part of a route, a policy or a ReferenceGrant that matters for affinity. It has no hosts or paths.
type Object struct {
	Links []Link `json:"Links,omitempty"`
	// Parents are the Gateways of a route. Their policies apply to it.
	Parents []Ref `json:"Parents,omitempty"`
	// Grantees are the routes that a ReferenceGrant lets refer to its targets.
	Grantees []Ref `json:"Grantees,omitempty"`
}

// Link is the Effect of an Object on a Service, or on the Services behind a route or a Gateway.
type Link struct {
	Target Ref    `json:"Target"`
	Effect Effect `json:"Effect,omitempty"`
	// NeedsGrant is true if gateways ignore the Link without a ReferenceGrant.
	NeedsGrant bool `json:"NeedsGrant,omitempty"`
}

// Graph has the Objects of all namespaces. The zero value is empty.
type Graph struct {
	objects     map[Ref]*Object
	deniedKinds map[string]bool
	sources     map[Ref]map[Ref]bool // see sourcesByTarget
}

// Set adds or replaces an Object. nil deletes it. It returns targets that cover all Services whose Finding may change.
func (g *Graph) Set(ref Ref, updated *Object) (services []Ref) {
	sources := g.sourcesByTarget()
	if old := g.objects[ref]; old != nil {
		services = g.servicesBehind(old)
		delete(g.objects, ref)
		for _, link := range old.Links {
			delete(sources[link.Target], ref)
			if len(sources[link.Target]) == 0 {
				delete(sources, link.Target)
			}
		}
	}
	if updated == nil {
		return services
	}
	if g.objects == nil {
		g.objects = map[Ref]*Object{}
	}
	g.objects[ref] = updated
	g.index(ref, updated)
	return append(services, g.servicesBehind(updated)...)
}

// Contents returns copies of what Set and SetDenied have stored.
func (g *Graph) Contents() (objects map[Ref]*Object, deniedKinds map[string]bool) {
	return maps.Clone(g.objects), maps.Clone(g.deniedKinds)
}

// SetDenied records whether the objects of a Kind exist, but can't be read.
func (g *Graph) SetDenied(kind string, isDenied bool) {
	if g.deniedKinds == nil {
		g.deniedKinds = map[string]bool{}
	}
	if isDenied {
		g.deniedKinds[kind] = true
	} else {
		delete(g.deniedKinds, kind)
	}
}

// Find returns what the routes and policies do to a Service. ofIngresses is the Service's entry in ByService.
func (g *Graph) Find(service Ref, ofIngresses Finding) Finding {
	found := ofIngresses
	if found.Effect == Balances && slices.ContainsFunc(Kinds, func(k Kind) bool { return k.appliesToIngresses && g.deniedKinds[k.Name] }) {
		found.Effect = MayBind
	}
	for _, source := range g.sourcesOf(service) {
		switch effect := g.effectOn(service, source); {
		case effect <= found.Effect:
		case effect == Binds:
			found.Effect, found.Affinity = Binds, v1alpha1.SessionAffinity{Service: service.Name, GatewayObject: describeRef(source, service.Namespace)}
		default:
			found.Effect = effect
		}
	}
	return found
}

func (g *Graph) effectOn(service, source Ref) (effect Effect) {
	object, patterns := g.objects[source], service.patterns()
	for _, link := range object.Links {
		if slices.Contains(patterns[:], link.Target) && (!link.NeedsGrant || g.isGranted(source, service)) {
			effect = max(effect, link.Effect)
		}
	}
	// Only policies with affinity target a route or a Gateway. A denied Kind may be such a policy.
	hasPolicy := func(r Ref) bool { return len(g.sourcesOf(r)) > 0 }
	if effect == Balances && (len(g.deniedKinds) > 0 || hasPolicy(source) || slices.ContainsFunc(object.Parents, hasPolicy)) {
		return MayBind
	}
	return effect
}

func (g *Graph) isGranted(route, service Ref) bool {
	return slices.ContainsFunc(g.sourcesOf(service), func(grant Ref) bool {
		return slices.Contains(g.objects[grant].Grantees, Ref{Kind: route.Kind, Namespace: route.Namespace})
	})
}

// sourcesOf returns the Objects with a Link to an object, sorted.
func (g *Graph) sourcesOf(target Ref) (all []Ref) {
	for _, pattern := range target.patterns() {
		for source := range g.sourcesByTarget()[pattern] {
			all = append(all, source)
		}
	}
	slices.SortFunc(all, func(a, b Ref) int {
		return cmp.Or(cmp.Compare(a.Kind, b.Kind), cmp.Compare(a.Namespace, b.Namespace), cmp.Compare(a.Name, b.Name))
	})
	return all
}

// servicesBehind follows a policy to the Services of its route. A Gateway's routes can be anywhere.
func (g *Graph) servicesBehind(o *Object) (services []Ref) {
	for _, link := range o.Links {
		switch route := g.objects[link.Target]; {
		case link.Target.Kind == serviceKind:
			services = append(services, link.Target)
		case route != nil:
			for _, backend := range route.Links {
				services = append(services, backend.Target)
			}
		case link.Target.Kind == gatewayKind || link.Target.Name == "":
			services = append(services, ServiceRef("", ""))
		}
	}
	return services
}

// sourcesByTarget builds the index on first use, because a snapshot has none.
func (g *Graph) sourcesByTarget() map[Ref]map[Ref]bool {
	if g.sources == nil {
		g.sources = map[Ref]map[Ref]bool{}
		for ref, object := range g.objects {
			g.index(ref, object)
		}
	}
	return g.sources
}

func (g *Graph) index(ref Ref, object *Object) {
	for _, link := range object.Links {
		if g.sources[link.Target] == nil {
			g.sources[link.Target] = map[Ref]bool{}
		}
		g.sources[link.Target][ref] = true
	}
}

// describeRef returns "HTTPRoute/shop", or "HTTPRoute/edge/shop" for an object of another namespace.
func describeRef(r Ref, namespace string) string {
	if r.Namespace != namespace {
		return r.Kind + "/" + r.Namespace + "/" + r.Name
	}
	return r.Kind + "/" + r.Name
}
