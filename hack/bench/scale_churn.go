//go:build linux

package main

import (
	"context"
	"math/rand/v2"
	"sync/atomic"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/uuid"
)

const (
	// podChangesPerSecond is the rate at which pods change, in the whole cluster.
	podChangesPerSecond = 20
	// concurrentReplacements is how many pods are replaced at a time, so each step of one lasts a second.
	concurrentReplacements = podChangesPerSecond
)

// podChurn replaces random pods of applications, watched or not. A replacement is four changes: the pod
// terminates, is deleted, its successor is pending, and then ready. The EndpointSlice changes twice.
type podChurn struct {
	objects *clusterObjects
	fleet   *fakeFleet
	// changeCount and watchedChangeCount count the changes of all pods, and of the watched ones.
	changeCount, watchedChangeCount atomic.Int64
}

// replacement is the replacement of one pod.
type replacement struct {
	workload *workload
	pod      int
}

// run changes pods until ctx ends. Once the zone has failed, it leaves watched pods alone, because the fleet then
// follows its script.
func (c *podChurn) run(ctx context.Context) error {
	var all []replacement
	for _, w := range c.objects.apps {
		for i := range w.podUIDs {
			all = append(all, replacement{w, i})
		}
	}
	rand.Shuffle(len(all), func(a, b int) { all[a], all[b] = all[b], all[a] })
	tick := time.NewTicker(time.Second / podChangesPerSecond)
	defer tick.Stop()
	steps := []func(context.Context, replacement) error{c.terminate, c.delete, c.create, c.start}
	for n := 0; ; n++ {
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}
		// The slots are one step apart, so that the steps mix.
		slot := n % concurrentReplacements
		step := n/concurrentReplacements - slot%len(steps)
		if step < 0 {
			continue
		}
		r := all[(step/len(steps)*concurrentReplacements+slot)%len(all)]
		if r.workload.isWatched && c.fleet.hasZoneFailed.Load() {
			continue
		}
		if err := steps[step%len(steps)](ctx, r); err != nil && ctx.Err() == nil {
			return err
		}
		if c.changeCount.Add(1); r.workload.isWatched {
			c.watchedChangeCount.Add(1)
		}
	}
}

func (c *podChurn) terminate(ctx context.Context, r replacement) error {
	pod := c.objects.runningPod(r.workload, r.pod)
	pod.DeletionTimestamp, pod.DeletionGracePeriodSeconds = new(metav1.Now()), new(int64(30))
	return c.objects.registry.Put(ctx, pod, r.workload.slice(r.pod, false))
}

func (c *podChurn) delete(ctx context.Context, r replacement) error {
	if err := c.objects.registry.Delete(ctx, c.objects.runningPod(r.workload, r.pod)); err != nil || !r.workload.isWatched {
		return err
	}
	return c.fleet.reportPod(ctx, c.objects.probeTarget(r.workload, r.pod), false)
}

func (c *podChurn) create(ctx context.Context, r replacement) error {
	r.workload.podUIDs[r.pod] = uuid.NewUUID()
	pod := c.objects.runningPod(r.workload, r.pod)
	pod.Status = corev1.PodStatus{Phase: corev1.PodPending}
	return c.objects.registry.Put(ctx, pod)
}

func (c *podChurn) start(ctx context.Context, r replacement) error {
	if err := c.objects.registry.Put(ctx, c.objects.runningPod(r.workload, r.pod), r.workload.slice(r.pod, true)); err != nil || !r.workload.isWatched {
		return err
	}
	return c.fleet.reportPod(ctx, c.objects.probeTarget(r.workload, r.pod), true)
}
