package sever

import (
	"context"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/client-go/tools/events"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/kube"
	"github.com/rollcall-dev/rollcall/internal/pods"
	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/severer/origin"
	"github.com/rollcall-dev/rollcall/severer/simhost"
)

// Simulate returns a severer for the simulator. The severer only
// reads from api. Its jobs end with ctx.
func Simulate(ctx context.Context, host simhost.Host, api client.Client, history History, followed FollowedPods) (simhost.Severer, error) {
	observers, err := labels.Parse(pods.ObserverSelector)
	if err != nil {
		return nil, fmt.Errorf("sever: %w", err)
	}
	cfg := Config{Node: host.Node, Namespace: host.Installation.Namespace, History: history, Followed: followed,
		Origins: throughService(host.Service), Logger: host.Logger, Registerer: prometheus.NewRegistry()}
	k := &kubeCluster{namespace: cfg.Namespace, node: cfg.Node, api: &kube.API{Client: api}, observerSelector: observers, recorder: &events.FakeRecorder{}}
	s, err := newSeverer(cfg, simulatedCluster{k, host}, func(_ context.Context, addresses []netip.Addr) (podSockets, error) {
		return host.Kernel.Enter(addresses)
	})
	if err != nil {
		return nil, err
	}
	simulated := &simulatedSeverer{severer: s, services: newNamespaceWatch()}
	s.ctx, s.kube, s.source, s.findProcesses, s.taker = ctx, k, host.Source, host.Kernel.InNamespace, host.Handover
	s.startJob = func(ctx context.Context, j *severJob) {
		simulated.jobs = append(simulated.jobs, &simulatedJob{severJob: j, ctx: ctx})
	}
	return simulated, nil
}

// throughService is the Origins of clients that all use one Service.
type throughService netip.AddrPort

func (s throughService) Find(_ context.Context, flows []origin.Flow, _ time.Duration) []origin.Origin {
	return slices.Repeat([]origin.Origin{{Destination: netip.AddrPort(s)}}, len(flows))
}

// simulatedSeverer takes the place of the goroutines of a Severer.
type simulatedSeverer struct {
	severer  *Severer
	services *namespaceWatch
	// jobs and followers are in the order of their start.
	jobs      []*simulatedJob
	followers []*simulatedFollower
}

type simulatedFollower struct {
	*podFollower
	nextStepAt time.Time // zero while the follower sleeps
}

type simulatedJob struct {
	*severJob
	ctx                       context.Context
	nextStepAt, nextWritingAt time.Time
	hasFinished               bool
}

func (s *simulatedSeverer) Follow(fo *v1alpha1.Failover) { s.severer.onFailoverChanged(fo) }
func (s *simulatedSeverer) Forget(fo *v1alpha1.Failover) { s.severer.onFailoverDeleted(fo) }

func (s *simulatedSeverer) FollowService(service *corev1.Service, slice *discoveryv1.EndpointSlice) {
	s.services.replace(service, service)
	s.services.replace(slice, slice)
}

func (s *simulatedSeverer) Step(ctx context.Context) (next time.Time) {
	now := s.severer.source.Now()
	for _, j := range s.jobs {
		next = timing.Earliest(next, j.step(now))
	}
	s.jobs = slices.DeleteFunc(s.jobs, func(j *simulatedJob) bool { return j.hasFinished })
	if timing.TakeWake(s.severer.cfg.Followed.FollowedChanged()) {
		s.updateFollowers()
	}
	for _, f := range s.followers {
		next = timing.Earliest(next, f.stepIfDue(ctx, now))
	}
	return next
}

// updateFollowers does the work of Severer.followEndpoints.
func (s *simulatedSeverer) updateFollowers() {
	wanted := s.severer.cfg.Followed.Followed()
	for _, uid := range slices.Sorted(maps.Keys(wanted)) {
		if f := s.severer.updateFollower(s.services, wanted[uid]); f != nil {
			f.stop = func() {
				s.followers = slices.DeleteFunc(s.followers, func(other *simulatedFollower) bool { return other.podFollower == f })
			}
			s.followers = append(s.followers, &simulatedFollower{podFollower: f})
		}
	}
	s.services.keepOnly(wanted)
}

// stepIfDue does the work of podFollower.run that is due, and returns when more is due.
func (f *simulatedFollower) stepIfDue(ctx context.Context, now time.Time) time.Time {
	if isDue := !f.nextStepAt.IsZero() && !now.Before(f.nextStepAt); timing.TakeWake(f.wake) || isDue {
		f.logChangedError(ctx, f.step(ctx, now))
		f.nextStepAt = time.Time{}
		if wait := f.nextStepIn(now); wait != untilWoken {
			f.nextStepAt = now.Add(wait)
		}
	}
	return f.nextStepAt
}

// step does the work of severJob.run and statusReporter.run that is due, and returns when more is due.
func (j *simulatedJob) step(now time.Time) time.Time {
	j.hasFinished = j.ctx.Err() != nil
	if j.hasFinished {
		j.closeNamespace()
		j.finish(j.ctx)
		return time.Time{}
	}
	if timing.TakeWake(j.wake) || !now.Before(j.nextStepAt) {
		j.nextStepAt = now.Add(j.runStep(j.ctx, now))
	}
	r := &j.statusReporter
	if !now.Before(j.nextWritingAt) && timing.TakeWake(r.changed) {
		_ = r.writeStatus(j.ctx) // simulatedCluster never fails
		j.nextWritingAt = now.Add(r.minUpdateInterval)
	}
	if len(r.changed) > 0 {
		return timing.Earliest(j.nextStepAt, j.nextWritingAt)
	}
	return j.nextStepAt
}

// simulatedCluster reads like a kubeCluster, and gives its writes to the simulator.
type simulatedCluster struct {
	*kubeCluster
	host simhost.Host
}

func (c simulatedCluster) updateStatus(_ context.Context, fo *v1alpha1.Failover, s v1alpha1.Severed, condition severCondition) error {
	c.host.WriteStatus(fo, s, metav1.Condition{
		Type: v1alpha1.ConditionSevering, Status: condition.status, Reason: condition.reason, Message: condition.message,
		LastTransitionTime: metav1.NewTime(c.host.Source.Now()),
	})
	return nil
}

func (simulatedCluster) emitSeveredEvent(*v1alpha1.Failover, int) {}
