package agent

import (
	"cmp"
	"encoding/json"
	"fmt"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/rollcall-dev/rollcall/agent/prober"
	"github.com/rollcall-dev/rollcall/agent/progress"
	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/pods"
)

// metricsScrapeTurn is this agent's zero-based position among a pod's observers, and the number of observers. The
// observers take turns to scrape the pod's metrics.
type metricsScrapeTurn struct{ observerIndex, observerCount int }

// metricsAddress returns the address of a pod's metrics. It is empty if there is no progress probe, or if
// the pod has no such port.
func metricsAddress(spec *v1alpha1.ServersSpec, pod *pods.ProbeTarget) string {
	if spec.Probe.Progress == nil {
		return ""
	}
	port := spec.Port
	if known := progress.Presets[string(spec.Probe.Progress.Preset)].Port; known != 0 {
		port = intstr.FromInt32(known)
	}
	if spec.Probe.Progress.Port != nil {
		port = *spec.Probe.Progress.Port
	}
	address, _ := pod.Address(port)
	return address
}

// progressProbeFor returns the probe that reads a pod's metrics, and how long the pod may make no
// progress. The probe is nil if the Presence has no progress probe. If the Presence has invalid settings, the
// returned probe reports why.
func progressProbeFor(t prober.Target, secrets *secretCache, onProgress func(progress.WorkStatus)) (prober.Protocol, time.Duration) {
	var spec v1alpha1.ProbeSpec
	if err := json.Unmarshal([]byte(t.ProbeSpec), &spec); err != nil || spec.Progress == nil {
		return nil, 0 // probeProtocolFor reports the invalid settings
	}
	stalledAfter := cmp.Or(spec.Progress.StalledAfter.Duration, progress.Presets[string(spec.Progress.Preset)].StalledAfter, progress.DefaultStalledAfter)
	// The observers take turns to scrape the metrics. If there are many, each one scrapes rarely and needs a
	// longer timeout to see progress.
	stalledAfter = max(stalledAfter, 2*time.Second*time.Duration(t.ObserverCount)/prober.ScrapesPerSecond)
	s, err := buildMetricsScraper(spec.Progress, t, secrets)
	if err != nil {
		return prober.MisconfiguredProbe{Reason: err.Error()}, stalledAfter
	}
	s.OnWorkStatus, s.StallDetector.StalledAfter = onProgress, stalledAfter
	return s, stalledAfter
}

func buildMetricsScraper(spec *v1alpha1.ProgressProbe, t prober.Target, secrets *secretCache) (*prober.MetricsScraper, error) {
	const field = "servers.probe.progress"
	if t.MetricsAddress == "" {
		return nil, fmt.Errorf("no container of the pod has a port called %s: correct %s.port", spec.Port, field)
	}
	preset, known := progress.Presets[string(spec.Preset)]
	if spec.Preset != "" && !known {
		return nil, fmt.Errorf("this agent is older than the preset %q: update it, or set waiting and done in %s", spec.Preset, field)
	}
	if len(spec.Waiting) > 0 {
		preset.WaitingWorkSelectors, preset.HasExactGauges = spec.Waiting, false
	}
	if len(spec.Done) > 0 {
		preset.WorkDoneSelectors, preset.QueueLabels = spec.Done, nil // other counters may not exist for each queue
	}
	s := &prober.MetricsScraper{Address: t.MetricsAddress, Path: cmp.Or(spec.Path, preset.Path, "/metrics")}
	s.Query.QueueLabels, s.StallDetector.GaugesMayBeStale = preset.QueueLabels, !preset.HasExactGauges
	for _, l := range []struct {
		fieldName       string
		selectors       []string
		parsedSelectors *[]progress.MetricSelector
	}{{"waiting", preset.WaitingWorkSelectors, &s.Query.WaitingGauges}, {"done", preset.WorkDoneSelectors, &s.Query.DoneCounters}} {
		for _, text := range l.selectors {
			selector, err := progress.ParseMetricSelector(text)
			if err != nil {
				return nil, fmt.Errorf("%s.%s: %w", field, l.fieldName, err)
			}
			*l.parsedSelectors = append(*l.parsedSelectors, selector)
		}
	}
	config, err := probeTLSConfig(spec.TLS)
	if err != nil {
		return nil, err
	}
	s.TLS = config
	if from := spec.HeadersFrom; from != nil {
		if config == nil || config.InsecureSkipVerify {
			return nil, fmt.Errorf("%s.headersFrom needs tls.serverName: without it, the agent doesn't check the server's certificate, and the Secret could leak", field)
		}
		namespace, _, _ := strings.Cut(t.Pod, "/")
		s.Credentials = secrets.credentialsFor(types.NamespacedName{Namespace: namespace, Name: from.SecretRef.Name})
	}
	return s, nil
}
