package report

import (
	"cmp"
	"slices"
	"strings"

	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/plugin/cluster"
)

// Party is a pod in trouble, or something that such a pod waits for. Its fields are empty as far as they are unknown.
type Party struct {
	Namespace string `json:"namespace,omitempty"`
	Presence  string `json:"presence,omitempty"`
	Service   string `json:"service,omitempty"`
	Pod       string `json:"pod,omitempty"`
	// Dependency names a dependency that has no troubled pod, such as "postgres.shop:5432". The other fields are then empty.
	Dependency string `json:"dependency,omitempty"`
}

// node is a Party in a callGraph.
type node struct {
	Party
	// presence and trouble are nil unless a status lists the pod. unread says why that status couldn't be read.
	presence *v1alpha1.Presence
	trouble  *v1alpha1.TroubledPod
	unread   error
	// callee is what the pod waits for, or nil for a root cause. Following it always ends at a root cause.
	callee *node
	// closesCycle is true for a root cause that itself waits for one of its callers.
	closesCycle bool
}

// callGraph says which troubled pod waits for which. Statuses are written at different moments, so they can name a
// callee that isn't listed, or form a cycle.
type callGraph struct {
	*cluster.Statuses
	// pods are the troubled pods, the worst first.
	pods []*node
	// byPresence has the same pods, in the same order. unlisted has the other nodes.
	byPresence map[client.ObjectKey][]*node
	unlisted   map[Party]*node
}

func newCallGraph(s *cluster.Statuses) *callGraph {
	g := &callGraph{Statuses: s, byPresence: map[client.ObjectKey][]*node{}, unlisted: map[Party]*node{}}
	for i := range s.Presences {
		p := &s.Presences[i]
		if !cluster.IsPresenceAccepted(p) || p.Spec.Servers == nil {
			continue
		}
		for _, t := range p.Status.TroubledPods {
			g.pods = append(g.pods, &node{Namespace: p.Namespace, Presence: p.Name, Service: p.Spec.Servers.Service, Pod: t.Name, presence: p, trouble: &t})
		}
	}
	slices.SortFunc(g.pods, func(a, b *node) int {
		return cmp.Or(severityRank(a.trouble.Symptom)-severityRank(b.trouble.Symptom), a.trouble.Since.Compare(b.trouble.Since.Time), compareParties(a.Party, b.Party))
	})
	for _, n := range g.pods {
		key := client.ObjectKeyFromObject(n.presence)
		g.byPresence[key] = append(g.byPresence[key], n)
	}
	// The worst and oldest pod of a cycle is linked last, so it becomes the root cause.
	for _, n := range slices.Backward(g.pods) {
		if callee := g.findCallee(n); callee != nil && callee.root() == n {
			n.closesCycle = true
		} else {
			n.callee = callee
		}
	}
	return g
}

func (g *callGraph) findCallee(n *node) *node {
	if w := n.trouble.WaitsFor; w != nil {
		return g.resolve(w)
	}
	dependency := n.trouble.Dependency
	if dependency == "" {
		return nil
	}
	for _, other := range g.pods {
		if other.presence != n.presence && WordsFor(other.trouble.Symptom).ServesNobody &&
			strings.HasPrefix(dependency, other.Service+"."+other.Namespace+":") {
			return other
		}
	}
	return g.unlistedNode(Party{Dependency: dependency})
}

// resolve returns the node of a callee. If its pod isn't named, that is the worst troubled pod of its Presence.
func (g *callGraph) resolve(w *v1alpha1.Callee) *node {
	key := client.ObjectKey{Namespace: w.Namespace, Name: w.Presence}
	candidates := g.byPresence[key]
	i := slices.IndexFunc(candidates, func(n *node) bool { return n.Pod == w.Pod || w.Pod == "" && n.trouble.WaitsFor == nil })
	if i < 0 && (w.Pod != "" || len(candidates) == 0) {
		n := g.unlistedNode(Party{Namespace: w.Namespace, Presence: w.Presence, Service: w.Service, Pod: w.Pod})
		n.unread = g.Unread[key]
		return n
	}
	n := candidates[max(i, 0)]
	n.Service = cmp.Or(n.Service, w.Service) // a Presence with a selector doesn't name its Service
	return n
}

func (g *callGraph) unlistedNode(p Party) *node {
	if g.unlisted[p] == nil {
		g.unlisted[p] = &node{Party: p}
	}
	return g.unlisted[p]
}

// findPod returns the node of a troubled pod, or nil.
func (g *callGraph) findPod(p *v1alpha1.Presence, pod string) *node {
	for _, n := range g.byPresence[client.ObjectKeyFromObject(p)] {
		if n.Pod == pod {
			return n
		}
	}
	return nil
}

// answersAgain reports whether a pod is only listed because it isn't back in service after a hang.
func (n *node) answersAgain() bool {
	for _, h := range slices.Backward(n.presence.Status.Hangs) {
		if h.Server == n.Pod {
			return n.trouble.Symptom == v1alpha1.SymptomHangs && h.EndedAt != nil && h.EndedAt.After(n.trouble.Since.Time)
		}
	}
	return false
}

func (n *node) root() *node {
	for n.callee != nil {
		n = n.callee
	}
	return n
}

// tier returns how many calls lie between a node and its root cause.
func (n *node) tier() (calls int) {
	for ; n.callee != nil; n = n.callee {
		calls++
	}
	return calls
}

func compareParties(a, b Party) int {
	return cmp.Or(cmp.Compare(a.Namespace, b.Namespace), cmp.Compare(a.Presence, b.Presence), cmp.Compare(a.Pod, b.Pod), cmp.Compare(a.Dependency, b.Dependency))
}
