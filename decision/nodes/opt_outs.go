package nodes

import (
	corev1 "k8s.io/api/core/v1"

	"github.com/rollcall-dev/rollcall/decision/cluster"
	"github.com/rollcall-dev/rollcall/internal/optout"
)

// labelledServices has the Services that opt in or out, by namespace. The nodes of one decision share it.
type labelledServices map[string][]labelledService

type labelledService struct {
	*corev1.Service
	choice optout.Choice
}

// choiceFor returns what a pod and the Services that select it say.
func (idx labelledServices) choiceFor(in OutageInput, pod *corev1.Pod) optout.Choice {
	services, isKnown := idx[pod.Namespace]
	if !isKnown {
		for s := range in.Objects.Services(pod.Namespace) {
			if choice := optout.Of(s); choice != (optout.Choice{}) {
				services = append(services, labelledService{s, choice})
			}
		}
		idx[pod.Namespace] = services
	}
	choice := optout.Of(pod)
	for _, s := range services {
		if cluster.ServiceSelects(s.Service, pod) {
			choice = choice.And(s.choice)
		}
	}
	return choice
}

// choice returns what the pod and its Services say, without its namespace.
func (p *failedPod) choice() optout.Choice {
	return optout.Choice{Mode: p.serviceMode, FailoverOff: p.serviceOptedOut}
}

func (p *failedPod) addChoice(c optout.Choice) {
	c = c.And(p.choice())
	p.serviceMode, p.serviceOptedOut = c.Mode, c.FailoverOff
}
