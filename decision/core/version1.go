package core

import (
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/decision/cluster"
	"github.com/rollcall-dev/rollcall/decision/effect"
	"github.com/rollcall-dev/rollcall/decision/evidence"
	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/affinity"
	"github.com/rollcall-dev/rollcall/internal/record"
)

// version1Dump has the parts of a dump in format 1 that a Snapshot needs. The names of the fields, here and below, are
// those in the file.
type version1Dump struct {
	Started time.Time
	Term    int64
	Book    *version1Records
	Objects *version1Objects

	Endpoints *struct {
		ByService map[types.NamespacedName]map[string]*discoveryv1.EndpointSlice
	}
	Failovers *struct {
		All map[types.NamespacedName]*struct {
			Object *v1alpha1.Failover
			Seen   time.Time
		}
	}
	Judge *struct {
		Nodes   struct{ Verdicts map[string]LastVerdict }
		Servers map[types.NamespacedName]struct{ Verdicts map[string]LastVerdict }
	}
	Rights map[effect.CheckPermission]struct {
		Asked   time.Time
		Allowed bool
	}
	Workloads map[types.UID]struct {
		Binds bool
		Until time.Time
	}
}

type version1Objects struct {
	Presences          map[types.NamespacedName]*v1alpha1.Presence
	Nodes              map[string]*corev1.Node
	Pods               map[string]map[string]*corev1.Pod
	Services           map[string]map[string]*corev1.Service
	Ingresses          map[string]map[string]*affinity.Ingress
	AreIngressesDenied bool
	OptedOut           map[string]bool
	NamespaceModes     map[string]v1alpha1.FailoverMode
	GatewayObjects     struct {
		Objects     map[affinity.Ref]*affinity.Object
		DeniedKinds map[string]bool
	}
}

type version1Records struct {
	Filled   int
	FilledAt time.Time
	Servers  map[string]*struct {
		Record  record.Server
		Live    bool
		Changed time.Time
	}
	Observations map[record.ObservationKey]struct {
		Observation record.Observation
		Seen        time.Time
	}
	Words map[record.SuspicionKey]struct {
		Suspicion record.Suspicion
		Seen      time.Time
	}
	Beats map[string]map[string]struct {
		Online, Silent      bool
		Seen                time.Time
		Server, Incarnation string
	}
	Authors map[string]struct {
		Boot  int64
		Since time.Time
	}
	Kubelets    map[string]struct{ Last evidence.KubeletLease }
	Directives  map[string]record.Directive
	Assignments map[string]record.FallbackProbeAssignment
	Due         map[string]record.PendingFailback
	Penalties   map[string]record.FlapPenalty
	Pause       *record.FailoverPause
}

// readVersion1 converts the dump in the first line of a recording in format 1.
func readVersion1(header recordingLine) (Snapshot, error) {
	dump := version1Dump{Started: header.At, Book: &version1Records{}, Objects: &version1Objects{}}
	if header.Dump != nil {
		if err := readDump(header.Dump, &dump); err != nil {
			return Snapshot{}, err
		}
	}
	s := &state{
		now: header.At, leaderTerm: dump.Term, records: dump.Book.contents(header.At), cluster: dump.Objects.contents(),
		failoversSeenAt: map[*v1alpha1.Failover]time.Time{}, permissions: permissionCache{}, workloadSelectors: selectorCache{},
	}
	if dump.Endpoints != nil {
		for _, byName := range dump.Endpoints.ByService {
			s.cluster.Objects = cluster.AppendObjects(s.cluster.Objects, byName)
		}
	}
	if dump.Failovers != nil {
		for _, entry := range dump.Failovers.All {
			s.failoversSeenAt[entry.Object] = entry.Seen
		}
	}
	if dump.Judge != nil {
		s.verdicts = map[types.NamespacedName]map[string]verdict.Verdict{{}: verdictsOf(dump.Judge.Nodes.Verdicts)}
		for presence, judgement := range dump.Judge.Servers {
			s.verdicts[presence] = verdictsOf(judgement.Verdicts)
		}
	}
	for question, entry := range dump.Rights {
		s.permissions[question] = permissionEntry{checkedAt: entry.Asked, allowed: entry.Allowed}
	}
	for uid, entry := range dump.Workloads {
		s.workloadSelectors[uid] = selectorEntry{requiresAcceptingLabel: entry.Binds, expiresAt: entry.Until}
	}
	return Snapshot{*header.Config, dump.Started, s.inputs}, nil
}

func (o *version1Objects) contents() cluster.Contents {
	all := cluster.Contents{Ingresses: map[types.NamespacedName]*affinity.Ingress{}, AreIngressesDenied: o.AreIngressesDenied}
	all.GatewayObjects, all.DeniedGatewayKinds = o.GatewayObjects.Objects, o.GatewayObjects.DeniedKinds
	all.Objects = cluster.NamespacesWith(o.OptedOut, o.NamespaceModes)
	all.Objects = cluster.AppendObjects(all.Objects, o.Presences)
	all.Objects = cluster.AppendObjects(all.Objects, o.Nodes)
	for _, byName := range o.Pods {
		all.Objects = cluster.AppendObjects(all.Objects, byName)
	}
	for _, byName := range o.Services {
		all.Objects = cluster.AppendObjects(all.Objects, byName)
	}
	for namespace, byName := range o.Ingresses {
		for name, ingress := range byName {
			all.Ingresses[types.NamespacedName{Namespace: namespace, Name: name}] = ingress
		}
	}
	return all
}

func (r *version1Records) contents(now time.Time) evidence.Contents {
	all := evidence.Contents{
		SyncedAt: r.FilledAt, Servers: map[string]record.Server{}, LostAt: map[string]time.Time{},
		Directives: r.Directives, FallbackAssignments: r.Assignments, PendingFailbacks: r.Due, FlapPenalties: r.Penalties, FailoverPause: r.Pause,
	}
	if r.FilledAt.IsZero() && r.Filled != 0 { // only some watches have synced
		all.SyncedAt = now
	}
	for name, s := range r.Servers {
		all.Servers[name] = s.Record
		if !s.Live {
			all.LostAt[name] = s.Changed
		}
	}
	for name, p := range r.Authors {
		all.ObserverBootTimes = evidence.AppendDated(all.ObserverBootTimes, name, p.Boot, p.Since)
	}
	for key, o := range r.Observations {
		all.Observations = evidence.AppendDated(all.Observations, key, o.Observation, o.Seen)
	}
	for key, s := range r.Words {
		all.Suspicions = evidence.AppendDated(all.Suspicions, key, s.Suspicion, s.Seen)
	}
	for _, sessions := range r.Beats {
		for client, s := range sessions {
			session := evidence.SessionState{Server: s.Server, Incarnation: s.Incarnation, Online: s.Online, TimedOut: s.Silent}
			all.AgentSessions = evidence.AppendDated(all.AgentSessions, client, session, s.Seen)
		}
	}
	for _, l := range r.Kubelets {
		all.KubeletLeases = append(all.KubeletLeases, l.Last)
	}
	return all
}
