package pods

import (
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"
)

const (
	// ComponentLabel names the Rollcall component that a pod runs. AgentComponent is its value on agent pods.
	ComponentLabel = "app.kubernetes.io/component"
	AgentComponent = "agent"
	// AgentSelector selects the agents' pods.
	AgentSelector = ComponentLabel + "=" + AgentComponent
	// ObserverSelector selects the pods of one installation that probe servers: the agents, and the
	// controllers and heartbeat servers, which probe when there are too few agents.
	ObserverSelector = "app.kubernetes.io/name=rollcall," + ComponentLabel + " in (agent,controller,server)"
)

// IsAgent reports whether a pod runs an agent.
func IsAgent(p *corev1.Pod) bool { return p.Labels[ComponentLabel] == AgentComponent }

// AllButSeverers selects all pods except those of severers, of which each node has one.
func AllButSeverers() labels.Selector {
	selector, _ := labels.Parse(ComponentLabel + "!=sever") // this can't fail: the selector is constant
	return selector
}
