package derivation

import (
	"fmt"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
)

// healthCheck is a readiness probe as agents send it.
type healthCheck struct {
	probe           v1alpha1.ProbeSpec
	period, timeout time.Duration
}

// healthCheck returns the readiness probe of the container that serves a port, or else a sentence that says why
// agents can't send it. The sentence quotes nothing of the probe, because it appears in recordings.
func (s *podSpec) healthCheck(port intstr.IntOrString) (check healthCheck, problem string) {
	number := s.portNumber(port)
	if number == 0 {
		return check, fmt.Sprintf("No container has a port called %s.", port.String())
	}
	c := s.applicationOf(number)
	switch {
	case c == nil:
		return check, fmt.Sprintf("It isn't clear which container serves port %s: declare the port in one of them.", port.String())
	case c.probe == nil:
		return check, fmt.Sprintf("The container that serves port %s has no readiness probe.", port.String())
	case c.probe.TCPSocket != nil || c.onlyConnects:
		return check, "The readiness probe only opens a connection, which also works while the server hangs."
	case c.probe.HTTPGet == nil && c.probe.GRPC == nil:
		return check, "The readiness probe runs a command, which agents can't do."
	case c.probedPort() == 0:
		return check, "The readiness probe names a port that its container doesn't have."
	case c.probe.HTTPGet != nil:
		check.probe.HTTP, problem = httpProbe(c.probe.HTTPGet)
	default:
		check.probe.GRPC, problem = grpcProbe(c.probe.GRPC)
	}
	if problem != "" {
		return healthCheck{}, problem
	}
	if probed := c.probedPort(); probed != number {
		check.probe.Port = new(intstr.FromInt32(probed))
	}
	check.period, check.timeout = time.Duration(c.probe.PeriodSeconds)*time.Second, time.Duration(c.probe.TimeoutSeconds)*time.Second
	return check, ""
}

// These limits repeat the validation rules of v1alpha1.ProbeSpec. The API server refuses a whole status that
// breaks one of them.
const (
	maxNameLength = 253 // of a host or a gRPC service
	maxPathLength = 1024
	maxHeaders    = 16
	maxValueBytes = 4096
)

var (
	visibleText   = regexp.MustCompile(`^[!-~]*$`)
	printableText = regexp.MustCompile(`^[ -~]*$`)
	headerName    = regexp.MustCompile(`^[-A-Za-z0-9_]{1,256}$`)
)

func grpcProbe(action *corev1.GRPCAction) (*v1alpha1.GRPCProbe, string) {
	probe := &v1alpha1.GRPCProbe{}
	if action.Service != nil {
		probe.Service = *action.Service
	}
	if len(probe.Service) > maxNameLength {
		return nil, "The name of the readiness probe's gRPC service is too long."
	}
	return probe, ""
}

func httpProbe(action *corev1.HTTPGetAction) (*v1alpha1.HTTPProbe, string) {
	// The kubelet follows some redirects, and counts the others as good answers. Agents follow none, because
	// any answer shows that the application works. With 503, an application says that it isn't ready, for example while
	// it drains. The kubelet acts on that, and it is no hang.
	probe := &v1alpha1.HTTPProbe{Path: requestPath(action.Path), Codes: []string{"200-399", "503"}}
	if action.Scheme == corev1.URISchemeHTTPS {
		probe.TLS = &v1alpha1.ProbeTLS{} // like the kubelet, agents don't check the certificate
	}
	switch {
	case action.Host != "":
		return nil, "The readiness probe sets httpGet.host, so it may not go to the pod's address."
	case len(probe.Path) > maxPathLength || !visibleText.MatchString(probe.Path):
		return nil, "The path of the readiness probe is too long, or has characters that agents can't send."
	case !setHeaders(probe, action.HTTPHeaders):
		return nil, "The readiness probe has headers that agents can't send."
	}
	return probe, ""
}

// requestPath returns the path and the query that the kubelet sends for httpGet.path.
func requestPath(path string) string {
	u, err := url.Parse(path)
	if err != nil {
		u = &url.URL{Path: path}
	}
	return "/" + strings.TrimPrefix(u.RequestURI(), "/")
}

// setHeaders sets the host and the headers of a probe. It reports false if the API can't hold them.
func setHeaders(probe *v1alpha1.HTTPProbe, headers []corev1.HTTPHeader) bool {
	for _, h := range headers {
		switch name := strings.ToLower(h.Name); {
		case name == "host":
			if probe.Host == "" {
				probe.Host = h.Value
			}
		case name == "connection", name == "content-length", name == "transfer-encoding": // agents set these themselves
		case name == "accept" && h.Value == "": // this only removes the kubelet's default
		case !headerName.MatchString(h.Name), len(h.Value) > maxValueBytes, !printableText.MatchString(h.Value),
			slices.ContainsFunc(probe.Headers, func(other v1alpha1.HTTPHeader) bool { return strings.EqualFold(other.Name, h.Name) }):
			return false
		default:
			probe.Headers = append(probe.Headers, v1alpha1.HTTPHeader{Name: h.Name, Value: h.Value})
		}
	}
	return len(probe.Headers) <= maxHeaders && len(probe.Host) <= maxNameLength && visibleText.MatchString(probe.Host)
}
