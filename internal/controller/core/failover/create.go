package failover

import (
	"hash/fnv"
	"strings"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/controller/core/cluster"
	"github.com/rollcall-dev/rollcall/internal/controller/core/effect"
	"github.com/rollcall-dev/rollcall/internal/controller/core/evidence"
	"github.com/rollcall-dev/rollcall/internal/controller/plan"
)

const (
	// stale is how long a decision is valid. If it isn't recorded by then, the controller
	// decides again on newer evidence.
	stale = 10 * time.Second
	// again is how long the controller waits after it couldn't create a Failover, before it
	// decides about the server again.
	again = 5 * time.Second
	// maxEvidence is the API's limit for spec.evidence, in characters.
	maxEvidence = 1024
	// maxNamePrefix leaves room for the suffix in a name of 253 characters.
	maxNamePrefix = 247
)

// creation is a decision whose Failover object doesn't exist yet.
type creation struct {
	object *v1alpha1.Failover  `snapshot:"object"`
	choice Choice              `snapshot:"choice"`
	active plan.ActiveFailover `snapshot:"active"` // the move, as package plan counts it
	until  time.Time           `snapshot:"until"`  // when it is given up
	failed bool                `snapshot:"failed"`
	advise bool                `snapshot:"advise"`
}

// Open records a decision to move clients of a server. base is what the server held when the
// move was decided. If an earlier decision about the server is still being recorded, Open does
// nothing.
func (f *Failovers) Open(now time.Time, presence *v1alpha1.Presence, m plan.ClientMove, base evidence.Baseline) {
	if c := f.creations[m.Server]; c != nil && now.Before(c.until) {
		return
	}
	f.creations[m.Server] = &creation{
		object: failoverForMove(now, presence, m, base),
		choice: Choice{Targets: m.Targets, Rate: m.Rate, FirstWave: m.FirstWaveSize},
		active: plan.ActiveFailover{Server: m.Server, Reason: m.Reason, StartedAt: now, PendingClients: m.TotalClients, Targets: m.Targets},
		until:  now.Add(stale), advise: m.AdviseOnly,
	}
}

// Create returns the effects that create objects for all decisions.
func (f *Failovers) Create(now time.Time) (effects []effect.Effect) {
	for server, c := range f.creations {
		switch {
		case !now.Before(c.until):
			delete(f.creations, server)
		case !c.failed:
			effects = append(effects, effect.CreateFailover{Failover: c.object})
		}
	}
	return effects
}

// Created applies the result of CreateFailover. It returns the Event that announces the Failover.
func (f *Failovers) Created(now time.Time, r effect.Result, of effect.CreateFailover) []effect.Effect {
	server := of.Failover.Namespace + "/" + of.Failover.Spec.Server
	c := f.creations[server]
	if r.Failed() {
		if c != nil && c.object.Name == of.Failover.Name {
			c.failed, c.until = true, now.Add(again)
		}
		return nil
	}
	key := cluster.KeyOf(r.Failover)
	if e := f.all[key]; e == nil || e.object.UID != r.Failover.UID {
		f.all[key] = &entry{object: r.Failover, made: now, seen: now}
	}
	if c == nil || c.object.Name != r.Failover.Name {
		return nil
	}
	delete(f.creations, server)
	f.all[key].life.choice = &c.choice
	if p := f.objects.Presence(types.NamespacedName{Namespace: key.Namespace, Name: r.Failover.Spec.Presence}); p != nil {
		return []effect.Effect{created(p, r.Failover, c.advise)}
	}
	return nil
}

// failoverForMove makes the object for a decision.
func failoverForMove(now time.Time, presence *v1alpha1.Presence, m plan.ClientMove, base evidence.Baseline) *v1alpha1.Failover {
	_, pod, _ := strings.Cut(m.Server, "/")
	fo := newFailover(now, presence, pod)
	fo.Spec.Incarnation, fo.Spec.Reason, fo.Spec.Evidence = m.Incarnation, v1alpha1.FailoverReason(m.Reason), shorten(m.Evidence, maxEvidence)
	fo.Spec.Clients, fo.Spec.TakenOver = int32(base.Clients), int32(base.TakenOver.Total())
	if m.MoveCount > 0 {
		count := int32(m.MoveCount)
		fo.Spec.Count = &count
	}
	if m.KeepConnections > 0 {
		keep := int32(m.KeepConnections)
		fo.Spec.Keep = &keep
	}
	if !m.DetectedAt.IsZero() {
		fo.Spec.DetectedAt = new(cluster.APIMicroTime(m.DetectedAt))
	}
	for _, t := range m.Targets {
		_, receiver, _ := strings.Cut(t.Server, "/")
		fo.Spec.Targets = append(fo.Spec.Targets, v1alpha1.FailoverTarget{Server: receiver, Weight: int32(t.Weight)})
	}
	return fo
}

// newFailover makes the object for a pod or a node, with the name of its Presence and of itself.
func newFailover(now time.Time, presence *v1alpha1.Presence, server string) *v1alpha1.Failover {
	name := strings.TrimRight(server[:min(len(server), maxNamePrefix)], ".-") + "-" + suffix(presence.Namespace+"/"+server, now)
	fo := &v1alpha1.Failover{
		ObjectMeta: metav1.ObjectMeta{Namespace: presence.Namespace, Name: name},
		Spec:       v1alpha1.FailoverSpec{Presence: presence.Name, Server: server},
	}
	if presence.UID != "" {
		fo.OwnerReferences = []metav1.OwnerReference{{
			APIVersion: v1alpha1.GroupVersion.String(), Kind: "Presence", Name: presence.Name, UID: presence.UID, Controller: new(true),
		}}
	}
	if name := v1alpha1.InstallationOf(presence); name != "" {
		fo.Labels = map[string]string{v1alpha1.InstallationLabel: name} // in case the Presence is deleted
	}
	return fo
}

// suffix makes the name of a Failover unique. Like the names that Kubernetes generates, it has
// no vowels, and so forms no words.
func suffix(server string, now time.Time) string {
	const letters = "bcdfghjklmnpqrstvwxz2456789"
	h := fnv.New64a()
	_, _ = h.Write([]byte(server + now.Format(time.RFC3339Nano)))
	var name [5]byte
	n := h.Sum64()
	for i := range name {
		name[i] = letters[n%uint64(len(letters))]
		n /= uint64(len(letters))
	}
	return string(name[:])
}

// shorten cuts a text to at most n characters.
func shorten(s string, n int) string {
	r := []rune(s)
	if len(r) <= n {
		return s
	}
	return string(r[:n-1]) + "…"
}
