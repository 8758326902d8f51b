package services

import (
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/pods"
	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/internal/wire"
	"github.com/rollcall-dev/rollcall/severer/sampler"
	"github.com/rollcall-dev/rollcall/severer/sever"
	"github.com/rollcall-dev/rollcall/severer/simhost"
)

// cacheDelay is the time from a change in the API until a sampler or an agent reads its caches. It is the delay of the
// watch, plus the time for which package internal/kube collects changes.
const cacheDelay = watchDelay + 50*time.Millisecond

// severer runs the sampler and the severer of one node.
type severer struct {
	reporter
	sampler     simhost.Sampler
	severer     simhost.Severer
	handover    *nodeHandover
	nextStep    alarm
	willReadAPI bool
}

func newSeverer(in *installation, node int) (s *severer, err error) {
	s = &severer{reporter: newReporter(in, wire.KernelObserverName(nodeName(node))), handover: newNodeHandover(in.sim)}
	s.nextStep = alarm{sim: in.sim, ring: s.step}
	host := simhost.Host{
		Node: nodeName(node), Installation: home, Source: in.source, Kernel: kernel{in.sim, node}, Handover: s.handover, Service: serviceAddress,
		Collector: s.collector, WriteStatus: in.api.writeSevererStatus, Logger: in.logger("severer", node),
	}
	isLocal := func(p *corev1.Pod) bool { return p.Spec.NodeName == host.Node }
	var followed sever.FollowedPods
	s.sampler, followed = sampler.Simulate(host, apiReader{api: in.api, hasPod: isLocal}, apiReader{api: in.api, hasPod: pods.IsAgent})
	s.severer, err = sever.Simulate(in.ctx, host, apiReader{api: in.api}, s.sampler, followed)
	return s, err
}

func (s *severer) step() {
	s.nextStep.set(timing.Earliest(s.sampler.Step(s.in.ctx), s.severer.Step(s.in.ctx)))
	s.reportChanges()
}

// watch delivers a change in the API. fo is nil unless a Failover has changed.
func (s *severer) watch(fo *v1alpha1.Failover, isDeleted bool) {
	if fo != nil {
		s.in.sim.after(watchDelay, func() {
			if isDeleted {
				s.severer.Forget(fo)
			} else {
				s.severer.Follow(fo)
			}
			s.step()
		})
	}
	if s.willReadAPI {
		return
	}
	s.willReadAPI = true
	s.in.sim.after(cacheDelay, func() {
		s.willReadAPI = false
		s.in.fail(s.sampler.ReadAPI(s.in.ctx))
		s.step()
	})
}

// watchService delivers a change of the EndpointSlice.
func (s *severer) watchService(service *corev1.Service, slice *discoveryv1.EndpointSlice) {
	s.in.sim.after(watchDelay, func() {
		s.severer.FollowService(service, slice)
		s.step()
	})
}
