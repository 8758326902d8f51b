package affinity

import (
	"slices"
	"strings"
	"testing"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"sigs.k8s.io/yaml"
)

var web = ServiceRef("shop", "web")

// readObject reads "Kind namespace/name spec".
func readObject(t *testing.T, line string) (Ref, *Object) {
	t.Helper()
	parts := strings.SplitN(line, " ", 3)
	namespace, name, _ := strings.Cut(parts[1], "/")
	u := &unstructured.Unstructured{}
	if err := yaml.Unmarshal([]byte("{"+parts[2]+"}"), &u.Object); err != nil {
		t.Fatal(err)
	}
	u.SetNamespace(namespace)
	u.SetName(name)
	return Ref{parts[0], namespace, name}, Kinds[slices.IndexFunc(Kinds, func(k Kind) bool { return k.Name == parts[0] })].Read(u)
}

func TestWhatRoutesAndPoliciesDoToAService(t *testing.T) {
	const (
		plain   = "HTTPRoute shop/front spec: {parentRefs: [{name: main, namespace: edge}], rules: [{backendRefs: [{name: web}]}]}"
		foreign = "HTTPRoute edge/front spec: {rules: [{sessionPersistence: {}, backendRefs: [{name: web, namespace: shop}]}]}"
		envoy   = "spec: {loadBalancer: {type: ConsistentHash}, "
		hashes  = "spec: {trafficPolicy: {loadBalancer: {consistentHash: {useSourceIp: true}}}, host: "
	)
	for name, tt := range map[string]struct {
		objects []string
		want    Effect
		source  string
	}{
		"a plain route":            {[]string{plain}, Balances, ""},
		"a route for gRPC":         {[]string{"GRPCRoute shop/rpc spec: {rules: [{backendRefs: [{name: web}]}]}"}, Balances, ""},
		"another kind of backend":  {[]string{"HTTPRoute shop/a spec: {rules: [{backendRefs: [{name: web, group: serving.knative.dev}]}]}"}, Unrouted, ""},
		"a malformed route":        {[]string{"HTTPRoute shop/a spec: {rules: [7, {backendRefs: web}], parentRefs: x}"}, Unrouted, ""},
		"one sticky route of two":  {[]string{plain, "GRPCRoute shop/rpc spec: {rules: [{sessionPersistence: {}, backendRefs: [{name: web}]}]}"}, Binds, "GRPCRoute/rpc"},
		"another Service's rule":   {[]string{"HTTPRoute shop/a spec: {rules: [{backendRefs: [{name: web}]}, {sessionPersistence: {}, backendRefs: [{name: cart}]}]}"}, Balances, ""},
		"a stranger's route":       {[]string{plain, foreign, "ReferenceGrant shop/g spec: {from: [{kind: HTTPRoute, namespace: other}], to: [{kind: Service}]}"}, Balances, ""},
		"a route with a grant":     {[]string{foreign, "ReferenceGrant shop/g spec: {from: [{kind: HTTPRoute, namespace: edge}], to: [{kind: Service}]}"}, Binds, "HTTPRoute/edge/front"},
		"a filter for headers":     {[]string{"HTTPRoute shop/a spec: {rules: [{filters: [{extensionRef: {kind: Middleware}}], backendRefs: [{name: web}]}]}"}, Balances, ""},
		"a filter with snippets":   {[]string{"HTTPRoute shop/a spec: {rules: [{filters: [{extensionRef: {kind: SnippetsFilter}}], backendRefs: [{name: web}]}]}"}, MayBind, ""},
		"the standard policy":      {[]string{plain, "XBackendTrafficPolicy shop/p spec: {sessionPersistence: {}, targetRefs: [{kind: Service, name: web}]}"}, Binds, "XBackendTrafficPolicy/p"},
		"a policy for retries":     {[]string{plain, "XBackendTrafficPolicy shop/p spec: {retryConstraint: {}, targetRefs: [{kind: Service, name: web}]}"}, Balances, ""},
		"a hash on the route":      {[]string{plain, "BackendTrafficPolicy shop/p " + envoy + "targetRef: {kind: HTTPRoute, name: front}}"}, MayBind, ""},
		"a hash on another route":  {[]string{plain, "BackendTrafficPolicy shop/p " + envoy + "targetRef: {kind: HTTPRoute, name: back}}"}, Balances, ""},
		"a hash on the Gateway":    {[]string{plain, "BackendTrafficPolicy edge/p " + envoy + "targetRefs: [{kind: Gateway, name: main}]}"}, MayBind, ""},
		"a hash with a selector":   {[]string{plain, "BackendTrafficPolicy shop/p " + envoy + "targetSelectors: [{kind: HTTPRoute, matchLabels: {a: b}}]}"}, MayBind, ""},
		"GKE's cookie":             {[]string{plain, "GCPBackendPolicy shop/p spec: {default: {sessionAffinity: {type: GENERATED_COOKIE}}, targetRef: {kind: Service, name: web}}"}, MayBind, ""},
		"Traefik's cookie":         {[]string{plain, "IngressRoute shop/r spec: {routes: [{services: [{name: web, sticky: {cookie: {}}}]}]}"}, MayBind, ""},
		"Istio's short name":       {[]string{plain, "DestinationRule shop/d " + hashes + "web}"}, MayBind, ""},
		"Istio's full name":        {[]string{plain, "DestinationRule edge/d " + hashes + "web.shop.svc.cluster.local}"}, MayBind, ""},
		"Istio's wildcard":         {[]string{plain, "DestinationRule istio/d " + hashes + "'*.local'}"}, MayBind, ""},
		"Istio's external host":    {[]string{plain, "DestinationRule shop/d " + hashes + "web.shop.example}"}, Balances, ""},
		"OpenShift's default":      {[]string{plain, "Route shop/r spec: {to: {name: web}}"}, MayBind, ""},
		"OpenShift with no cookie": {[]string{plain, "Route shop/r spec: {to: {name: web}}, metadata: {annotations: {haproxy.router.openshift.io/disable_cookies: 'true'}}"}, Balances, ""},
	} {
		t.Run(name, func(t *testing.T) {
			var g Graph
			// set checks that the Graph announces each change of the Finding.
			set := func(ref Ref, o *Object) {
				before, patterns := g.Find(web, Finding{}), web.patterns()
				changed := g.Set(ref, o)
				if g.Find(web, Finding{}) != before && !slices.ContainsFunc(changed, func(r Ref) bool { return slices.Contains(patterns[:], r) }) {
					t.Errorf("%v changes the Service, but Set returns %v", ref, changed)
				}
			}
			for _, line := range tt.objects {
				set(readObject(t, line))
			}
			restored := Graph{objects: g.objects}
			for _, got := range []Finding{g.Find(web, Finding{}), restored.Find(web, Finding{})} {
				if got.Effect != tt.want || got.Affinity.GatewayObject != tt.source {
					t.Errorf("got %+v, want the effect %d from %q", got, tt.want, tt.source)
				}
			}
			for _, line := range slices.Backward(tt.objects) {
				ref, _ := readObject(t, line)
				set(ref, nil)
			}
			if len(g.objects)+len(g.sources) > 0 {
				t.Errorf("the empty graph has %+v", g)
			}
		})
	}
}

func TestADeniedKindMayHideAffinity(t *testing.T) {
	var g Graph
	g.Set(readObject(t, "HTTPRoute shop/front spec: {rules: [{backendRefs: [{name: web}]}]}"))
	for kind, ofIngress := range map[string]Effect{"BackendTrafficPolicy": Balances, "Route": MayBind} {
		g.SetDenied(kind, true)
		if route, ingress := g.Find(web, Finding{}), g.Find(ServiceRef("shop", "other"), Finding{Effect: Balances}); route.Effect != MayBind || ingress.Effect != ofIngress {
			t.Errorf("without %s, a route has the effect %d, and an Ingress %d", kind, route.Effect, ingress.Effect)
		}
		g.SetDenied(kind, false)
		if got := g.Find(web, Finding{}); got.Effect != Balances {
			t.Errorf("with %s again, got %+v", kind, got)
		}
	}
}
