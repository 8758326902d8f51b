package affinity

import (
	"encoding/json"
	"hash/crc32"
	"maps"
	"slices"
	"strconv"

	networkingv1 "k8s.io/api/networking/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

// Ingress is the part of an Ingress that matters for affinity.
type Ingress struct {
	// Annotation is the key of the annotation that turns affinity on, or empty.
	Annotation string `json:"Annotation,omitempty"`
	// HasHint is true if another annotation may turn it on: see FindHint.
	HasHint bool `json:"HasHint,omitempty"`
	// IsPrimary is false for a canary of ingress-nginx, which has the affinity of the Ingress with the same host and path.
	IsPrimary bool      `json:"IsPrimary,omitempty"`
	Backends  []Backend `json:"Backends,omitempty"`
	// UsesALB is true if a load balancer of AWS routes straight to the pods.
	UsesALB bool `json:"UsesALB,omitempty"`
}

// Effect returns what the Ingress does to its Services by itself.
func (in *Ingress) Effect() Effect {
	switch {
	case in.Annotation != "":
		return Binds
	case in.HasHint:
		return MayBind
	}
	return Balances
}

// Backend is a Service that an Ingress routes to.
type Backend struct {
	Service string `json:"Service"`
	// Route is a checksum of the host and the path, which keeps both out of recordings.
	Route uint32 `json:"Route"`
}

// OfIngress returns the part of an Ingress that matters for affinity.
func OfIngress(object *networkingv1.Ingress) *Ingress {
	isCanary, _ := strconv.ParseBool(object.Annotations[nginxPrefix+"/canary"])
	in := &Ingress{Annotation: FindAnnotation(object.Annotations), HasHint: FindHint(object.Annotations) != "", IsPrimary: !isCanary}
	in.UsesALB = object.Annotations[albPrefix+"/target-type"] == "ip"
	add := func(route string, backend *networkingv1.IngressBackend) {
		for _, service := range servicesOf(backend, object.Annotations) {
			in.Backends = append(in.Backends, Backend{service, crc32.ChecksumIEEE([]byte(route))})
		}
	}
	add("", object.Spec.DefaultBackend)
	for _, rule := range object.Spec.Rules {
		if rule.HTTP == nil {
			continue
		}
		for _, path := range rule.HTTP.Paths {
			add(rule.Host+path.Path, &path.Backend)
		}
	}
	return in
}

func servicesOf(backend *networkingv1.IngressBackend, annotations map[string]string) (names []string) {
	if backend == nil || backend.Service == nil {
		return nil
	}
	if backend.Service.Port.Name != "use-annotation" {
		return []string{backend.Service.Name}
	}
	// For the AWS Load Balancer Controller, the backend names an action, and an annotation has the action's Services.
	var action struct {
		ForwardConfig struct {
			TargetGroups []struct{ ServiceName string }
		}
	}
	_ = json.Unmarshal([]byte(annotations[albPrefix+"/actions."+backend.Service.Name]), &action) // an invalid action routes nowhere
	for _, group := range action.ForwardConfig.TargetGroups {
		if group.ServiceName != "" {
			names = append(names, group.ServiceName)
		}
	}
	return names
}

// ByService returns what the Ingresses of one namespace do to its Services. Both maps have names as keys.
func ByService(ingresses map[string]*Ingress) map[string]Finding {
	names, byRoute := slices.Sorted(maps.Keys(ingresses)), map[uint32]Finding{}
	findingOf := func(name string) Finding {
		in := ingresses[name]
		if in.Effect() != Binds {
			return Finding{Effect: in.Effect()}
		}
		return Finding{Effect: Binds, Affinity: v1alpha1.SessionAffinity{Ingress: name, Annotation: in.Annotation}}
	}
	for _, name := range names {
		for _, b := range ingresses[name].Backends {
			byRoute[b.Route] = Strongest(findingOf(name), byRoute[b.Route])
		}
	}
	all := map[string]Finding{}
	for _, name := range names {
		for _, b := range ingresses[name].Backends {
			found := findingOf(name)
			if !ingresses[name].IsPrimary {
				found = Strongest(found, byRoute[b.Route])
			}
			if found.Effect == Binds {
				found.Affinity.Service = b.Service
			}
			found.UsesALB = ingresses[name].UsesALB
			all[b.Service] = Strongest(found, all[b.Service])
		}
	}
	return all
}
