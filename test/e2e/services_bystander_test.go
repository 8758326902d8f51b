package e2e

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/internal/controller/verdict"
	"github.com/rollcall-dev/rollcall/test/e2e/fault"
	"github.com/rollcall-dev/rollcall/test/e2e/service"
)

// Settings of the bystander, a healthy service. The CPU bursts and GC pauses go to its pods in turn.
const (
	bystanderName, bystanderClients    = "bystander", 30
	bystanderCPULimit                  = "300m"
	cpuBurstInterval, cpuBurstDuration = 20 * time.Second, time.Second
	gcPauseInterval, gcPauseDuration   = 7 * time.Second, 300 * time.Millisecond
	rolloutInterval                    = 5 * time.Minute
)

// bystanderService is a healthy service with ordinary disturbances: bursts of CPU load, pauses of the garbage
// collector, and rolling updates. Rollcall must not move its clients.
type bystanderService struct {
	*testService
	bursts, pauses, rollouts int
	// disturbanceErrors has the errors of disturbances, for example because a pod was just being replaced.
	disturbanceErrors []error
}

// testBystander watches a healthy service while runOtherTests runs. It watches for at least the time of the
// flag -bystander.
func (env *testEnv) testBystander(t *testing.T, runOtherTests func()) {
	env.createNamespace(t, "shop-"+bystanderName)
	b := &bystanderService{testService: env.deployService(t, workload{
		Namespace: "shop-" + bystanderName, Name: bystanderName, Protocol: service.HTTP, CPU: bystanderCPULimit, Probes: fastReadinessProbe,
	})}
	b.createPresence(t)
	env.replaceClients(t, bystanderClients, 0, b.testService)
	began := time.Now()
	ctx, stop := context.WithCancel(t.Context())
	done := make(chan struct{})
	go func() {
		defer close(done)
		b.runDisturbances(ctx)
	}()
	end := func() {
		stop()
		<-done
	}
	defer end()
	runOtherTests()
	if err := sleep(t.Context(), *minBystanderDuration-time.Since(began)); err != nil {
		t.Fatal(err)
	}
	end()
	lasted := time.Since(began)
	if err := b.waitUntilHealthy(t.Context()); err != nil {
		t.Errorf("the service is not healthy at the end: %v", err)
	}
	all, err := b.fetchClientRecords(t.Context(), b.clientsPodName())
	if err != nil {
		t.Fatal(err)
	}
	pods, err := b.listPods(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	wrong := wrongDecisions(env.timeline.changesSince(began), b.Name)
	for _, problem := range slices.Concat(wrong, podDisruptions(all, pods)) {
		t.Error(problem)
	}
	for _, err := range b.disturbanceErrors {
		t.Log(err)
	}
	if b.bursts == 0 || b.pauses == 0 {
		t.Errorf("the service had %d bursts and %d pauses, want some of both: %v", b.bursts, b.pauses, errors.Join(b.disturbanceErrors...))
	}
	summary := "0 Failovers, and no pod was Overloaded or Dead"
	if len(wrong) > 0 {
		summary = strings.Join(wrong, ", ")
	}
	brief := fmt.Sprintf("%s with %d CPU bursts, %d pauses and %d rolling updates: %s.", lasted.Round(time.Second), b.bursts, b.pauses, b.rollouts, summary)
	publishResults(t, bystanderName, brief+" "+summarizeClients(all, pods)+"\n", brief)
}

// runDisturbances disturbs the service until ctx ends.
func (b *bystanderService) runDisturbances(ctx context.Context) {
	burst, gc, rollout := time.NewTicker(cpuBurstInterval), time.NewTicker(gcPauseInterval), time.NewTicker(rolloutInterval)
	defer burst.Stop()
	defer gc.Stop()
	defer rollout.Stop()
	for {
		count, disturb := &b.rollouts, b.triggerRollout
		select {
		case <-ctx.Done():
			return
		case <-burst.C:
			count, disturb = &b.bursts, b.triggerCPUBurst
		case <-gc.C:
			count, disturb = &b.pauses, b.simulateGCPause
		case <-rollout.C:
		}
		if err := disturb(ctx); err == nil {
			*count++
		} else if ctx.Err() == nil && len(b.disturbanceErrors) < 100 {
			b.disturbanceErrors = append(b.disturbanceErrors, err)
		}
	}
}

// pickReadyPod chooses a ready pod, round robin by turn.
func (b *bystanderService) pickReadyPod(ctx context.Context, turn int) (*corev1.Pod, error) {
	pods, err := b.listPods(ctx)
	if err != nil {
		return nil, err
	}
	pods = slices.DeleteFunc(pods, func(p corev1.Pod) bool { return !isPodReady(&p) })
	if len(pods) == 0 {
		return nil, errors.New("no pod of the service " + b.Name + " is Ready")
	}
	return &pods[turn%len(pods)], nil
}

func (b *bystanderService) triggerCPUBurst(ctx context.Context) error {
	pod, err := b.pickReadyPod(ctx, b.bursts)
	if err != nil {
		return err
	}
	return b.sendControlCommand(ctx, pod.Name, "burst", cpuBurstDuration.String())
}

func (b *bystanderService) simulateGCPause(ctx context.Context) error {
	pod, err := b.pickReadyPod(ctx, b.pauses)
	if err != nil {
		return err
	}
	id, err := containerID(pod)
	if err != nil {
		return err
	}
	return fault.Pause(ctx, b.faults, pod.Spec.NodeName, id, gcPauseDuration)
}

func (b *bystanderService) triggerRollout(ctx context.Context) error {
	patch := fmt.Appendf(nil, `{"spec":{"template":{"metadata":{"annotations":{"rollout":"%d"}}}}}`, b.rollouts+1)
	_, err := b.kube.AppsV1().Deployments(b.Namespace).Patch(ctx, b.Name, types.MergePatchType, patch, metav1.PatchOptions{})
	return err
}

// wrongDecisions lists the wrong decisions about healthy servers of a Presence: the states Overloaded and Dead,
// and Failovers.
func wrongDecisions(changes []rowChange, presence string) []string {
	var decisions []string
	for _, c := range changes {
		state := c.tableRow["State"]
		switch {
		case c.tableRow == nil:
		case c.kind == kindMember && strings.HasPrefix(c.name, timelineMemberName(presence, "")) && (state == string(verdict.Overloaded) || state == string(verdict.Dead)):
			decisions = append(decisions, fmt.Sprintf("%s was %s at %s", c.name, state, c.at.UTC().Format(time.TimeOnly)))
		case c.kind == kindFailover && strings.HasPrefix(c.name, presence+"-"):
			decisions = append(decisions, fmt.Sprintf("a Failover was created: %s %v at %s", c.name, c.tableRow, c.at.UTC().Format(time.TimeOnly)))
		}
	}
	return decisions
}

// podDisruptions lists closed connections and restarts of the current pods. Only a rolling update may end a
// pod and its connections.
func podDisruptions(all []service.ClientRecord, pods []corev1.Pod) []string {
	var disruptions []string
	for i := range pods {
		if n := brokenConnectionsTo(all, pods[i].Name); n > 0 {
			disruptions = append(disruptions, fmt.Sprintf("%d connections of %s were closed", n, pods[i].Name))
		}
		if n := restartCount(&pods[i]); n > 0 {
			disruptions = append(disruptions, fmt.Sprintf("%s was restarted %d times", pods[i].Name, n))
		}
	}
	return disruptions
}

// brokenConnectionsTo counts the connections to a pod that were closed, but not by the clients.
func brokenConnectionsTo(all []service.ClientRecord, pod string) int {
	n := 0
	for _, c := range all {
		n += c.BrokenConnsByPod[pod]
	}
	return n
}

func summarizeClients(all []service.ClientRecord, pods []corev1.Pod) string {
	unknown, stayed, total := brokenConnectionsTo(all, ""), 0, totalImpact(all)
	for i := range pods {
		stayed += brokenConnectionsTo(all, pods[i].Name)
	}
	return fmt.Sprintf("Its %d clients had %d answers and %d failed requests. Connections that the clients didn't close themselves: %d to pods that a rolling update replaced, %d to other pods, %d before the first answer.",
		len(all), total.Answers, total.FailedRequests, total.ClosedConnections-unknown-stayed, stayed, unknown)
}
