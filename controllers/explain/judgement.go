package explain

import (
	"math"
	"strings"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/internal/problem"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// Judgement is the status of a pod and the reasons for it. All times come from the
// controller's clock. To show how long ago something was, subtract its time from At.
type Judgement struct {
	// Pod is "namespace/pod". Presence is "namespace/name", and Mode its failover mode.
	Pod      string `json:"server"`
	Presence string `json:"presence"`
	Mode     string `json:"mode"`
	// At is the time of the decision, and Controller the controller that made it. Leading reports whether
	// that controller is the leader. Only the leader's decisions have an effect.
	At         time.Time `json:"at"`
	Controller string    `json:"controller"`
	Leading    bool      `json:"leading"`

	// State is the pod's state, such as Alive, Suspect, Overloaded or Dead, and Since is when it began.
	// Reason is a keyword for its cause, and Message explains the cause to the user.
	State   string    `json:"state"`
	Since   time.Time `json:"since"`
	Reason  string    `json:"reason"`
	Message string    `json:"message"`
	// WaitsFor is set with the reason WaitsForCallee. It describes the callee, and names no pod of another namespace.
	WaitsFor string `json:"waitsFor,omitempty"`
	// Detected is when the controller saw the first evidence of the current problem.
	Detected time.Time `json:"detected,omitzero"`
	// Recovering is when a failed pod began to answer again.
	Recovering time.Time `json:"recovering,omitzero"`
	// Proven is true if the current evidence is enough for the state Overloaded or Dead. It is false for a
	// pod that is in one of these states only because it hasn't recovered yet.
	Proven bool `json:"proven,omitempty"`
	// Witnesses names the observers and other sources whose evidence supports State.
	Witnesses []string `json:"witnesses,omitempty"`
	// Exempt is Starting, Terminating or Paused if Rollcall currently takes no action for
	// this pod. Otherwise it is empty.
	Exempt string `json:"exempt,omitempty"`
	// Frozen is set while failover is stopped for the pod's whole Presence, and gives the reason.
	Frozen *Frozen `json:"frozen,omitempty"`
	// Obstacle says why Rollcall holds back an action for this pod alone, and ObstacleFix how a user can allow it.
	Obstacle    string `json:"obstacle,omitempty"`
	ObstacleFix string `json:"obstacleFix,omitempty"`

	Evidence Evidence `json:"evidence"`
	// Changes are sentences for the user about when State will change, and about what limits it.
	Changes []string `json:"changes,omitempty"`
}

// Frozen describes why and since when failover is stopped for a Presence, for example because too many
// pods failed at once. Reason is a reason of the Presence's condition Frozen.
type Frozen struct {
	Reason  string    `json:"reason"`
	Message string    `json:"message"`
	Since   time.Time `json:"since,omitzero"`
}

// Evidence is everything that the controller used to decide a pod's state.
type Evidence struct {
	// Observers are the agents and fallback observers that are assigned to probe the pod.
	Observers []Observer `json:"observers"`
	// IsApplication is true if the pod isn't a heartbeat server. Record, QueueDelay, LeftLate and Sessions
	// then have no meaning.
	IsApplication bool `json:"applicationServer,omitempty"`
	// Incarnation identifies the pod's process. It changes when the process restarts.
	Incarnation string `json:"incarnation,omitempty"`
	// Record is the state of the server's lease in etcd: live (the server renews it), gone or unknown.
	Record string `json:"record"`
	// Node is the name of the pod's node, and NodeState is Rollcall's verdict on that node.
	Node      string `json:"node,omitempty"`
	NodeState string `json:"nodeState,omitempty"`
	Zone      string `json:"zone,omitempty"`
	// Load is the estimate of how busy an application's pod is. It is zero if nothing shows any load.
	Load Load `json:"load,omitzero"`
	// QueueDelay is how long work waits in the server's queue, as the server itself reports.
	// It is zero if the server doesn't report it.
	QueueDelay metav1.Duration `json:"queueDelay"`
	// LeftLate is the number of clients that recently left this server because it answered too slowly. They
	// count as evidence against the server once there are at least LeftLateLimit.
	LeftLate      int `json:"leftLate"`
	LeftLateLimit int `json:"leftLateLimit"`
	// Sessions is how many client sessions the server had when it was last healthy, or 0 if unknown.
	Sessions int `json:"sessions"`
	// AnswerTime is the longest response time that counts as healthy. Recovery is how long a failed pod
	// must respond within AnswerTime to count as recovered. Both come from the Presence's settings, or from
	// the defaults.
	AnswerTime metav1.Duration `json:"answerTime"`
	Recovery   metav1.Duration `json:"recovery"`
}

// Load has the bounds of a pod's load, in percent of what it can serve.
type Load struct {
	AtLeast int `json:"atLeast"`
	AtMost  int `json:"atMost"`
}

func percentOf(load float64) int { return int(math.Round(100 * min(1, load))) }

// Observer is one observer and its latest report about the pod.
type Observer struct {
	Name string `json:"name"`
	Zone string `json:"zone,omitempty"`
	// Says is the observer's probe result: ok, slow, hung, lossy (the network loses packets), refused,
	// unreachable or unasked (the probe is misconfigured). It is empty if the observer hasn't reported
	// anything. Since is when the controller first saw this result.
	Says  string    `json:"says,omitempty"`
	Since time.Time `json:"since,omitzero"`
	// Ignored is the reason why the controller ignores this report. It is empty if the report is used.
	Ignored string `json:"ignored,omitempty"`
	// Answer is the pod's median response time to this observer's probes. It is zero if that is unknown, or if the
	// observer gets no answers now.
	Answer metav1.Duration `json:"answer"`
	Detail string          `json:"detail,omitempty"`
}

// Sessions is the response of /sessions: the sessions of one client, and the controller that looked them up.
type Sessions struct {
	Client     string    `json:"client"`
	Controller string    `json:"controller"`
	Sessions   []Session `json:"sessions"`
	// Devices belong to the user whose name is Client. For each Presence, they are the devices that are online, or
	// else the one that was seen last.
	Devices []Session `json:"devices,omitempty"`
}

// Session is the session of a client on its current server, or on its last one.
type Session struct {
	// Client is the client ID. It is set only in Sessions.Devices.
	Client string `json:"client,omitempty"`
	// User is the user that the client is a device of, according to its credential. It is empty if there is none.
	User     string `json:"user,omitempty"`
	Presence string `json:"presence"`
	Server   string `json:"server"`
	// Online is the status stored in etcd. A client whose heartbeat is late is still online, because its
	// server writes to etcd only once the client is offline.
	Online bool `json:"online"`
	// ServerState is the state of the server, or empty if no Presence selects the server. A
	// client is Orphaned while it is Online on a server that is Overloaded or Dead.
	ServerState string `json:"serverState,omitempty"`
	// Since is when the client came online on this server or, if it is offline, when it went offline.
	Since time.Time `json:"since"`
	// LastSeen is the time of the client's last heartbeat. It is set only while the client is offline.
	LastSeen time.Time `json:"lastSeen,omitzero"`
	// Interval is the heartbeat interval that the client asked for.
	Interval metav1.Duration `json:"interval"`
	// SharedBy lists the "host:port" addresses of devices that use this client ID at the same time, and so
	// keep disconnecting each other.
	SharedBy []string `json:"sharedBy,omitempty"`
}

// Of builds a Judgement, the JSON response of /judgement, from the controller's Explanation of a pod's
// state.
func Of(x Explanation) Judgement {
	x = withDefaults(x)
	v, e := x.Verdict, x.Evidence
	j := Judgement{
		Pod: e.Name, Presence: x.Presence, Mode: x.Mode, At: x.World.Now,
		State: string(v.State), Since: v.Since, Reason: v.Reason, Message: v.Message,
		Detected: v.DetectedAt, Recovering: v.RecoveringSince, Proven: v.FailureProven, Witnesses: v.EvidenceSources,
		Exempt: exemptionReason(&e, v.State), Obstacle: x.Obstacle, ObstacleFix: x.ObstacleFix,
		Evidence: Evidence{
			Observers: make([]Observer, 0, len(e.AssignedObservers)), IsApplication: e.IsServicePod, Incarnation: e.Incarnation,
			Record: describeLease(e.Lease), Node: e.Node, NodeState: string(e.NodeState), Zone: e.Zone,
			Load:       Load{percentOf(v.Load.AtLeast), percentOf(v.Load.AtMost)},
			QueueDelay: metav1.Duration{Duration: maxQueueDelay(&e)},
			LeftLate:   e.TimedOutClients, LeftLateLimit: leavingClientsThreshold(&e), Sessions: e.SessionsWhenLastHealthy,
			AnswerTime: metav1.Duration{Duration: x.Policy.MaxAnswerTime}, Recovery: metav1.Duration{Duration: x.Policy.RecoveryPeriod},
		},
		Changes: describeWhatWouldChangeState(x),
	}
	if v.Reason == verdict.ReasonWaitsForCallee {
		j.WaitsFor = e.Callee.Description
	}
	if x.Brake.FailoverStopped {
		stopped := problem.New(x.Brake.Reason, x.Brake.Message).WithFirstFix(x.Brake.Fix)
		j.Frozen = &Frozen{Reason: stopped.Reason, Message: stopped.Message(), Since: x.Brake.ChangedAt}
	}
	for _, a := range e.AssignedObservers {
		o := findObservation(a.Name, &e)
		observer := Observer{Name: a.Name, Zone: a.Zone, Ignored: observationIgnoreReason(o, &e, x.Verdict.State)}
		if o != nil {
			observer.Says, observer.Since, observer.Detail = o.Result, o.FirstSeenAt, o.Detail
			if !getsNoAnswer(*o) { // otherwise the time is from before the failure
				observer.Answer.Duration = o.AnswerTime
			}
			if progressDetail := o.Progress.Detail; progressDetail != "" && progressDetail != o.Detail {
				observer.Detail = strings.TrimPrefix(o.Detail+"; ", "; ") + "progress is unknown: " + progressDetail
			}
		}
		j.Evidence.Observers = append(j.Evidence.Observers, observer)
	}
	return j
}

func withDefaults(x Explanation) Explanation {
	if x.Policy.MaxAnswerTime <= 0 {
		x.Policy.MaxAnswerTime = verdict.DefaultMaxAnswerTime
	}
	if x.Policy.RecoveryPeriod <= 0 {
		x.Policy.RecoveryPeriod = verdict.DefaultRecoveryPeriod
	}
	return x
}

// findObservation returns the latest report of an observer, or nil.
func findObservation(name string, e *verdict.PodEvidence) *verdict.Observation {
	for i := range e.Observations {
		if e.Observations[i].Observer.Name == name {
			return &e.Observations[i]
		}
	}
	return nil
}

// observationIgnoreReason returns why package verdict ignores an observer's report, or "" if the report is used.
func observationIgnoreReason(o *verdict.Observation, e *verdict.PodEvidence, state verdict.State) string {
	switch {
	case o == nil:
		return "it hasn't reported anything"
	case !o.ObserverOnline:
		return "the observer is offline"
	case !o.ObserverHealthy:
		return "the observer itself is unhealthy"
	case o.Incarnation != "" && e.Incarnation != "" && o.Incarnation != e.Incarnation:
		return "it observed another process of this server"
	}
	result := wire.ProbeResult(o.Result)
	isExcused := e.Kernel.ObserverHealthy && e.Kernel.ShowsBacklog() && !state.IsFailed()
	isWaiting := (result == wire.ProbeHung || result == wire.ProbeSlow) && wire.ErrorResponseOf(result, o.Detail) == ""
	switch {
	case (isWaiting && o.Progress.State != wire.ProgressStalled || result == wire.ProbeUnreachable) && isExcused:
		return "the server's workers are all busy, so it has to wait"
	case isWaiting && e.IsServicePod && !o.PodHasAnswered:
		return "the server has never answered this observer in time"
	}
	switch result {
	case wire.ProbeOK, wire.ProbeSlow, wire.ProbeHung, wire.ProbeRefused, wire.ProbeUnreachable:
		return ""
	case wire.ProbePacketLoss:
		return "the network between them loses packets"
	case wire.ProbeMisconfigured:
		return "it can't probe the server: " + o.Detail
	}
	return "this controller doesn't know the result " + o.Result
}

func exemptionReason(e *verdict.PodEvidence, state verdict.State) string {
	switch {
	case e.Starting:
		return verdict.ReasonStarting
	case e.ExemptFromFailover:
		return verdict.ReasonExempt
	case e.Terminating && !state.IsFailed():
		return verdict.ReasonTerminating
	}
	return ""
}

func describeLease(l verdict.LeaseState) string {
	if l == verdict.LeaseUnknown {
		return "unknown"
	}
	return string(l)
}

// maxQueueDelay returns the longest delay that the server reported, in etcd or to an observer.
func maxQueueDelay(e *verdict.PodEvidence) time.Duration {
	d := e.QueueDelay
	for i := range e.Observations {
		if o := &e.Observations[i]; observationIgnoreReason(o, e, verdict.Unknown) == "" {
			d = max(d, o.QueueDelay)
		}
	}
	return d
}

// leavingClientsThreshold returns how many clients must leave a server because of slow responses before their
// leaving counts as evidence against the server.
func leavingClientsThreshold(e *verdict.PodEvidence) int {
	return max(verdict.MinLeavingClients, (e.SessionsWhenLastHealthy*verdict.MinLeavingPercent+99)/100)
}
