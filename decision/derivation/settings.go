package derivation

import (
	"cmp"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

const (
	// minInterval keeps the probes of a healthy pod rare, because health checks often query a database.
	minInterval = 5 * time.Second
	// maxDuration is the API's limit for probe.interval and overload.answerTime.
	maxDuration = time.Minute
)

// settingsOf returns the settings of a Presence with servers.service. s is nil if the Service doesn't exist.
// specs has one entry for each revision of its pods.
func settingsOf(servers *v1alpha1.ServersSpec, s *corev1.Service, specs []*podSpec) *v1alpha1.ServiceSettings {
	settings := &v1alpha1.ServiceSettings{Service: servers.Service, Message: serviceProblem(servers.Service, s)}
	if settings.Message != "" {
		return settings
	}
	settings.Selector, settings.Port = podLabels(s), cmp.Or(servers.Port, choosePort(s, specs))
	settings.Probe.Kernel = &v1alpha1.KernelProbe{}
	if !servers.Probe.Heartbeats() {
		return settings // the user's probe applies
	}
	check, problem := commonCheck(settings.Port, specs)
	if problem != "" {
		settings.Message = problem + " Rollcall sends no probes and uses the kernel's evidence. That misses a hung pod without clients, and one that reads requests but never answers."
		return settings
	}
	settings.Probe, settings.Timeout.Duration = check.probe, min(check.timeout, maxDuration)
	settings.Probe.Interval = &metav1.Duration{Duration: min(max(check.period, minInterval), maxDuration)}
	return settings
}

// serviceProblem says why Rollcall can't use a Service, or returns "".
func serviceProblem(name string, s *corev1.Service) string {
	switch {
	case s == nil:
		return fmt.Sprintf("There is no Service %s in this namespace.", name)
	case s.Spec.Type == corev1.ServiceTypeExternalName:
		return fmt.Sprintf("The Service %s has the type ExternalName, so it has no pods.", name)
	case !hasPods(s):
		return fmt.Sprintf("The Service %s has no selector that finds its pods.", name)
	case len(tcpPorts(s)) == 0:
		return fmt.Sprintf("The Service %s has no TCP port, and Rollcall watches only those.", name)
	}
	return ""
}

// hasPods reports whether a Service selects pods. Kubernetes ignores the selector of an ExternalName.
func hasPods(s *corev1.Service) bool {
	return s.Spec.Type != corev1.ServiceTypeExternalName && len(podLabels(s)) > 0
}

// podLabels returns the selector of a Service without AcceptingLabel. With that label, a pod would leave its
// Presence when Rollcall takes it out of service, and never be put back.
func podLabels(s *corev1.Service) map[string]string {
	if _, has := s.Spec.Selector[v1alpha1.AcceptingLabel]; !has {
		return s.Spec.Selector
	}
	selector := maps.Clone(s.Spec.Selector)
	delete(selector, v1alpha1.AcceptingLabel)
	return selector
}

func tcpPorts(s *corev1.Service) []corev1.ServicePort {
	return slices.DeleteFunc(slices.Clone(s.Spec.Ports), func(p corev1.ServicePort) bool { return !isTCP(p.Protocol) })
}

func isTCP(p corev1.Protocol) bool { return p == "" || p == corev1.ProtocolTCP }

// auxiliaryName matches the names of ports that serve monitoring and operators, and not clients.
var auxiliaryName = regexp.MustCompile(`(^|-)(metrics?|prom|prometheus|exporter|monitoring|telemetry|stats|jmx|admin|management|mgmt|health|healthz|status|debug|pprof)($|-)`)

func isAuxiliary(p corev1.ServicePort) bool {
	return auxiliaryName.MatchString(p.Name) || auxiliaryName.MatchString(p.TargetPort.StrVal)
}

// servesClients reports whether a Service has a TCP port that isn't auxiliary.
func servesClients(s *corev1.Service) bool {
	return slices.ContainsFunc(s.Spec.Ports, func(p corev1.ServicePort) bool { return isTCP(p.Protocol) && !isAuxiliary(p) })
}

func targetOf(p corev1.ServicePort) intstr.IntOrString {
	return cmp.Or(p.TargetPort, intstr.FromInt32(p.Port))
}

// choosePort returns the target of the Service's main TCP port. It prefers a port that all pods have, then one
// for clients, then the one that the readiness probe checks, and then the first.
func choosePort(s *corev1.Service, specs []*podSpec) intstr.IntOrString {
	forAll := func(port corev1.ServicePort, holds func(*podSpec, intstr.IntOrString) bool) bool {
		return !slices.ContainsFunc(specs, func(spec *podSpec) bool { return !holds(spec, targetOf(port)) })
	}
	return targetOf(slices.MinFunc(tcpPorts(s), func(a, b corev1.ServicePort) int {
		return cmp.Or(
			trueFirst(forAll(a, (*podSpec).hasPort), forAll(b, (*podSpec).hasPort)),
			trueFirst(!isAuxiliary(a), !isAuxiliary(b)),
			trueFirst(forAll(a, (*podSpec).probesPort), forAll(b, (*podSpec).probesPort)))
	}))
}

// commonCheck returns the health check that all revisions have, with the longest period and timeout. If they
// differ, there is none: a pod would seem to have failed if it got the probe of another revision.
func commonCheck(port intstr.IntOrString, specs []*podSpec) (common healthCheck, problem string) {
	if len(specs) == 0 {
		return common, "The Service has no pods, so their readiness probe isn't known."
	}
	common, problem = specs[0].healthCheck(port)
	for _, spec := range specs[1:] {
		check, otherProblem := spec.healthCheck(port)
		if !equality.Semantic.DeepEqual(check.probe, common.probe) {
			return healthCheck{}, "The pods have different readiness probes, as during a rollout."
		}
		common.period, common.timeout, problem = max(common.period, check.period), max(common.timeout, check.timeout), min(problem, otherProblem)
	}
	return common, problem
}
