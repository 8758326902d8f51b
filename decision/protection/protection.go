// Package protection says in one line what the clients of a Service get if a pod hangs and in a rollout, and which
// step would improve that most.
//
// It only describes. Packages plan, policy and severer decide, so a change of their rules may need one here. The line
// promises nothing that the Facts don't show. For example, Rollcall can't be sure of a port's protocol, so each
// promise to move clients names plain HTTP and gRPC.
//
// Of the steps that would help, the line names the one with the best rank. It assumes that the other pods can carry the
// load, and that they don't hang too.
package protection

import (
	"fmt"
	"strings"
	"time"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/pods"
	"github.com/rollcall-dev/rollcall/internal/problem"
)

// Facts is what the controller knows about a Service. It has no counts of clients or requests.
type Facts struct {
	// Settings are those that apply in the mode Automatic. OnlyWith says what is missing for that mode, such as "the
	// label". If it is set, the Facts describe the pods that would be created from then on.
	Settings *v1alpha1.ServersSpec
	OnlyWith string
	// IsDerived is true if Rollcall manages the Presence.
	IsDerived, IsPaused bool
	// Obstacle keeps Rollcall from acting on any hang, and DivertProblem from taking a pod out of service. The causes
	// of problems aren't used, because they have counts that change.
	Obstacle, DivertProblem problem.Problem

	// Pods is the number of pods that serve. It is at least 1. HasLonePod is true if a Service has only one of them.
	Pods       int
	HasLonePod bool
	// Replacement says how a rollout replaces the pods.
	Replacement       Replacement
	HasReadinessProbe bool
	// IsProbed is true if agents probe the pods. Otherwise Rollcall notices a hang only by its waiting clients.
	// ProbeProblem says why their probes don't arrive.
	IsProbed     bool
	ProbeProblem problem.Problem
	// AddedDelay is the length of the hook that Rollcall adds to new pods, or 0. Eligibility says why it adds none, and is
	// empty if that is unknown.
	AddedDelay  time.Duration
	Eligibility v1alpha1.PreStopEligibility
	PreStop     PreStop

	Protocol pods.Protocol
	// HasSessions is true if most clients are WebSockets or other sessions. HasLoadBalancer is true if a cloud's load
	// balancer routes straight to the pods.
	HasSessions, HasLoadBalancer bool
	// HasAffinity is true if a Service binds each client to one pod. KeepsEndingPods is true if each Service goes on
	// routing to a pod that terminates, as the headless Service of a StatefulSet does.
	HasAffinity, KeepsEndingPods bool
	// HasIdentity is true if a pod may have data or a role of its own. HasPinnedCallers is true if callers send the
	// requests of users to a pod's own address. AreOriginsUnknown is true if a node can't tell whether they do.
	HasIdentity, HasPinnedCallers, AreOriginsUnknown bool
	// LacksAlikePeer is true if no other pod has the labels and the ServiceAccount of some pod.
	LacksAlikePeer bool
	// LacksLocalPeer is true if a traffic policy is Local, and a pod is the only one on its node.
	LacksLocalPeer bool

	// SevererProblem says why the connections of a pod can't be closed.
	SevererProblem problem.Problem
	// SevererCannotHandOver is true if a severer lacks the privileges or the kernel for a handover.
	SevererCannotHandOver bool
	// HasOldConnections is true if many connections began before the severer followed them.
	HasOldConnections bool
}

// Replacement says how a rollout replaces pods.
type Replacement uint8

// The ways to replace pods.
const (
	// StartsFirst starts a new pod before an old one ends, as a Deployment does by default.
	StartsFirst Replacement = iota
	// UnknownReplacement is that of a Deployment whose strategy Rollcall hasn't read, or of an unknown workload.
	UnknownReplacement
	// OneByOne ends a pod before its successor starts, as a StatefulSet does.
	OneByOne
	// AllAtOnce ends all pods first, as the strategy Recreate does.
	AllAtOnce
)

// PreStop says whether the pods keep serving while their clients move.
type PreStop uint8

// The states of the preStop hook.
const (
	// PreStopMissing means that a pod has no hook.
	PreStopMissing PreStop = iota
	// PreStopTooShort means that a pod has exited too early in spite of its hook.
	PreStopTooShort
	// PreStopPresent means that each pod has a hook, its own or Rollcall's.
	PreStopPresent
)

// outcome is what clients get in one kind of event.
type outcome struct {
	// brief fits into a table. clause continues "in a hang, " or "in a rollout, ".
	brief, clause string
	// step would improve the outcome. It is the zero value if Rollcall knows of none.
	step step
}

// handsOver reports whether another pod answers the unread requests of the Service's clients.
func (o outcome) handsOver() bool {
	return o.brief == briefHandover || o.brief == briefHandoverIfNew || o.brief == briefOthersMove
}

// Describe returns the line, and its parts for tables.
func Describe(f Facts) v1alpha1.Protection {
	hang, rollout := f.inHang(), f.inRollout()
	p := v1alpha1.Protection{Hang: hang.brief, Rollout: rollout.brief, OnlyWith: f.OnlyWith, HandsOver: hang.handsOver()}
	opening := "In a hang"
	if f.OnlyWith != "" {
		opening = "With " + f.OnlyWith + ": in a hang"
	}
	p.Message = fmt.Sprintf("%s, %s. In a rollout, %s.", opening, hang.clause, rollout.clause)
	if f.HasIdentity && !f.Settings.Interchangeable {
		p.Message += " Callers of a pod's own name or address keep that pod."
	}
	if next := mostUseful(hang.step, rollout.step); next.brief != "" {
		p.NextStep, p.Instructions = next.brief, next.text
		if f.IsDerived && next.namesSetting() {
			p.Instructions += " " + whereToSet
		}
		p.Message += " To improve that: " + p.Instructions
	}
	return p
}

// hasPinnedCallers and areOriginsUnknown are false if the settings let all callers move.
func (f *Facts) hasPinnedCallers() bool  { return f.HasPinnedCallers && !f.Settings.Interchangeable }
func (f *Facts) areOriginsUnknown() bool { return f.AreOriginsUnknown && !f.Settings.Interchangeable }

// isAlone reports whether the clients of some pod have no other pod to go to.
func (f *Facts) isAlone() bool { return f.Pods == 1 || f.HasLonePod }

// hasPodsFromBeforeLabel reports whether a pod lacks the hook that it would get now. That shows at once, whereas the
// severers can take minutes to count old connections.
func (f *Facts) hasPodsFromBeforeLabel() bool {
	return f.OnlyWith == "" && f.AddedDelay > 0 && f.PreStop == PreStopMissing
}

// limit is why connections can't be handed over or drained. The zero value means that they can.
type limit struct {
	// tag is a word for tables. because is a clause.
	tag, because string
	step         step
}

// connectionLimit returns what keeps the severer from moving the open connections, in a hang and in a rollout alike.
func (f *Facts) connectionLimit() limit {
	switch {
	case f.Protocol == pods.Mesh:
		return limit{tag: "mesh", because: "they end at the proxy of a mesh"}
	case f.Protocol == pods.TLS:
		return limit{tag: "TLS", because: "the port seems to use TLS"}
	case f.Protocol == pods.NotHTTP:
		return limit{tag: "TCP", because: "the port doesn't seem to serve HTTP"}
	case !f.Settings.Failover.HandsOver():
		return limit{because: "handover is off", step: turnOnHandover}
	case f.SevererCannotHandOver:
		return limit{because: "a severer can't hand over", step: allowHandover}
	}
	return limit{}
}

// tagged adds the cause to the text of a table's cell.
func tagged(brief, tag string) string {
	if tag == "" {
		return brief
	}
	return brief + " (" + tag + ")"
}

// formatDuration writes a duration as users write it in a spec: 2m instead of 2m0s.
func formatDuration(d time.Duration) string {
	text := d.String()
	if strings.HasSuffix(text, "m0s") {
		text = strings.TrimSuffix(text, "0s")
	}
	if strings.HasSuffix(text, "h0m") {
		text = strings.TrimSuffix(text, "0m")
	}
	return text
}
