package affinity

import (
	"maps"
	"strings"
	"testing"

	networkingv1 "k8s.io/api/networking/v1"
	"sigs.k8s.io/yaml"
)

func TestWhichAnnotationsTurnAffinityOn(t *testing.T) {
	for want, annotations := range map[bool][]string{
		true: {
			"traefik.ingress.kubernetes.io/service.sticky.cookie: true",
			"traefik.ingress.kubernetes.io/service.sticky.cookie.name: route",
			"nginx.ingress.kubernetes.io/affinity: cookie",
			"nginx.ingress.kubernetes.io/upstream-hash-by: $remote_addr",
			"appgw.ingress.kubernetes.io/cookie-based-affinity: true",
			"nginx.org/sticky-cookie-services: serviceName=web route",
			"nginx.com/sticky-cookie-services: serviceName=web route",
			"nginx.org/lb-method: ip_hash",
			"nginx.org/lb-method: hash $request_uri consistent",
			"haproxy.org/cookie-persistence: route",
			"haproxy.com/cookie-persistence-no-dynamic: route",
			"haproxy.org/source-ip-persistence: true",
			"haproxy.org/load-balance: hdr(X-User)",
			"haproxy-ingress.github.io/affinity: cookie",
			"haproxy-ingress.github.io/balance-algorithm: url_param user check_post",
			"ingress.kubernetes.io/balance-algorithm: source",
			"alb.ingress.kubernetes.io/target-group-attributes: stickiness.type=lb_cookie,\n stickiness.enabled=true\n",
			"service.beta.kubernetes.io/aws-load-balancer-target-group-attributes: stickiness.enabled=true",
			"service.beta.kubernetes.io/aws-load-balancer-target-group-attributes.443: stickiness.enabled=true",
		},
		false: {
			"traefik.ingress.kubernetes.io/service.sticky.cookie: false",
			"traefik.ingress.kubernetes.io/service.passhostheader: true",
			"nginx.ingress.kubernetes.io/affinity: none",
			"nginx.ingress.kubernetes.io/session-cookie-name: route",
			"nginx.ingress.kubernetes.io/upstream-hash-by: ",
			"appgw.ingress.kubernetes.io/cookie-based-affinity: false",
			"nginx.org/lb-method: least_conn",
			"haproxy.org/cookie-persistence: ",
			"haproxy.org/source-ip-persistence: false",
			"haproxy.org/load-balance: leastconn",
			"haproxy-ingress.github.io/balance-algorithm: random(2)",
			"alb.ingress.kubernetes.io/target-group-attributes: stickiness.enabled=false,load_balancing.cross_zone.enabled=true",
			"example.com/affinity: cookie",
		},
	} {
		for _, annotation := range annotations {
			key, value, _ := strings.Cut(annotation, ": ")
			if got := FindAnnotation(map[string]string{key: value, "other": "true"}) == key; got != want {
				t.Errorf("%q: got %v", annotation, got)
			}
		}
	}
}

func TestWhichAnnotationsMayHideAffinity(t *testing.T) {
	for want, annotations := range map[bool][]string{
		true: {
			"nginx.ingress.kubernetes.io/configuration-snippet: proxy_pass http://$cookie_pod;",
			"konghq.com/upstream-policy: users",
			`cloud.google.com/backend-config: {"default": "web"}`,
			"zalando.org/skipper-loadbalancer: consistentHash",
			"ingress.pomerium.io/lb_policy: RING_HASH",
			"example.com/affinity: cookie",
		},
		false: {
			"nginx.ingress.kubernetes.io/affinity: none",
			"nginx.ingress.kubernetes.io/load-balance: ewma",
			"nginx.ingress.kubernetes.io/proxy-cookie-path: / /shop",
			"traefik.ingress.kubernetes.io/router.middlewares: shop-sticky-header@kubernetescrd",
			"alb.ingress.kubernetes.io/target-group-attributes: stickiness.enabled=false",
			"service.beta.kubernetes.io/aws-load-balancer-target-group-attributes: stickiness.enabled=false",
			`kubectl.kubernetes.io/last-applied-configuration: {"sessionAffinity": "None"}`,
			"service.cilium.io/affinity: local",
			"example.com/spec-hash: 1234",
		},
	} {
		for _, annotation := range annotations {
			key, value, _ := strings.Cut(annotation, ": ")
			if got := FindHint(map[string]string{key: value}) == key; got != want {
				t.Errorf("%q: got %v", annotation, got)
			}
			if want && FindHint(map[string]string{key: HintValue}) != key {
				t.Errorf("%q is no hint in a cache", annotation)
			}
		}
	}
}

func TestWhichServicesGetAffinityFromIngresses(t *testing.T) {
	var objects []networkingv1.Ingress
	err := yaml.UnmarshalStrict([]byte(`
- metadata: {name: shop, annotations: {nginx.ingress.kubernetes.io/affinity: cookie}}
  spec:
    defaultBackend: {service: {name: fallback}}
    rules:
      - {host: empty}
      - {host: shop, http: {paths: [{path: /, backend: {service: {name: web}}}, {path: /files, backend: {resource: {name: bucket}}}]}}
- metadata: {name: plain}
  spec: {rules: [{host: shop, http: {paths: [{path: /api, backend: {service: {name: api}}}]}}]}
- metadata: {name: canary, annotations: {nginx.ingress.kubernetes.io/canary: "true"}}
  spec: {rules: [{host: shop, http: {paths: [{path: /, backend: {service: {name: new-web}}}, {path: /api, backend: {service: {name: new-api}}}]}}]}
- metadata: {name: raw, annotations: {nginx.org/server-snippets: x}}
  spec: {rules: [{host: raw, http: {paths: [{path: /, backend: {service: {name: old}}}]}}]}
- metadata: {name: raw-canary, annotations: {nginx.ingress.kubernetes.io/canary: "true"}}
  spec: {rules: [{host: raw, http: {paths: [{path: /, backend: {service: {name: new}}}]}}]}
- metadata:
    name: alb
    annotations:
      alb.ingress.kubernetes.io/target-group-attributes: stickiness.enabled=true
      alb.ingress.kubernetes.io/actions.split: '{"forwardConfig": {"targetGroups": [{"serviceName": "blue"}, {"targetGroupARN": "x"}]}}'
      alb.ingress.kubernetes.io/actions.broken: '{'
  spec:
    defaultBackend: {service: {name: broken, port: {name: use-annotation}}}
    rules: [{http: {paths: [{backend: {service: {name: split, port: {name: use-annotation}}}}]}}]
`), &objects)
	if err != nil {
		t.Fatal(err)
	}
	ingresses, got := map[string]*Ingress{}, map[string]string{}
	for i := range objects {
		ingresses[objects[i].Name] = OfIngress(&objects[i])
	}
	for service, found := range ByService(ingresses) {
		got[service] = map[Effect]string{Balances: "plain", MayBind: "unknown", Binds: found.Affinity.Ingress}[found.Effect]
	}
	want := map[string]string{"web": "shop", "fallback": "shop", "new-web": "shop", "blue": "alb", "api": "plain", "new-api": "plain", "old": "unknown", "new": "unknown"}
	if !maps.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
