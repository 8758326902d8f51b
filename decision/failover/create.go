package failover

import (
	"hash/fnv"
	"maps"
	"strings"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/cluster"
	"github.com/rollcall-dev/rollcall/decision/effect"
	"github.com/rollcall-dev/rollcall/decision/evidence"
	"github.com/rollcall-dev/rollcall/decision/plan"
	"github.com/rollcall-dev/rollcall/decision/verdict"
)

const (
	// pendingCreationTTL is how long the controller tries to create the Failover object for a decision to
	// move clients. After that, it drops the decision and decides again with newer data.
	pendingCreationTTL = 10 * time.Second
	// createRetryDelay is how long the controller waits after a failed attempt to create a Failover, before
	// it considers a new Failover for the same pod.
	createRetryDelay = 5 * time.Second
	// maxEvidenceLength is the API's limit for spec.evidence, in characters.
	maxEvidenceLength = 1024
	// maxNamePrefixLength is the longest pod name that fits into a Failover's name together with the
	// generated suffix. Object names are limited to 253 characters.
	maxNamePrefixLength = 247
)

// pendingCreation is a Failover that the controller has decided to create, but that doesn't exist in the API
// pod yet.
type pendingCreation struct {
	object       *v1alpha1.Failover
	receivers    ReceiverChoice
	move         plan.ActiveFailover // the planned move, which package plan must treat as already in progress
	expiresAt    time.Time
	createFailed bool
	cause        *v1alpha1.HangCause
}

// QueueCreation queues the creation of a Failover that moves clients off a pod. base holds the pod's client
// counts at the start of the move. QueueCreation does nothing if another Failover for the pod is already queued,
// or if the last attempt to create one failed less than createRetryDelay ago. It then returns nil. Otherwise it returns
// the object, which the caller may change until the next call of PendingCreationEffects.
func (t *Tracker) QueueCreation(now time.Time, presence *v1alpha1.Presence, m plan.ClientMove, base evidence.ClientBaseline) *v1alpha1.Failover {
	if c := t.pendingCreations[m.Pod]; c != nil && now.Before(c.expiresAt) {
		return nil
	}
	t.pendingCreations[m.Pod] = &pendingCreation{
		object:    failoverForMove(now, presence, m, base),
		receivers: ReceiverChoice{Targets: m.Targets, ClientsPerSecond: m.Rate, FirstWaveSize: m.FirstWaveSize},
		move:      plan.ActiveFailover{Pod: m.Pod, Reason: m.Reason, StartedAt: now, PendingClients: m.TotalClients, Targets: m.Targets},
		expiresAt: now.Add(pendingCreationTTL),
	}
	return t.pendingCreations[m.Pod].object
}

// PendingCreationEffects returns an effect for each queued Failover that creates it in the API server. It
// drops queue entries that have expired.
func (t *Tracker) PendingCreationEffects(now time.Time) (effects []effect.Effect) {
	for pod, c := range t.pendingCreations {
		switch {
		case !now.Before(c.expiresAt):
			delete(t.pendingCreations, pod)
		case !c.createFailed:
			effects = append(effects, effect.CreateFailover{Failover: c.object})
		}
	}
	return effects
}

// DropCreationsForRecovered drops the queued Failovers of failed pods that are Alive again. Such a Failover would end
// without moving a client, but keep its pod out of service until then.
func (t *Tracker) DropCreationsForRecovered(stateOf func(pod string) verdict.State) {
	maps.DeleteFunc(t.pendingCreations, func(pod string, c *pendingCreation) bool {
		fo := c.object
		return !fo.OfNode() && isForFailedPod(fo) && fo.Spec.Mode == v1alpha1.ModeAutomatic && stateOf(pod) == verdict.Alive
	})
}

// NodesAwaitingCreation returns the nodes with a queued Failover, in no order.
func (t *Tracker) NodesAwaitingCreation() (nodes []string) {
	for _, c := range t.pendingCreations {
		if c.object.OfNode() {
			nodes = append(nodes, c.object.Spec.Server)
		}
	}
	return nodes
}

// HandleCreateResult applies the result of CreateFailover. It returns the Event that announces the Failover.
func (t *Tracker) HandleCreateResult(now time.Time, r effect.Result, request effect.CreateFailover) []effect.Effect {
	pod := request.Failover.Namespace + "/" + request.Failover.Spec.Server
	c := t.pendingCreations[pod]
	if r.Failed() {
		if c != nil && c.object.Name == request.Failover.Name {
			c.createFailed, c.expiresAt = true, now.Add(createRetryDelay)
		}
		return nil
	}
	key := cluster.KeyOf(r.Failover)
	if e := t.entries[key]; e == nil || e.object.UID != r.Failover.UID {
		t.entries[key], t.owned = &trackedFailover{object: r.Failover, createdAt: now, firstSeenAt: now}, nil
	}
	// A decision that has expired during the request may have been made again, under another name.
	if c == nil || c.object.Name != r.Failover.Name && !isSameDecision(c.object, request.Failover) {
		return nil
	}
	delete(t.pendingCreations, pod)
	t.entries[key].runState.receivers = &c.receivers
	if p := t.objects.Presence(types.NamespacedName{Namespace: key.Namespace, Name: r.Failover.Spec.Presence}); p != nil {
		event := createdEvent(p, r.Failover, c.object.Spec.Mode)
		event.Note = WithCause(event.Note, c.cause)
		return []effect.Effect{event}
	}
	return nil
}

// isSameDecision reports whether two Failovers of a pod take the same instance out of service for the same reason.
func isSameDecision(a, b *v1alpha1.Failover) bool {
	return DrainsPod(a) && DrainsPod(b) && a.Spec.Scope == b.Spec.Scope && a.Spec.Incarnation == b.Spec.Incarnation &&
		a.Spec.Reason == b.Spec.Reason && a.Spec.Mode == b.Spec.Mode
}

// failoverForMove builds the Failover object for a planned move of clients.
func failoverForMove(now time.Time, presence *v1alpha1.Presence, m plan.ClientMove, base evidence.ClientBaseline) *v1alpha1.Failover {
	_, pod, _ := strings.Cut(m.Pod, "/")
	fo := newFailover(now, presence, pod, m.AdviseOnly)
	fo.Spec.Incarnation, fo.Spec.Reason, fo.Spec.Evidence = m.Incarnation, v1alpha1.FailoverReason(m.Reason), truncate(m.Evidence, maxEvidenceLength)
	fo.Spec.Clients, fo.Spec.TakenOver = int32(base.ClientCount), int32(base.TakenOverClients.Total())
	if m.ClientsToMove > 0 {
		count := int32(m.ClientsToMove)
		fo.Spec.Count = &count
	}
	if m.ConnectionsToKeep > 0 {
		keep := int32(m.ConnectionsToKeep)
		fo.Spec.Keep = &keep
	}
	if !m.DetectedAt.IsZero() {
		fo.Spec.DetectedAt = new(cluster.APIMicroTime(m.DetectedAt))
	}
	for _, t := range m.Targets {
		_, receiver, _ := strings.Cut(t.Pod, "/")
		fo.Spec.Targets = append(fo.Spec.Targets, v1alpha1.FailoverTarget{Server: receiver, Weight: int32(t.Weight)})
	}
	return fo
}

// newFailover returns a Failover object for a pod or a node. Its spec has only the pod, the Presence and the mode.
func newFailover(now time.Time, presence *v1alpha1.Presence, pod string, adviseOnly bool) *v1alpha1.Failover {
	name := strings.TrimRight(pod[:min(len(pod), maxNamePrefixLength)], ".-") + "-" + nameSuffix(presence.Namespace+"/"+pod, now)
	fo := &v1alpha1.Failover{
		Namespace: presence.Namespace, Name: name,
		Spec: v1alpha1.FailoverSpec{Presence: presence.Name, Server: pod, Mode: v1alpha1.ModeAutomatic},
	}
	if adviseOnly {
		fo.Spec.Mode = v1alpha1.ModeAdvise
	}
	if presence.UID != "" {
		fo.OwnerReferences = []metav1.OwnerReference{{
			APIVersion: v1alpha1.GroupVersion.String(), Kind: "Presence", Name: presence.Name, UID: presence.UID, Controller: new(true),
		}}
	}
	fo.Labels = LabelsFor(presence)
	return fo
}

// LabelsFor returns the labels of a Presence's Failovers, or nil. They identify the installation even if the Presence
// is deleted.
func LabelsFor(presence *v1alpha1.Presence) map[string]string {
	labels := map[string]string{}
	if name := v1alpha1.InstallationOf(presence); name != "" {
		labels[v1alpha1.InstallationLabel] = name
	}
	if servers := presence.Spec.Servers; servers != nil && servers.Service != "" {
		labels[v1alpha1.ServiceLabel] = servers.Service
	}
	if len(labels) == 0 {
		return nil
	}
	return labels
}

// nameSuffix returns five characters that make the name of a Failover unique. Like the suffixes that
// Kubernetes generates, they contain no vowels, so they can't form words.
func nameSuffix(pod string, now time.Time) string {
	const letters = "bcdfghjklmnpqrstvwxz2456789"
	h := fnv.New64a()
	_, _ = h.Write([]byte(pod + now.Format(time.RFC3339Nano)))
	var name [5]byte
	n := h.Sum64()
	for i := range name {
		name[i] = letters[n%uint64(len(letters))]
		n /= uint64(len(letters))
	}
	return string(name[:])
}

// truncate cuts a text to at most n characters.
func truncate(s string, n int) string {
	r := []rune(s)
	if len(r) <= n {
		return s
	}
	return string(r[:n-1]) + "…"
}
