package affinity

import (
	"regexp"
	"slices"
	"strings"
)

// HintValue replaces the value of a hint in a cache, because a snippet may contain hosts or passwords. FindHint
// still finds the annotation.
const HintValue = "may be sticky"

var (
	// The names and values are those that ingress controllers commonly use, so they also cover unknown controllers.
	stickyName    = regexp.MustCompile(`(?i)stick|affinity|persistence|snippet|hash.?(by|on|key|policy)|consistent.?hash`)
	balancingName = regexp.MustCompile(`(?i)balanc|algorithm|(^|[-_.])lb`)
	stickyValue   = regexp.MustCompile(`(?i)stick|hash|maglev|cookie|source.?ip`)

	// indirectNames are annotations that name another object with a backend's settings, or contain raw configuration.
	indirectNames = map[string][]string{
		"konghq.com":                {"upstream-policy", "override"},
		"cloud.google.com":          {"backend-config"},
		"beta.cloud.google.com":     {"backend-config"},
		"haproxy.org":               {"cr-backend"},
		"haproxy.com":               {"cr-backend"},
		"haproxy-ingress.github.io": {"config-backend"},
		"ingress.kubernetes.io":     {"config-backend", "cr-backend"},
		"zalando.org":               {"skipper-routes"},
	}
	// harmlessValues turn a setting off. With local and remote, Cilium's affinity chooses a cluster, and not a pod.
	harmlessValues = []string{"", "false", "off", "none", "disabled", "local", "remote"}
)

// FindHint returns the key of an annotation that may turn affinity on in a way that this package can't read, or "".
// Of several, it returns the first in alphabetical order.
func FindHint(annotations map[string]string) (first string) {
	for key, value := range annotations {
		if (first == "" || key < first) && isHint(key, strings.TrimSpace(value)) {
			first = key
		}
	}
	return first
}

func isHint(key, value string) bool {
	prefix, name, hasPrefix := strings.Cut(key, "/")
	if !hasPrefix || slices.Contains(harmlessValues, strings.ToLower(value)) {
		return false
	}
	if strings.Contains(name, "target-group-attributes") { // turnsAffinityOn reads these, and they may say stickiness.enabled=false
		return false
	}
	return slices.Contains(indirectNames[prefix], name) || stickyName.MatchString(name) || balancingName.MatchString(name) && stickyValue.MatchString(value)
}
