package explain

import (
	"cmp"
	"slices"
	"strings"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/decision/assess"
	"github.com/rollcall-dev/rollcall/decision/plan"
	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/record"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// Overview summarizes the nodes, pods and failovers that a controller watches. It names no clients.
type Overview struct {
	// At is the time of the decision, and Controller the controller that made it. Leading reports whether
	// that controller is the leader.
	At         time.Time `json:"at"`
	Controller string    `json:"controller"`
	Leading    bool      `json:"leading"`
	// Zones are all zones with their nodes, sorted by name.
	Zones []Zone `json:"zones"`
	Pods  []Pod  `json:"servers"`
	// Moves has one entry for each Failover that is currently directing clients to other servers.
	Moves []Move `json:"moves"`
}

// Zone summarizes the nodes of one topology zone: how many there are, and which aren't Alive.
type Zone struct {
	// Name is empty for nodes without a zone.
	Name  string `json:"name"`
	Nodes int    `json:"nodes"`
	// NotAlive are the zone's nodes in any state other than Alive, sorted by name.
	NotAlive []Member `json:"notAlive,omitempty"`
}

// Member is a node or a pod, with its state.
type Member struct {
	Name  string    `json:"name"`
	State string    `json:"state"`
	Since time.Time `json:"since,omitzero"`
	// Message explains the state. It is empty for a member that is alive.
	Message string `json:"message,omitempty"`
}

// Pod is a pod's entry in an Overview, with its state and its load.
type Pod struct {
	Member          // Name is "namespace/pod"
	Presence string `json:"presence"`
	Node     string `json:"node,omitempty"`
	Zone     string `json:"zone,omitempty"`
	// IP is the pod's primary address. It is empty if the pod has none.
	IP string `json:"ip,omitempty"`
	// Clients is the pod's number of clients. Capacity is its maximum, or 0 if unknown.
	Clients  int `json:"clients"`
	Capacity int `json:"capacity,omitempty"`
	// Answer is the pod's median response time to its observers' probes, or 0 if it is unknown or the
	// pod has stopped answering.
	Answer metav1.Duration `json:"answer"`
	// Out reports whether Rollcall has taken the pod out of service. Exempt is Starting, Terminating or
	// Paused if Rollcall currently takes no action for this pod, and otherwise empty.
	Out    bool   `json:"out,omitempty"`
	Exempt string `json:"exempt,omitempty"`
	// Slow reports whether the pod is alive, but its clients wait clearly longer than those of its peers.
	Slow bool `json:"slow,omitempty"`
}

// Move describes to which servers a Failover is sending the clients of its server, and how fast.
type Move struct {
	// Failover is the "namespace/name" of the Failover object.
	Failover string `json:"failover"`
	// Rate is how many clients should move per second. It is 0 while the Failover is held.
	Rate      float64    `json:"rate"`
	Receivers []Receiver `json:"receivers"`
}

// Receiver is a target server of a Move. It gets a share of the clients in proportion to its weight.
type Receiver struct {
	Server string `json:"server"`
	Weight int    `json:"weight"`
}

// OverviewOf converts the controller's latest decision into the response of /overview.
func OverviewOf(r *assess.Result) Overview {
	o := Overview{At: r.Controller.Now, Zones: summarizeZones(r), Pods: []Pod{}, Moves: []Move{}}
	for key, group := range r.Groups {
		ipByPod := make(map[string]string, len(group.Pods))
		for i := range group.Pods {
			ipByPod[group.Pods[i].Name] = group.Pods[i].IP
		}
		for _, s := range group.PlanPodStates {
			pod := summarizePod(key.String(), s, group.Evidence[s.Name])
			pod.IP, pod.Out = ipByPod[s.Name], group.IsOutOfService(&s)
			o.Pods = append(o.Pods, pod)
		}
	}
	for _, d := range r.Directives {
		if d.Failover != "" {
			o.Moves = append(o.Moves, summarizeDirective(d))
		}
	}
	slices.SortFunc(o.Pods, func(a, b Pod) int { return strings.Compare(a.Name, b.Name) })
	slices.SortFunc(o.Moves, func(a, b Move) int { return strings.Compare(a.Failover, b.Failover) })
	return o
}

func summarizeZones(r *assess.Result) []Zone {
	all := map[string]*Zone{}
	for name, n := range r.Inventory.Nodes {
		z := all[n.Zone]
		if z == nil {
			z = &Zone{Name: n.Zone}
			all[n.Zone] = z
		}
		z.Nodes++
		if v := r.NodeJudgement.Verdicts[name]; v.State != verdict.Alive {
			z.NotAlive = append(z.NotAlive, summarizeMember(name, v))
		}
	}
	sorted := make([]Zone, 0, len(all))
	for _, z := range all {
		slices.SortFunc(z.NotAlive, func(a, b Member) int { return strings.Compare(a.Name, b.Name) })
		sorted = append(sorted, *z)
	}
	slices.SortFunc(sorted, func(a, b Zone) int { return strings.Compare(a.Name, b.Name) })
	return sorted
}

func summarizeMember(name string, v verdict.Verdict) Member {
	m := Member{Name: name, State: string(cmp.Or(v.State, verdict.Unknown)), Since: v.Since}
	if v.State != verdict.Alive {
		m.Message = v.Message
	}
	return m
}

func summarizePod(presence string, s plan.PodState, e verdict.PodEvidence) Pod {
	if s.Verdict.State != verdict.Alive && slices.ContainsFunc(e.Observations, getsNoAnswer) {
		s.AnswerTime = 0 // the time is that of the last answer before the failure
	}
	return Pod{
		Member: summarizeMember(s.Name, s.Verdict), Presence: presence, Node: e.Node, Zone: e.Zone,
		Clients: s.Sessions, Capacity: s.Capacity, Answer: metav1.Duration{Duration: s.AnswerTime},
		Exempt: exemptionReason(&e, s.Verdict.State), Slow: s.Verdict.Reason == verdict.ReasonSlowAnswers,
	}
}

func getsNoAnswer(o verdict.Observation) bool {
	result := wire.ProbeResult(o.Result)
	return result == wire.ProbeHung || result == wire.ProbeRefused || result == wire.ProbeUnreachable
}

func summarizeDirective(d record.Directive) Move {
	m := Move{Failover: d.Failover, Rate: d.ClientsPerSecond, Receivers: []Receiver{}}
	for _, t := range d.Targets {
		m.Receivers = append(m.Receivers, Receiver{t.Server, t.Weight})
	}
	return m
}
