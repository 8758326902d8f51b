package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"
	corev1 "k8s.io/api/core/v1"
)

const controllerContainer = "controller"

// usage is what one process of Rollcall uses while no program runs.
type usage struct {
	startedAt float64
	// heapMiB is the size at which Go collects next. Unlike the heap in use, it follows what the process keeps.
	heapMiB, residentMiB, descriptors, goroutines float64
}

// measureUsages returns the usage of each of Rollcall's containers on steadyNode, by its name.
func measureUsages(ctx context.Context) (map[string]usage, error) {
	controller, err := findController(ctx)
	if err != nil {
		return nil, err
	}
	var list corev1.PodList
	errs := []error{get(ctx, &list, "pods -n %s --field-selector spec.nodeName=%s,status.phase=Running", systemNamespace, steadyNode)}
	usages := map[string]usage{}
	for _, pod := range list.Items {
		for _, c := range pod.Spec.Containers {
			if i := slices.IndexFunc(c.Ports, isHTTPPort); i >= 0 {
				u, err := measureUsage(ctx, pod.Name, metricsURL(pod.Name, c, c.Ports[i], controller))
				usages[c.Name], errs = u, append(errs, err)
			}
		}
	}
	return usages, errors.Join(errs...)
}

// findController returns "POD:PORT" of a running controller.
func findController(ctx context.Context) (string, error) {
	var list corev1.PodList
	err := get(ctx, &list, "pods -n %s --field-selector status.phase=Running", systemNamespace)
	for _, pod := range list.Items {
		for _, c := range pod.Spec.Containers {
			if i := slices.IndexFunc(c.Ports, isHTTPPort); i >= 0 && c.Name == controllerContainer && pod.DeletionTimestamp == nil {
				return fmt.Sprintf("%s:%d", pod.Name, c.Ports[i].ContainerPort), nil
			}
		}
	}
	return "", errors.Join(err, errors.New("no controller runs"))
}

func isHTTPPort(p corev1.ContainerPort) bool { return strings.HasSuffix(p.Name, "http") }

// metricsURL returns the path of a container's metrics in the API. Only a controller answers the API server's proxy, so
// it passes the request on to the other parts.
func metricsURL(pod string, c corev1.Container, port corev1.ContainerPort, controller string) string {
	if c.Name == controllerContainer {
		return fmt.Sprintf("/api/v1/namespaces/%s/pods/%s:%d/proxy/metrics", systemNamespace, pod, port.ContainerPort)
	}
	return fmt.Sprintf("/api/v1/namespaces/%s/pods/%s/proxy/pods/%s/metrics", systemNamespace, controller, pod)
}

func measureUsage(ctx context.Context, pod, url string) (usage, error) {
	text, err := kubectlWithInput(ctx, "", "get --raw "+url)
	if err != nil {
		return usage{}, err
	}
	parser := expfmt.NewTextParser(model.UTF8Validation)
	families, err := parser.TextToMetricFamilies(strings.NewReader(text))
	gauge := func(name string) float64 {
		if metrics := families[name].GetMetric(); len(metrics) == 1 {
			return metrics[0].GetGauge().GetValue()
		}
		err = errors.Join(err, fmt.Errorf("%s lacks the metric %s", pod, name))
		return 0
	}
	const mebibyte = 1 << 20
	u := usage{
		startedAt: gauge("process_start_time_seconds"),
		heapMiB:   gauge("go_memstats_next_gc_bytes") / mebibyte, residentMiB: gauge("process_resident_memory_bytes") / mebibyte,
		descriptors: gauge("process_open_fds"), goroutines: gauge("go_goroutines"),
	}
	return u, err
}

// checkGrowth compares a process with itself at an earlier time. The margins cover requests that are under way, and
// when Go has last collected.
func (u usage) checkGrowth(before usage) error {
	if u.startedAt != before.startedAt {
		return errors.New("it has restarted")
	}
	var errs []error
	check := func(what string, from, to, margin float64) {
		if to > from+margin {
			errs = append(errs, fmt.Errorf("it has grown from %.0f to %.0f %s", from, to, what))
		}
	}
	check("MiB of heap", before.heapMiB, u.heapMiB, max(4, before.heapMiB/4))
	check("MiB of memory", before.residentMiB, u.residentMiB, max(4, before.residentMiB/4))
	check("descriptors", before.descriptors, u.descriptors, 5)
	check("goroutines", before.goroutines, u.goroutines, 10)
	return errors.Join(errs...)
}
