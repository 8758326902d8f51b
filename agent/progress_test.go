package agent

import (
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/rollcall-dev/rollcall/agent/prober"
	"github.com/rollcall-dev/rollcall/agent/progress"
	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/pods"
)

func TestProgressProbeUsesPresetAndOverrides(t *testing.T) {
	secrets, err := newSecretCache(nil, prometheus.NewRegistry(), slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	pod := &pods.ProbeTarget{IP: "10.0.0.1", Ports: map[string]int32{"http": 80, "metrics": 9090}}
	port := func(p intstr.IntOrString) *intstr.IntOrString { return &p }
	for name, c := range map[string]struct {
		spec        v1alpha1.ProgressProbe
		wantAddress string
		after       time.Duration
		wantError   string
	}{
		"a preset":                        {v1alpha1.ProgressProbe{Preset: "vllm"}, "10.0.0.1:80/metrics", time.Minute, ""},
		"a preset with a port and a path": {v1alpha1.ProgressProbe{Preset: "envoy"}, "10.0.0.1:9901/stats/prometheus", 30 * time.Second, ""},
		"fields instead of those of a preset": {
			v1alpha1.ProgressProbe{Preset: "envoy", Port: port(intstr.FromString("metrics")), Path: "/m", StalledAfter: metav1.Duration{Duration: time.Hour}},
			"10.0.0.1:9090/m", time.Hour, ""},
		"metrics without a preset":    {v1alpha1.ProgressProbe{Waiting: []string{"a"}, Done: []string{"b"}}, "10.0.0.1:80/metrics", 30 * time.Second, ""},
		"a preset of a newer version": {v1alpha1.ProgressProbe{Preset: "new"}, "", 30 * time.Second, "this agent is older than the preset"},
		"a port that doesn't exist":   {v1alpha1.ProgressProbe{Preset: "vllm", Port: port(intstr.FromString("none"))}, "", time.Minute, "no container of the pod has a port called none"},
		"a pattern that isn't valid":  {v1alpha1.ProgressProbe{Waiting: []string{"a"}, Done: []string{`b{c=~"("}`}}, "", 30 * time.Second, "servers.probe.progress.done: "},
		"a Secret for any server": {
			v1alpha1.ProgressProbe{Preset: "vllm", TLS: &v1alpha1.ProbeTLS{}, HeadersFrom: &v1alpha1.HTTPHeadersFrom{}}, "", time.Minute, "needs tls.serverName"},
	} {
		servers := &v1alpha1.ServersSpec{Port: intstr.FromString("http"), Probe: v1alpha1.ProbeSpec{Progress: &c.spec}}
		target := prober.Target{Pod: "ns/a", ProbeSpec: encodeProbeSpec(servers.Probe), MetricsAddress: metricsAddress(servers, pod), ObserverCount: 3}
		protocol, after := progressProbeFor(target, secrets, func(progress.WorkStatus) {})
		if after != c.after {
			t.Errorf("%s: stalled after %v, want %v", name, after, c.after)
		}
		switch w := protocol.(type) {
		case *prober.MetricsScraper:
			if w.Address+w.Path != c.wantAddress {
				t.Errorf("%s: read at %s%s, want %s", name, w.Address, w.Path, c.wantAddress)
			}
		case prober.MisconfiguredProbe:
			if c.wantError == "" || !strings.Contains(w.Reason, c.wantError) {
				t.Errorf("%s: got %q, want %q", name, w.Reason, c.wantError)
			}
		default:
			t.Errorf("%s: %T", name, protocol)
		}
	}
	if protocol, _ := progressProbeFor(prober.Target{ProbeSpec: encodeProbeSpec(v1alpha1.ProbeSpec{HTTP: &v1alpha1.HTTPProbe{}})}, secrets, nil); protocol != nil {
		t.Errorf("without a progress probe: got %T", protocol)
	}
}
