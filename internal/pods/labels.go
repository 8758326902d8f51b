package pods

import (
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"
)

const (
	// NameLabel has the value RollcallName on all of Rollcall's pods.
	NameLabel    = "app.kubernetes.io/name"
	RollcallName = "rollcall"
	// ComponentLabel names the Rollcall component that a pod runs. The next constants are its values.
	ComponentLabel      = "app.kubernetes.io/component"
	AgentComponent      = "agent"
	SevererComponent    = "sever"
	ServerComponent     = "server"
	ControllerComponent = "controller"
	EtcdComponent       = "etcd"
	// AgentSelector selects the agents' pods.
	AgentSelector = ComponentLabel + "=" + AgentComponent
	// ObserverSelector selects the pods of one installation that probe others: the agents, and the
	// controllers and heartbeat servers, which probe when there are too few agents.
	ObserverSelector = NameLabel + "=" + RollcallName + "," + ComponentLabel + " in (agent,controller,server)"
)

// IsAgent reports whether a pod runs an agent.
func IsAgent(p *corev1.Pod) bool { return p.Labels[ComponentLabel] == AgentComponent }

// IsSeverer reports whether a pod runs a severer.
func IsSeverer(p *corev1.Pod) bool { return p.Labels[ComponentLabel] == SevererComponent }

// AllButSeverers selects all pods except those of severers, of which each node has one.
func AllButSeverers() labels.Selector {
	selector, _ := labels.Parse(ComponentLabel + "!=" + SevererComponent) // this can't fail: the selector is constant
	return selector
}
