package affinity

import (
	"cmp"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
)

const (
	gatewayGroup    = "gateway.networking.k8s.io"
	serviceKind     = "Service"
	gatewayKind     = "Gateway"
	listenerSetKind = "ListenerSet"
)

// Kind is a kind of object that a cluster may have, and that routes to Services or can give them affinity.
type Kind struct {
	Name, Group, Resource string

	read func(*unstructured.Unstructured) Object
	// appliesToIngresses is true if such an object can give the clients of an Ingress affinity.
	appliesToIngresses bool
}

// Kinds are all kinds for a Graph. Their names differ. The controller's role must allow each of them.
var Kinds = []Kind{
	{Name: "HTTPRoute", Group: gatewayGroup, Resource: "httproutes", read: readRoute},
	{Name: "GRPCRoute", Group: gatewayGroup, Resource: "grpcroutes", read: readRoute},
	{Name: "ReferenceGrant", Group: gatewayGroup, Resource: "referencegrants", read: readGrant},
	{Name: "XBackendTrafficPolicy", Group: "gateway.networking.x-k8s.io", Resource: "xbackendtrafficpolicies", read: policy(Binds, targetRefs, "sessionPersistence")},

	{Name: "BackendTrafficPolicy", Group: "gateway.envoyproxy.io", Resource: "backendtrafficpolicies", read: policy(MayBind, targetRefs, "ConsistentHash", "endpointOverride")},
	{Name: "BackendConfigPolicy", Group: "gateway.kgateway.dev", Resource: "backendconfigpolicies", read: policy(MayBind, targetRefs, "ringHash", "maglev")},
	{Name: "UpstreamSettingsPolicy", Group: "gateway.nginx.org", Resource: "upstreamsettingspolicies", read: policy(MayBind, targetRefs, "ip_hash", "hashMethodKey")},
	{Name: "GCPBackendPolicy", Group: "networking.gke.io", Resource: "gcpbackendpolicies", read: policy(MayBind, targetRefs, "sessionAffinity")},
	{Name: "GCPSessionAffinityPolicy", Group: "networking.gke.io", Resource: "gcpsessionaffinitypolicies", read: policy(MayBind, targetRefs, "statefulGeneratedCookie")},
	{Name: "GCPTrafficDistributionPolicy", Group: "networking.gke.io", Resource: "gcptrafficdistributionpolicies", read: policy(MayBind, targetRefs, "sessionAffinity", "RING_HASH", "MAGLEV")},
	{Name: "IngressRoute", Group: "traefik.io", Resource: "ingressroutes", read: policy(MayBind, listedServices, "sticky", "hrw")},
	{Name: "TraefikService", Group: "traefik.io", Resource: "traefikservices", read: policy(MayBind, listedServices, "sticky", "hrw", "highestRandomWeight")},
	{Name: "HTTPProxy", Group: "projectcontour.io", Resource: "httpproxies", read: policy(MayBind, listedServices, "Cookie", "RequestHash")},
	{Name: "DestinationRule", Group: "networking.istio.io", Resource: "destinationrules", read: policy(MayBind, istioHost, "consistentHash"), appliesToIngresses: true},
	{Name: "Route", Group: "route.openshift.io", Resource: "routes", read: readOpenShiftRoute, appliesToIngresses: true},
}

// harmlessFilters are the kinds of ExtensionRef filters that change requests, but don't choose a pod.
var harmlessFilters = []string{"Middleware", "HTTPRouteFilter", "AuthenticationFilter", "RateLimitFilter", "DirectResponse", "KongPlugin"}

// Read returns nil if an object has no effect on any Service.
func (k Kind) Read(u *unstructured.Unstructured) *Object {
	if o := k.read(u); len(o.Links) > 0 {
		return &o
	}
	return nil
}

func readRoute(u *unstructured.Unstructured) (o Object) {
	spec, namespace, ofRoute := u.Object["spec"], u.GetNamespace(), Balances
	if annotations := u.GetAnnotations(); FindAnnotation(annotations) != "" || FindHint(annotations) != "" {
		ofRoute = MayBind
	}
	for _, parent := range list(spec, "parentRefs") {
		// The parent of a mesh's route is a Service, whose policies count only for that Service.
		if ref := refOf(parent, gatewayKind, namespace); ref.Kind != serviceKind {
			o.Parents = append(o.Parents, ref)
		}
	}
	for _, rule := range list(spec, "rules") {
		for _, backend := range list(rule, "backendRefs") {
			target := refOf(backend, serviceKind, namespace)
			if target.Kind != serviceKind || text(backend, "group") != "" {
				continue
			}
			link := Link{Target: target, Effect: ofRoute, NeedsGrant: target.Namespace != namespace}
			if field(rule, "sessionPersistence") != nil {
				link.Effect = Binds
			} else if slices.ContainsFunc(slices.Concat(list(rule, "filters"), list(backend, "filters")), mayChoosePod) {
				link.Effect = MayBind
			}
			if !slices.Contains(o.Links, link) {
				o.Links = append(o.Links, link)
			}
		}
	}
	return o
}

func mayChoosePod(filter any) bool {
	extension := field(filter, "extensionRef")
	return extension != nil && !slices.Contains(harmlessFilters, text(extension, "kind"))
}

func readGrant(u *unstructured.Unstructured) (o Object) {
	for _, to := range list(u.Object["spec"], "to") {
		if text(to, "kind") == serviceKind {
			o.Links = append(o.Links, Link{Target: ServiceRef(u.GetNamespace(), text(to, "name"))})
		}
	}
	for _, from := range list(u.Object["spec"], "from") {
		o.Grantees = append(o.Grantees, refOf(from, "", ""))
	}
	return o
}

// readOpenShiftRoute also covers Ingresses, because OpenShift makes a Route for each. Its router sets a cookie by
// default, and hashes the client's address if it passes TLS through.
func readOpenShiftRoute(u *unstructured.Unstructured) (o Object) {
	const prefix = "haproxy.router.openshift.io/"
	spec, annotations := u.Object["spec"], u.GetAnnotations()
	balance, isSticky := annotations[prefix+"balance"], !strings.EqualFold(annotations[prefix+"disable_cookies"], "true")
	if text(field(spec, "tls"), "termination") == "passthrough" {
		isSticky = balance == ""
	}
	if !isSticky && balance != "source" {
		return o
	}
	for _, backend := range slices.Concat(list(spec, "to"), list(spec, "alternateBackends")) {
		o.Links = append(o.Links, Link{Target: ServiceRef(u.GetNamespace(), text(backend, "name")), Effect: MayBind})
	}
	return o
}

// policy reads objects that have an effect on their targets if one of the words is a field or a value of their spec.
func policy(effect Effect, targetsOf func(spec any, namespace string) []Ref, words ...string) func(*unstructured.Unstructured) Object {
	return func(u *unstructured.Unstructured) (o Object) {
		spec, hasWord := u.Object["spec"], false
		walk(spec, func(name string, value any) {
			s, _ := value.(string)
			hasWord = hasWord || slices.Contains(words, name) || slices.Contains(words, s)
		})
		if hasWord {
			for _, target := range targetsOf(spec, u.GetNamespace()) {
				o.Links = append(o.Links, Link{Target: target, Effect: effect})
			}
		}
		return o
	}
}

// targetRefs takes a selector for all objects of its kind, and a Gateway for all ListenerSets too.
func targetRefs(spec any, namespace string) (targets []Ref) {
	for _, target := range slices.Concat(list(spec, "targetRef"), list(spec, "targetRefs"), list(spec, "targetSelectors")) {
		ref := refOf(target, serviceKind, namespace)
		if field(target, "namespaces") != nil {
			ref.Namespace = ""
		}
		targets = append(targets, ref)
		if ref.Kind == gatewayKind {
			targets = append(targets, Ref{Kind: listenerSetKind})
		}
	}
	return targets
}

// listedServices returns the Services in the lists named services, at any depth.
func listedServices(spec any, namespace string) (targets []Ref) {
	walk(spec, func(name string, value any) {
		if services, isList := value.([]any); isList && name == "services" {
			for _, service := range services {
				if ref := refOf(service, serviceKind, namespace); ref.Kind == serviceKind {
					targets = append(targets, ref)
				}
			}
		}
	})
	return targets
}

// istioHost returns nothing for a host outside the cluster.
func istioHost(spec any, namespace string) []Ref {
	switch labels := strings.Split(text(spec, "host"), "."); {
	case len(labels) > 2 && labels[2] == "svc":
		return []Ref{ServiceRef(labels[1], strings.TrimPrefix(labels[0], "*"))}
	case labels[0] == "*" && (len(labels) == 1 || labels[1] == "svc" || labels[len(labels)-1] == "local"):
		return []Ref{ServiceRef("", "")}
	case len(labels) == 1 && labels[0] != "":
		return []Ref{ServiceRef(namespace, labels[0])}
	}
	return nil
}

// refOf reads a reference with the fields kind, namespace and name.
func refOf(reference any, defaultKind, defaultNamespace string) Ref {
	kind := cmp.Or(text(reference, "kind"), defaultKind)
	if kind == "X"+listenerSetKind { // its name while it was experimental
		kind = listenerSetKind
	}
	return Ref{kind, cmp.Or(text(reference, "namespace"), defaultNamespace), text(reference, "name")}
}
