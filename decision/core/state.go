package core

import (
	"cmp"
	"iter"
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/cluster"
	"github.com/rollcall-dev/rollcall/decision/effect"
	"github.com/rollcall-dev/rollcall/decision/evidence"
	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

// Snapshot is how a recording begins: the inputs that tell a new Core how things stand. It lacks what the recorded Core
// has learned, such as usual answer times. Another goroutine may read it.
type Snapshot struct {
	cfg       Config
	startedAt time.Time // when the controller started
	// Inputs iterates over the inputs. Each has the time since which it has held, if that matters, so the times have no order.
	Inputs iter.Seq2[time.Time, Input]
}

// Snapshot returns how things stand now. It only copies, and leaves the rest of the work to Snapshot.Inputs.
func (c *Core) Snapshot() Snapshot {
	now := timing.Latest(c.startedAt, c.lastDecisionAt)
	s := &state{
		now: now, leaderTerm: c.leaderTerm, records: c.evidence.Contents(now), cluster: c.objects.Contents(), verdicts: c.judge.LastVerdicts(),
		failoversSeenAt: map[*v1alpha1.Failover]time.Time{}, permissions: maps.Clone(c.permissions), workloadSelectors: maps.Clone(c.workloadSelectors),
	}
	for slice := range c.endpoints.All {
		s.cluster.Objects = append(s.cluster.Objects, slice)
	}
	for fo := range c.failovers.All {
		s.failoversSeenAt[fo] = c.failovers.FirstSeenAt(fo)
	}
	return Snapshot{c.cfg, c.startedAt, s.inputs}
}

// NewCore returns a Core that has received the inputs.
func (s Snapshot) NewCore() *Core {
	c := New(s.cfg, s.startedAt)
	for at, in := range s.Inputs {
		if update, ok := in.(ObjectUpdate); ok && update.Failover != nil {
			c.failovers.Put(at, update.Failover) // before the first decision, Apply would ignore the time
		} else {
			c.Apply(at, in)
		}
	}
	return c
}

// state is a copy of what a Core has been told.
type state struct {
	now               time.Time
	leaderTerm        int64
	records           evidence.Contents
	cluster           cluster.Contents                                    // its objects include the EndpointSlices
	verdicts          map[types.NamespacedName]map[string]verdict.Verdict // see assess.Judge.LastVerdicts
	failoversSeenAt   map[*v1alpha1.Failover]time.Time
	permissions       permissionCache
	workloadSelectors selectorCache
}

type addInputFunc func(at time.Time, in Input)

// inputs iterates over the state as inputs. The long lists are sorted, because they compress better that way.
func (s *state) inputs(yield func(time.Time, Input) bool) {
	isWanted := true
	add := func(at time.Time, in Input) { isWanted = isWanted && yield(at, in) }
	s.addObjects(add)
	s.addRecords(add)
	s.addVerdicts(add)
	s.addAnswers(add)
	if s.leaderTerm != 0 {
		add(s.now, LeadershipChange{Term: s.leaderTerm})
	}
}

func (s *state) addObjects(add addInputFunc) {
	byName := func(a, b metav1.Object) int {
		return cmp.Or(cmp.Compare(a.GetNamespace(), b.GetNamespace()), cmp.Compare(a.GetName(), b.GetName()))
	}
	for _, object := range slices.SortedFunc(slices.Values(s.cluster.Objects), byName) {
		switch object := object.(type) {
		case *v1alpha1.Presence:
			add(s.now, ObjectUpdate{Presence: object})
		case *corev1.Namespace:
			add(s.now, ObjectUpdate{Namespace: object})
		case *corev1.Node:
			add(s.now, ObjectUpdate{Node: object})
		case *corev1.Pod:
			add(s.now, ObjectUpdate{Pod: object})
		case *corev1.Service:
			add(s.now, ObjectUpdate{Service: object})
		case *discoveryv1.EndpointSlice:
			add(s.now, EndpointSliceUpdate{Slice: object})
		}
	}
	for fo, seenAt := range s.failoversSeenAt {
		add(seenAt, ObjectUpdate{Failover: fo})
	}
	for key, ingress := range s.cluster.Ingresses {
		add(s.now, IngressUpdate{Namespace: key.Namespace, Name: key.Name, Ingress: ingress})
	}
	if s.cluster.AreIngressesDenied {
		add(s.now, IngressAccessChange{IsDenied: true})
	}
	for ref, object := range s.cluster.GatewayObjects {
		add(s.now, GatewayObjectUpdate{Ref: ref, Object: object})
	}
	for kind := range s.cluster.DeniedGatewayKinds {
		add(s.now, GatewayAccessChange{Kind: kind, IsDenied: true})
	}
}

func (s *state) addRecords(add addInputFunc) {
	r := &s.records
	if r.SyncedAt.IsZero() {
		return
	}
	// The servers come at once, so that no takeover in their records counts as recent.
	add(s.now, ServerUpdate{Reset: true, Put: r.Servers})
	for name, lostAt := range r.LostAt {
		add(lostAt, ServerUpdate{Deleted: []string{name}})
	}
	add(s.now, DirectiveUpdate{Reset: true, Put: r.Directives})
	add(s.now, FallbackAssignmentUpdate{Reset: true, Put: r.FallbackAssignments})
	add(s.now, PendingFailbackUpdate{Reset: true, Put: r.PendingFailbacks})
	add(s.now, FlapPenaltyUpdate{Reset: true, Put: r.FlapPenalties})
	pause := FailoverPauseUpdate{Reset: true}
	if r.FailoverPause != nil {
		pause.Put = map[string]record.FailoverPause{"": *r.FailoverPause}
	}
	add(s.now, pause)
	// The last of the resets ends the Core's initial sync.
	add(r.SyncedAt, ObservationUpdate{Reset: true})
	add(r.SyncedAt, SuspicionUpdate{Reset: true})
	add(r.SyncedAt, AgentSessionUpdate{Reset: true})

	addDated(add, r.Observations, func(k record.ObservationKey) string { return k.Pod + " " + k.Observer }, putAll)
	addDated(add, r.Suspicions, func(k record.SuspicionKey) string { return k.Node + " " + k.Reporter }, putAll)
	addDated(add, r.AgentSessions, func(client string) string { return client }, putSessions)
	// These follow the reports, because a report also counts as the start of its observer.
	addDated(add, r.ObserverBootTimes, func(name string) string { return name }, func(all map[string]int64) Input { return ObserverStarts{BootTimes: all} })
	for _, lease := range r.KubeletLeases {
		add(lease.ReadStartedAt, LeaseUpdate{lease})
	}
}

// maxRecordsPerInput limits the memory that it takes to encode one input of a Snapshot.
const maxRecordsPerInput = 256

// addDated adds inputs for a list of records. Neighbours share an input if they have the same time.
func addDated[K comparable, V any](add addInputFunc, all []evidence.Dated[K, V], sortKey func(K) string, newInput func(map[K]V) Input) {
	sortKeys, order := make([]string, len(all)), make([]int, len(all))
	for i := range all {
		sortKeys[i], order[i] = sortKey(all[i].Key), i
	}
	slices.SortFunc(order, func(a, b int) int { return cmp.Compare(sortKeys[a], sortKeys[b]) })
	for len(order) > 0 {
		since, batch := all[order[0]].Since, map[K]V{}
		for ; len(order) > 0 && all[order[0]].Since.Equal(since) && len(batch) < maxRecordsPerInput; order = order[1:] {
			batch[all[order[0]].Key] = all[order[0]].Value
		}
		add(since, newInput(batch))
	}
}

func putAll[K comparable, V any](all map[K]V) Input { return StoreUpdate[K, V]{Put: all} }

func putSessions(all map[string]evidence.SessionState) Input {
	put := make(map[record.SessionKey]record.Session, len(all))
	for client, s := range all {
		session := record.Session{Server: s.Server, Incarnation: s.Incarnation, Offline: !s.Online}
		if s.TimedOut {
			session.Since = session.LastSeen + 1 // it went offline after its last heartbeat
		}
		put[record.SessionKey{Client: client}] = session
	}
	return AgentSessionUpdate{Put: put}
}

func (s *state) addVerdicts(add addInputFunc) {
	for presence, verdicts := range s.verdicts {
		in := LastVerdicts{Presence: presence, Members: map[string]LastVerdict{}}
		for name, v := range verdicts {
			if isAliveNode := presence.Name == "" && v.State == verdict.Alive; !isAliveNode {
				in.Members[name] = lastVerdictOf(v)
			}
		}
		if len(in.Members) > 0 {
			add(s.now, in)
		}
	}
}

// addAnswers adds what the API server has answered, because nobody answers the questions of a replay.
func (s *state) addAnswers(add addInputFunc) {
	for question, entry := range s.permissions {
		add(entry.checkedAt, EffectDone{effect.Result{Request: effect.Envelope{Effect: question}, Confirmed: entry.allowed}})
	}
	for uid, entry := range s.workloadSelectors {
		add(s.now, EffectDone{effect.Result{
			Request: effect.Envelope{Effect: readSelectorOf(uid)}, Confirmed: entry.requiresAcceptingLabel, SelectorImmutable: entry.expiresAt.IsZero(),
		}})
	}
}

func readSelectorOf(workload types.UID) effect.ReadWorkloadSelector {
	return effect.ReadWorkloadSelector{UID: workload}
}
