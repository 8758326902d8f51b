//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/rollcall-dev/rollcall/hack/docs/section"
	"github.com/rollcall-dev/rollcall/test/controlplane"
	"github.com/rollcall-dev/rollcall/test/process"
)

const (
	// measurementDuration is how long each phase (at rest, or during a zone failure) is measured.
	measurementDuration = 30 * time.Second
	// allAliveTimeout is how long to wait for the controller to report all nodes and pods as alive.
	allAliveTimeout = 2 * time.Minute
	// etcdQuietTimeout is how long to wait for etcd to become idle before the first measurement.
	etcdQuietTimeout = 30 * time.Second
)

// clusterSize is the number of nodes and of watched pods in an installation.
type clusterSize struct{ nodes, pods int }

func (s clusterSize) String() string { return fmt.Sprintf("%d nodes, %d pods", s.nodes, s.pods) }

// resourceUsage holds the resources that an installation used during one phase: at rest, or during a zone
// failure.
type resourceUsage struct {
	size                  clusterSize
	phaseName             string
	controllerCores       float64
	controllerMemoryBytes int64
	evaluationsPerSecond  float64
	meanEvaluationTime    time.Duration
	etcdWritesPerSecond   float64
	etcdCores             float64
	unconfirmedEtcdWrites int // writes that etcd hadn't confirmed when the phase ended
	podFailovers          int
	// timeUntilFailoverStopped is the time from the zone failure until the Presence's status showed that
	// failover is stopped. It is empty for the phase without a failure.
	timeUntilFailoverStopped string
}

// measureScale measures the controller and etcd of an installation, and of one with a tenth of its
// nodes and pods.
func (p benchConfig) measureScale(ctx context.Context, full clusterSize) error {
	var all []resourceUsage
	for _, s := range []clusterSize{{max(full.nodes/10, zoneCount), max(full.pods/10, zoneCount)}, full} {
		measured, err := p.measureInstallation(ctx, s)
		if err != nil {
			return fmt.Errorf("%v: %w", s, err)
		}
		all = append(all, measured...)
	}
	table := formatScaleTable(all)
	fmt.Print(table)
	if p.markdownOutputPath == "" {
		return nil
	}
	return section.Write(p.markdownOutputPath, "bench-scale", table)
}

// measureInstallation measures one installation at rest, and while one of its zones fails.
func (p benchConfig) measureInstallation(ctx context.Context, s clusterSize) (measured []resourceUsage, err error) {
	logStep := func(what string) { fmt.Fprintf(os.Stderr, "%s  %v: %s\n", time.Now().Format(time.TimeOnly), s, what) }
	logStep("starting etcd and kube-apiserver")
	plane, err := controlplane.Start(ctx, controlplane.Config{})
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, plane.Stop()) }()
	etcd, err := controlplane.StartEtcd(ctx, controlplane.EtcdConfig{})
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, etcd.Stop()) }()

	group, ctx := errgroup.WithContext(ctx)
	ctx, stop := context.WithCancel(ctx)
	defer func() {
		stop()
		if failed := group.Wait(); !errors.Is(failed, context.Canceled) {
			err = errors.Join(err, failed)
		}
	}()
	logStep("creating nodes and pods")
	objects, err := createClusterObjects(ctx, plane, s)
	if err != nil {
		return nil, err
	}
	logStep("writing what servers and agents write")
	fleet, err := newFakeFleet(ctx, etcd, objects)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, fleet.close()) }()
	group.Go(func() error { return objects.runKubeletHeartbeats(ctx, fleet.hasZoneFailed) })

	logStep("starting the controller")
	address, _, err := freeAddress()
	if err != nil {
		return nil, err
	}
	controller, err := startServerProcess(ctx, exec.Command(p.rollcallBinary, "controller", "--id", "controller-0", "--namespace", rollcallNamespace,
		"--etcd", etcd.Endpoint(), "--kubeconfig", plane.AdminKubeconfig(), "--http", address, "--log-level", "error"), address, nil)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, controller.stop()) }()
	m := usageMeter{s, controller, etcd}
	if err := pollUntil(ctx, allAliveTimeout, func() bool { return objects.areNodesAndPodsAlive(ctx) }); err != nil {
		return nil, fmt.Errorf("the controller doesn't count all nodes and servers as alive: %w", err)
	}
	quietCtx, cancel := context.WithTimeout(ctx, etcdQuietTimeout)
	_, _, err = waitForEtcdQuiet(quietCtx, etcd)
	cancel()
	if err != nil && ctx.Err() != nil {
		return nil, err
	}

	logStep("measuring it at rest")
	atRest, err := m.measureDuring(ctx, "at rest", func(ctx context.Context) error { return sleep(ctx, measurementDuration) })
	if err != nil {
		return nil, err
	}
	logStep("measuring it while a zone fails")
	var unwritten int
	stopped := fmt.Sprintf("more than %v", measurementDuration)
	failing, err := m.measureDuring(ctx, "a zone fails", func(ctx context.Context) error {
		group, ctx := errgroup.WithContext(ctx)
		began := time.Now()
		group.Go(func() error {
			if pollUntil(ctx, measurementDuration, func() bool { return objects.isFailoverStopped(ctx) }) == nil {
				stopped = fmt.Sprintf("%.1f s", time.Since(began).Seconds())
			}
			return nil
		})
		group.Go(func() (err error) {
			unwritten, err = fleet.failZone(ctx, measurementDuration)
			return err
		})
		return group.Wait()
	})
	if err != nil {
		return nil, err
	}
	failing.unconfirmedEtcdWrites, failing.timeUntilFailoverStopped = unwritten, stopped
	if failing.podFailovers, err = objects.countFailovers(ctx); err != nil {
		return nil, err
	}
	return []resourceUsage{atRest, failing}, nil
}

// pollUntil waits until condition returns true, or the timeout has passed.
func pollUntil(ctx context.Context, timeout time.Duration, condition func() bool) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	for !condition() {
		if err := sleep(ctx, 100*time.Millisecond); err != nil {
			return err
		}
	}
	return nil
}

// usageMeter measures the resource usage of an installation's controller and etcd.
type usageMeter struct {
	clusterSize
	controller *serverProcess
	etcd       *controlplane.Etcd
}

// usageSample holds the cumulative counters of the controller and etcd at one point in time.
type usageSample struct {
	at                     time.Time
	controllerCPU, etcdCPU time.Duration
	evaluationCount        float64
	evaluationSeconds      float64 // total time that the controller has spent evaluating health
	etcdMetrics
}

func (m usageMeter) takeSample(ctx context.Context) (r usageSample, err error) {
	r = usageSample{at: time.Now(), controllerCPU: processCPUTime(m.controller.pid), etcdCPU: processCPUTime(m.etcd.PID())}
	if r.etcdMetrics, err = scrapeEtcdMetrics(ctx, m.etcd); err != nil {
		return r, err
	}
	if r.evaluationCount, err = process.ScrapeMetric(ctx, m.controller.address, "rollcall_judgement_seconds_count"); err != nil {
		return r, err
	}
	r.evaluationSeconds, err = process.ScrapeMetric(ctx, m.controller.address, "rollcall_judgement_seconds_sum")
	return r, err
}

// measureDuring measures the resource usage while action runs.
func (m usageMeter) measureDuring(ctx context.Context, state string, action func(context.Context) error) (e resourceUsage, err error) {
	before, err := m.takeSample(ctx)
	if err != nil {
		return e, err
	}
	if err := action(ctx); err != nil {
		return e, err
	}
	after, err := m.takeSample(ctx)
	if err != nil {
		return e, err
	}
	memory, err := residentMemoryBytes(m.controller.pid)
	if err != nil {
		return e, err
	}
	took := after.at.Sub(before.at).Seconds()
	judgements := after.evaluationCount - before.evaluationCount
	e = resourceUsage{
		size: m.clusterSize, phaseName: state, controllerMemoryBytes: memory,
		controllerCores:      (after.controllerCPU - before.controllerCPU).Seconds() / took,
		etcdCores:            (after.etcdCPU - before.etcdCPU).Seconds() / took,
		evaluationsPerSecond: judgements / took,
		meanEvaluationTime:   time.Duration((after.evaluationSeconds - before.evaluationSeconds) / max(judgements, 1) * float64(time.Second)),
		etcdWritesPerSecond:  (after.revision - before.revision) / took,
	}
	fmt.Fprintf(os.Stderr, "%+v\n", e)
	return e, nil
}

// formatScaleTable returns a table with a column for each state of each installation.
func formatScaleTable(all []resourceUsage) string {
	var b strings.Builder
	fmt.Fprintf(&b, "Each for %v; %s, %s.\n\n|", measurementDuration, describeMachine(), time.Now().Format(time.DateOnly))
	for _, e := range all {
		fmt.Fprintf(&b, " | %v, %s", e.size, e.phaseName)
	}
	fmt.Fprintf(&b, " |\n|---%s|\n", strings.Repeat("|---", len(all)))
	for _, row := range []struct {
		name string
		text func(resourceUsage) string
	}{
		{"the controller's CPU", func(e resourceUsage) string { return fmt.Sprintf("%.1f %% of a core", 100*e.controllerCores) }},
		{"the controller's memory", func(e resourceUsage) string { return fmt.Sprintf("%d MiB", e.controllerMemoryBytes>>20) }},
		{"judgements per second", func(e resourceUsage) string { return fmt.Sprintf("%.1f", e.evaluationsPerSecond) }},
		{"time of a judgement", func(e resourceUsage) string { return fmt.Sprintf("%.1f ms", float64(e.meanEvaluationTime)/1e6) }},
		{"writes to etcd per second", func(e resourceUsage) string { return fmt.Sprintf("%.1f", e.etcdWritesPerSecond) }},
		{"etcd's CPU", func(e resourceUsage) string { return fmt.Sprintf("%.1f %% of a core", 100*e.etcdCores) }},
		{"time until failover is stopped", func(e resourceUsage) string { return e.timeUntilFailoverStopped }},
		{"pods whose clients were moved", func(e resourceUsage) string { return fmt.Sprint(e.podFailovers) }},
		{"changes that etcd hadn't confirmed at the end", func(e resourceUsage) string { return fmt.Sprint(e.unconfirmedEtcdWrites) }},
	} {
		fmt.Fprintf(&b, "| %s", row.name)
		for _, e := range all {
			fmt.Fprintf(&b, " | %s", row.text(e))
		}
		b.WriteString(" |\n")
	}
	return b.String()
}
