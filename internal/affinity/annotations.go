package affinity

import (
	"slices"
	"strings"
)

const (
	nginxPrefix = "nginx.ingress.kubernetes.io"
	albPrefix   = "alb.ingress.kubernetes.io"
)

// FindAnnotation returns the key of an annotation that turns affinity on, or "". Of several, it returns the first in
// alphabetical order. A cache needs to keep only that annotation.
func FindAnnotation(annotations map[string]string) (first string) {
	for key, value := range annotations {
		if (first == "" || key < first) && turnsAffinityOn(key, strings.TrimSpace(value)) {
			first = key
		}
	}
	return first
}

func turnsAffinityOn(key, value string) bool {
	switch prefix, name, _ := strings.Cut(key, "/"); prefix {
	case "traefik.ingress.kubernetes.io":
		// Each option of the cookie, such as its name, also turns the cookie on.
		return (name == "service.sticky" || name == "service.sticky.cookie") && !isOff(value) || strings.HasPrefix(name, "service.sticky.cookie.")
	case nginxPrefix:
		return isStickyInNginx(name, value)
	case "haproxy.org", "haproxy.com", "haproxy-ingress.github.io":
		return isStickyInHAProxy(name, value)
	case "ingress.kubernetes.io": // both HAProxy controllers read this prefix, and ingress-nginx can be set to it
		return isStickyInHAProxy(name, value) || isStickyInNginx(name, value)
	case "nginx.org", "nginx.com": // F5's NGINX Ingress Controller
		return name == "sticky-cookie-services" && value != "" || name == "lb-method" && (value == "ip_hash" || strings.HasPrefix(value, "hash "))
	case "appgw.ingress.kubernetes.io":
		return name == "cookie-based-affinity" && value != "" && !isOff(value)
	case albPrefix:
		return name == "target-group-attributes" && isStickyTargetGroup(value)
	case "service.beta.kubernetes.io":
		name, _, _ = strings.Cut(name, ".") // a port may follow
		return name == "aws-load-balancer-target-group-attributes" && isStickyTargetGroup(value)
	}
	return false
}

func isStickyInNginx(name, value string) bool {
	return name == "affinity" && value == "cookie" || name == "upstream-hash-by" && value != ""
}

// isStickyInHAProxy knows the annotations of haproxytech/kubernetes-ingress and of jcmoraisjr/haproxy-ingress.
func isStickyInHAProxy(name, value string) bool {
	switch name {
	case "affinity":
		return value == "cookie"
	case "cookie-persistence", "cookie-persistence-no-dynamic": // the value is the cookie's name
		return value != ""
	case "source-ip-persistence":
		return value != "" && !isOff(value)
	case "load-balance", "balance-algorithm":
		algorithm, _, _ := strings.Cut(value, " ")
		algorithm, _, _ = strings.Cut(algorithm, "(")
		return slices.Contains([]string{"source", "uri", "url_param", "hdr", "rdp-cookie", "hash"}, algorithm)
	}
	return false
}

// isStickyTargetGroup reads the attributes of an AWS target group, such as "a=1,stickiness.enabled=true".
func isStickyTargetGroup(attributes string) bool {
	for attribute := range strings.SplitSeq(attributes, ",") {
		if name, value, _ := strings.Cut(attribute, "="); strings.TrimSpace(name) == "stickiness.enabled" {
			return strings.EqualFold(strings.TrimSpace(value), "true")
		}
	}
	return false
}

func isOff(value string) bool { return strings.EqualFold(value, "false") }
