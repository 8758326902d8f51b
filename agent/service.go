package agent

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"hash/fnv"
	"net/http"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/agent/prober"
	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// encodeProbeSpec encodes the probe settings of a Presence as JSON, so that targets can be compared. It
// returns "" for heartbeat servers.
func encodeProbeSpec(spec v1alpha1.ProbeSpec) string {
	if spec.Heartbeats() {
		return ""
	}
	b, err := json.Marshal(spec)
	if err != nil {
		return "" // this can't fail: spec only has strings, numbers and lists of them
	}
	return string(b)
}

// probeProtocolFor returns the protocol with which to probe a pod. If its Presence has invalid settings, the
// probe reports why, and the pod's status shows the reason. probeProtocolFor returns nil if the pod has no
// health check.
func probeProtocolFor(t prober.Target, secrets *secretCache) prober.Protocol {
	w, err := buildProbeProtocol(t, secrets)
	if err != nil {
		return prober.MisconfiguredProbe{Reason: err.Error()}
	}
	return w // nil if the pod has only a progress probe
}

// withProbePortAdvice returns the observation with advice that names servers.probe.port, if the health check
// has a port of its own.
func withProbePortAdvice(t prober.Target, o wire.Observation) wire.Observation {
	var spec v1alpha1.ProbeSpec
	if o.Result == wire.ProbeMisconfigured && json.Unmarshal([]byte(t.ProbeSpec), &spec) == nil && spec.Port != nil {
		o.Detail = strings.ReplaceAll(o.Detail, "servers.port", "servers.probe.port")
	}
	return o
}

// withPodUID sets the observation's Incarnation to the UID of the probed pod. The agent's list of pods may be out of
// date, and the controller must not apply the result to a newer pod with the same name. The observation of a heartbeat
// server stays unchanged, because that server reports its own incarnation.
func withPodUID(t prober.Target, o wire.Observation) wire.Observation {
	if t.ProbeSpec != "" {
		o.Incarnation = t.PodUID
	}
	return o
}

func buildProbeProtocol(t prober.Target, secrets *secretCache) (prober.Protocol, error) {
	var spec v1alpha1.ProbeSpec
	if err := json.Unmarshal([]byte(t.ProbeSpec), &spec); err != nil {
		return nil, fmt.Errorf("servers.probe: %w", err)
	}
	switch {
	case t.LacksProbePort:
		return nil, fmt.Errorf("no container of the pod has a port called %s: correct servers.probe.port", spec.Port)
	case spec.HTTP != nil:
		return buildHTTPProtocol(spec.HTTP, t, secrets)
	case spec.GRPC != nil:
		config, err := probeTLSConfig(spec.GRPC.TLS)
		return &prober.GRPCProbe{Address: t.Address, Service: spec.GRPC.Service, TLS: config}, err
	case spec.TCP != nil:
		return buildTCPProtocol(spec.TCP)
	case spec.Progress != nil:
		return nil, nil //nolint:nilnil // only the metrics are probed
	}
	return nil, errors.New("servers.probe: this agent doesn't support this kind of probe")
}

func buildHTTPProtocol(spec *v1alpha1.HTTPProbe, t prober.Target, secrets *secretCache) (prober.Protocol, error) {
	config, err := probeTLSConfig(spec.TLS)
	if err != nil {
		return nil, err
	}
	expected := spec.Codes
	if len(expected) == 0 {
		expected = []string{"200-399"}
	}
	codes, err := prober.ParseStatusCodes(expected)
	if err != nil {
		return nil, fmt.Errorf("servers.probe.http.codes: %w", err)
	}
	w := &prober.HTTPProbe{Address: t.Address, Host: spec.Host, Path: spec.Path, Headers: http.Header{}, SuccessCodes: codes, TLS: config}
	if w.Path == "" {
		w.Path = "/"
	}
	for _, h := range spec.Headers {
		w.Headers.Set(h.Name, h.Value)
	}
	if from := spec.HeadersFrom; from != nil {
		if config == nil || config.InsecureSkipVerify {
			return nil, errors.New("servers.probe.http.headersFrom needs tls.serverName: without it, the agent doesn't check the server's certificate, and the Secret could leak")
		}
		namespace, _, _ := strings.Cut(t.Pod, "/")
		w.Credentials = secrets.credentialsFor(types.NamespacedName{Namespace: namespace, Name: from.SecretRef.Name})
	}
	return w, nil
}

func buildTCPProtocol(spec *v1alpha1.TCPProbe) (prober.Protocol, error) {
	config, err := probeTLSConfig(spec.TLS)
	if err != nil {
		return nil, err
	}
	switch spec.Preset {
	case "":
	case v1alpha1.TCPPostgreSQL:
		return prober.NewPostgreSQLProbe(config), nil
	case v1alpha1.TCPMySQL:
		return &prober.MySQLProbe{TLS: config}, nil
	case v1alpha1.TCPRedis:
		return prober.NewRedisProbe(config), nil
	default:
		return nil, fmt.Errorf("this agent is older than the preset %q: update it, or set send and expect in servers.probe.tcp", spec.Preset)
	}
	send, err := prober.Unescape(spec.Send)
	if err != nil {
		return nil, fmt.Errorf("servers.probe.tcp.send: %w", err)
	}
	expect, err := prober.Unescape(spec.Expect)
	if err != nil {
		return nil, fmt.Errorf("servers.probe.tcp.expect: %w", err)
	}
	return &prober.TCPProbe{Send: send, Expect: expect, TLS: config}, nil
}

// probeTLSConfig returns the TLS settings of a probe, or nil for plain TCP. Sessions are resumed, so that the
// application doesn't compute a signature for each probe request.
func probeTLSConfig(spec *v1alpha1.ProbeTLS) (*tls.Config, error) {
	if spec == nil {
		return nil, nil //nolint:nilnil // nil means plain TCP
	}
	switch {
	case spec.ServerName == "" && spec.CABundle != "":
		return nil, errors.New("servers.probe tls.caBundle needs tls.serverName: without it, the agent doesn't check the server's certificate")
	case spec.ServerName == "":
		// Skipping verification is safe: the probe only measures response times and sends no secret (see
		// buildHTTPProtocol).
		return &tls.Config{InsecureSkipVerify: true, ClientSessionCache: tls.NewLRUClientSessionCache(1)}, nil //nolint:gosec // the kubelet's probes don't check certificates either
	}
	config := &tls.Config{ServerName: spec.ServerName, MinVersion: tls.VersionTLS12, ClientSessionCache: tls.NewLRUClientSessionCache(1)}
	if spec.CABundle != "" {
		config.RootCAs = x509.NewCertPool()
		if !config.RootCAs.AppendCertsFromPEM([]byte(spec.CABundle)) {
			return nil, errors.New("servers.probe tls.caBundle holds no certificate in PEM")
		}
	}
	return config, nil
}

// probeTimeOffsetFor returns the offset within each interval at which this agent probes a pod. It depends on
// both names, so that the observers of a pod probe at different times.
func probeTimeOffsetFor(node, podName string, interval time.Duration) time.Duration {
	h := fnv.New64a()
	_, _ = h.Write([]byte(node + " " + podName)) // Write of a hash never fails
	return time.Duration(h.Sum64() % uint64(interval))
}
