package agent

import (
	"strings"
	"testing"

	"github.com/rollcall-dev/rollcall/agent/prober"
	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

func protocolForSpec(t *testing.T, spec v1alpha1.ProbeSpec) (prober.Protocol, error) {
	t.Helper()
	q := encodeProbeSpec(spec)
	if q == "" {
		t.Fatalf("%+v uses heartbeats, want a probe of a service", spec)
	}
	return buildProbeProtocol(prober.Target{Pod: "im/web-0", Address: "10.0.0.1:8080", ProbeSpec: q}, &secretCache{})
}

func TestDefaultAndMQTTProbesUseHeartbeats(t *testing.T) {
	for _, spec := range []v1alpha1.ProbeSpec{{}, {MQTT: &v1alpha1.MQTTProbe{}}} {
		if q := encodeProbeSpec(spec); q != "" {
			t.Errorf("%+v: got the question %q, want none", spec, q)
		}
	}
}

func TestHTTPProbeSettings(t *testing.T) {
	w, err := protocolForSpec(t, v1alpha1.ProbeSpec{HTTP: &v1alpha1.HTTPProbe{
		Host: "web.example", Headers: []v1alpha1.HTTPHeader{{Name: "x-use", Value: "probe"}}, TLS: &v1alpha1.ProbeTLS{ServerName: "web.example"},
	}})
	if err != nil {
		t.Fatal(err)
	}
	h := w.(*prober.HTTPProbe)
	if h.Address != "10.0.0.1:8080" || h.Host != "web.example" || h.Path != "/" || h.Headers.Get("X-Use") != "probe" || h.SuccessCodes.String() != "200 to 399" {
		t.Errorf("%+v", h)
	}
	if h.TLS == nil || h.TLS.InsecureSkipVerify || h.TLS.ServerName != "web.example" {
		t.Errorf("got TLS settings %+v, want them to verify web.example", h.TLS)
	}
}

func TestGRPCProbeSettings(t *testing.T) {
	w, err := protocolForSpec(t, v1alpha1.ProbeSpec{GRPC: &v1alpha1.GRPCProbe{Service: "chat", TLS: &v1alpha1.ProbeTLS{}}})
	if err != nil {
		t.Fatal(err)
	}
	if g := w.(*prober.GRPCProbe); g.Service != "chat" || g.Address != "10.0.0.1:8080" || g.TLS == nil || !g.TLS.InsecureSkipVerify {
		t.Errorf("%+v", g)
	}
}

func TestTCPProbeSettings(t *testing.T) {
	w, err := protocolForSpec(t, v1alpha1.ProbeSpec{TCP: &v1alpha1.TCPProbe{Send: `PING\r\n`, Expect: "+PONG", Once: true}})
	if err != nil {
		t.Fatal(err)
	}
	if c := w.(*prober.TCPProbe); string(c.Send) != "PING\r\n" || string(c.Expect) != "+PONG" || c.Multiplexes() || c.TLS != nil {
		t.Errorf("%+v", c)
	}
}

func TestPresetsOfTCPProbe(t *testing.T) {
	secure := &v1alpha1.ProbeTLS{ServerName: "db.shop"}
	for preset, serverName := range map[v1alpha1.TCPPreset]func(prober.Protocol) string{
		v1alpha1.TCPPostgreSQL: func(w prober.Protocol) string { return w.(*prober.TCPProbe).TLS.ServerName },
		v1alpha1.TCPMySQL:      func(w prober.Protocol) string { return w.(*prober.MySQLProbe).TLS.ServerName },
		v1alpha1.TCPRedis:      func(w prober.Protocol) string { return w.(*prober.RedisProbe).TLS.ServerName },
	} {
		w, err := protocolForSpec(t, v1alpha1.ProbeSpec{TCP: &v1alpha1.TCPProbe{Preset: preset, TLS: secure}})
		if err != nil {
			t.Fatal(err)
		}
		if name := serverName(w); name != secure.ServerName {
			t.Errorf("%s: the certificate must be for %q, want %q", preset, name, secure.ServerName)
		}
	}
}

// Admission may miss a mistake, and a newer API may have other kinds of probes. The agent must then report
// what is wrong.
func TestInvalidProbeErrorNamesField(t *testing.T) {
	for want, spec := range map[string]v1alpha1.ProbeSpec{
		"probe.tcp.send":   {TCP: &v1alpha1.TCPProbe{Send: `\q`, Expect: "a"}},
		"probe.tcp":        {TCP: &v1alpha1.TCPProbe{Preset: "oracle"}},
		"probe.tcp.expect": {TCP: &v1alpha1.TCPProbe{Send: `q`, Expect: `\x1`}},
		"probe.http.codes": {HTTP: &v1alpha1.HTTPProbe{Codes: []string{"well"}}},
		"tls.caBundle":     {HTTP: &v1alpha1.HTTPProbe{TLS: &v1alpha1.ProbeTLS{ServerName: "a", CABundle: "no PEM"}}},
		"tls.serverName":   {TCP: &v1alpha1.TCPProbe{Send: "a", Expect: "a", TLS: &v1alpha1.ProbeTLS{CABundle: "PEM"}}},
	} {
		_, err := protocolForSpec(t, spec)
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%+v: %v, want an error that names %s", spec, err, want)
			continue
		}
		if observed := probeProtocolFor(prober.Target{ProbeSpec: encodeProbeSpec(spec)}, &secretCache{}); observed != (prober.MisconfiguredProbe{Reason: err.Error()}) {
			t.Errorf("%+v: got %+v, want the reason %v", spec, observed, err)
		}
	}
	if _, err := buildProbeProtocol(prober.Target{ProbeSpec: `{"smtp":{}}`}, &secretCache{}); err == nil || !strings.Contains(err.Error(), "doesn't support this kind of probe") {
		t.Errorf("an unknown kind of probe: got error %v", err)
	}
}

func TestObserversProbePodAtDifferentTimes(t *testing.T) {
	interval := wire.ServiceProbeInterval(3)
	seen := map[int64]bool{}
	for _, node := range []string{"a", "b", "c"} {
		phase := probeTimeOffsetFor(node, "im/web-0", interval)
		if phase < 0 || phase >= interval {
			t.Errorf("phase %v is not within %v", phase, interval)
		}
		seen[phase.Milliseconds()] = true
	}
	if len(seen) != 3 {
		t.Errorf("the agents probe at %v ms, want three different times", seen)
	}
}
