package protection

import (
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/pods"
	"github.com/rollcall-dev/rollcall/internal/problem"
)

// labelled is a Deployment of two pods with an HTTP probe, which was rolled out after its Service got the label.
func labelled() Facts {
	return Facts{
		Settings: &v1alpha1.ServersSpec{
			Failover:        v1alpha1.FailoverPolicy{Handover: v1alpha1.HandoverHTTP, HandoverToLastPod: true},
			FollowEndpoints: &v1alpha1.FollowEndpointsPolicy{},
		},
		IsDerived: true, Pods: 2, HasReadinessProbe: true, IsProbed: true, Protocol: pods.PlainHTTP, PreStop: PreStopPresent, AddedDelay: 5 * time.Second,
	}
}

func duration(d time.Duration) *metav1.Duration { return &metav1.Duration{Duration: d} }

const requestsMove, newRequestsMove, clientsMove = "HTTP requests move", "HTTP moves, if new", "HTTP clients move"

const othersMove = "direct callers stay"

var workloads = []struct {
	name                string
	change              func(*Facts)
	hang, rollout, step string
}{
	{"two pods", func(*Facts) {}, requestsMove, clientsMove, ""},
	{"one pod", func(f *Facts) { f.Pods = 1 }, "no other pod", clientsMove, "add a pod"},
	{"one pod that Rollcall restarts", func(f *Facts) {
		f.Pods, f.Settings.Failover.Restart = 1, &v1alpha1.RestartPolicy{After: *duration(2 * time.Minute)}
	}, "restart at 2m", clientsMove, "add a pod"},
	{"one pod that a budget protects from its restart", func(f *Facts) {
		f.Pods, f.Settings.Failover.Restart, f.Obstacle = 1, &v1alpha1.RestartPolicy{}, problem.Usual(v1alpha1.ReasonNotRestartable)
	}, "no other pod", clientsMove, "add a pod"},
	{"two pods, and the last one gets no handover", func(f *Facts) { f.Settings.Failover.HandoverToLastPod = false }, "reset at 30s", clientsMove, "add a third pod"},
	{"three pods, and the last one gets no handover", func(f *Facts) { f.Pods, f.Settings.Failover.HandoverToLastPod = 3, false }, requestsMove, clientsMove, ""},
	{"a Service has only one of three pods", func(f *Facts) { f.Pods, f.HasLonePod = 3, true }, "no other pod", clientsMove, "add a pod"},

	{"WebSockets", func(f *Facts) { f.HasSessions, f.Settings.Failover.MoveSessions = true, true }, "sessions end at 4s", "clients stay", ""},
	{"WebSockets without moveSessions", func(f *Facts) { f.HasSessions = true }, "sessions end at 30s", "clients stay", "move sessions"},
	{"a cloud's load balancer", func(f *Facts) { f.HasLoadBalancer = true }, requestsMove, "may fail (cloud)", "longer preStop"},
	{"a cloud's load balancer, and a preStop of their own", func(f *Facts) { f.HasLoadBalancer, f.AddedDelay = true, 0 }, requestsMove, clientsMove, ""},

	{"pods from before the label", func(f *Facts) { f.PreStop = PreStopMissing }, newRequestsMove, "may fail once more", "roll out once"},
	{"pods and connections from before the label", func(f *Facts) { f.PreStop, f.HasOldConnections = PreStopMissing, true }, newRequestsMove, "may fail once more", "roll out once"},
	{"connections from before an upgrade", func(f *Facts) { f.HasOldConnections = true }, newRequestsMove, "clients stay (old)", "roll out once"},
	{"no label yet", func(f *Facts) { f.PreStop, f.OnlyWith = PreStopMissing, "the label" }, requestsMove, clientsMove, ""},
	{"no preStop, and Rollcall adds none", func(f *Facts) { f.PreStop, f.AddedDelay = PreStopMissing, 0 }, requestsMove, "may fail (preStop)", "add a preStop"},
	{"no label yet, and it would add no preStop", func(f *Facts) { f.PreStop, f.AddedDelay, f.OnlyWith = PreStopMissing, 0, "the label" }, requestsMove, "may fail (preStop)", "add a preStop"},
	{"a preStop of their own", func(f *Facts) { f.AddedDelay, f.Replacement = 0, UnknownReplacement }, requestsMove, clientsMove, ""},
	{"one pod with a preStop of its own", func(f *Facts) { f.Pods, f.AddedDelay, f.Replacement = 1, 0, UnknownReplacement }, "no other pod", "depends on strategy", "add a pod"},
	{"only a sidecar has a preStop", func(f *Facts) { f.Eligibility, f.AddedDelay = v1alpha1.PreStopPartialHook, 0 }, requestsMove, "may fail (preStop)", "add a preStop"},
	{"a preStop that ends at once", func(f *Facts) { f.PreStop, f.AddedDelay = PreStopTooShort, 0 }, requestsMove, "may fail (preStop)", "longer preStop"},

	{"no readiness probe", func(f *Facts) { f.HasReadinessProbe, f.IsProbed, f.Protocol = false, false, pods.UnknownProtocol }, requestsMove, "may fail (probe)", "add a probe"},
	{"a tcpSocket probe", func(f *Facts) { f.IsProbed, f.Protocol = false, pods.UnknownProtocol }, requestsMove, clientsMove, "use HTTP probe"},
	{"a NetworkPolicy blocks the agents", func(f *Facts) { f.ProbeProblem = problem.Usual(v1alpha1.ReasonProbeBlocked) }, requestsMove, clientsMove, "fix ProbeBlocked"},

	{"Recreate", func(f *Facts) { f.Replacement, f.PreStop, f.AddedDelay = AllAtOnce, PreStopMissing, 0 }, requestsMove, "outage (strategy)", "rolling update"},
	{"a StatefulSet of one", func(f *Facts) { f.Pods, f.Replacement = 1, OneByOne }, "no other pod", "outage (one pod)", "add a pod"},
	{"a StatefulSet with a headless and an ordinary Service", func(f *Facts) { f.Replacement, f.HasIdentity = OneByOne, true }, requestsMove, clientsMove, ""},
	{"a StatefulSet that may have a primary", func(f *Facts) {
		f.Replacement, f.Eligibility, f.PreStop, f.AddedDelay = OneByOne, v1alpha1.PreStopOwnVolume, PreStopMissing, 0
	}, requestsMove, "may fail (preStop)", ""},
	{"only a headless Service", func(f *Facts) {
		f.DivertProblem, f.KeepsEndingPods = problem.Usual(v1alpha1.ReasonNoService), true
	}, "not handled", "clients stay", "fix NoService"},
	{"workers that Rollcall restarts", func(f *Facts) {
		f.DivertProblem, f.Settings.Failover.Restart = problem.Usual(v1alpha1.ReasonNotAsked), &v1alpha1.RestartPolicy{After: *duration(time.Hour)}
	}, "restart at 1h", clientsMove, "fix NotAsked"},
	{"a single database with Recreate gets no second pod", func(f *Facts) { f.Pods, f.Protocol, f.Replacement = 1, pods.NotHTTP, AllAtOnce }, "no other pod", "outage (strategy)", ""},
	{"read replicas", func(f *Facts) { f.Protocol, f.IsProbed = pods.NotHTTP, false }, "reset at 30s (TCP)", "clients stay (TCP)", "shorter deadline"},

	{"TLS", func(f *Facts) { f.Protocol = pods.TLS }, "reset at 30s (TLS)", "clients stay (TLS)", "shorter deadline"},
	{"TLS gains nothing from a third pod", func(f *Facts) { f.Protocol, f.Settings.Failover.HandoverToLastPod = pods.TLS, false }, "reset at 30s (TLS)", "clients stay (TLS)", "shorter deadline"},
	{"TLS with short deadlines", func(f *Facts) {
		f.Protocol, f.Settings.Failover.Sever.After, f.Settings.FollowEndpoints.CloseAfter = pods.TLS, duration(4*time.Second), duration(10*time.Second)
	}, "reset at 4s (TLS)", "reset at 10s (TLS)", ""},
	{"a mesh", func(f *Facts) { f.Protocol, f.SevererCannotHandOver = pods.Mesh, true }, "reset at 30s (mesh)", "clients stay (mesh)", "shorter deadline"},
	{"session affinity", func(f *Facts) { f.HasAffinity = true }, "wait 30s (affinity)", "clients stay", "shorter deadline"},
	{"a proxy picks the pods", func(f *Facts) { f.HasPinnedCallers = true }, othersMove, clientsMove, "interchangeable"},
	{"the same with TLS", func(f *Facts) { f.HasPinnedCallers, f.Protocol = true, pods.TLS }, "wait 30s (direct)", "clients stay (TLS)", "interchangeable"},
	{"a node can't tell origins", func(f *Facts) { f.AreOriginsUnknown = true }, "wait 30s (origin)", "may stay (origin)", "interchangeable"},
	{"any pod can serve any caller", func(f *Facts) {
		f.HasPinnedCallers, f.AreOriginsUnknown, f.Settings.Interchangeable = true, true, true
	}, requestsMove, clientsMove, ""},
	{"a canary with its own label", func(f *Facts) { f.Pods, f.LacksAlikePeer = 3, true }, "reset at 30s", clientsMove, "add an equal pod"},
	{"a traffic policy Local", func(f *Facts) { f.LacksLocalPeer = true }, "reset at 30s", "clients stay", "policy Cluster"},

	{"the chart's default values", func(f *Facts) { f.Settings = &v1alpha1.ServersSpec{} }, "reset at 30s", "clients stay", "turn handover on"},
	{"no followEndpoints", func(f *Facts) { f.Settings.FollowEndpoints = nil }, requestsMove, "clients stay", "follow endpoints"},
	{"a severer without privileges", func(f *Facts) { f.SevererCannotHandOver = true }, "reset at 30s", "clients stay", "allow handover"},
	{"no severer", func(f *Facts) { f.SevererProblem = problem.Usual(v1alpha1.ReasonNoSeverer) }, "open clients wait", "clients stay", "fix NoSeverer"},
	{"sever.mode is Off", func(f *Facts) { f.Settings.Failover.Sever.Mode = v1alpha1.SeverOff }, "open clients wait", "clients stay", "turn sever on"},
	{"all pods must be healthy", func(f *Facts) { f.Obstacle = problem.Usual(v1alpha1.ReasonTooFewHealthy) }, "not handled", clientsMove, "fix TooFewHealthy"},
	{"a pause", func(f *Facts) { f.IsPaused = true }, "paused", "paused", "resume"},
}

func TestEachKindOfWorkloadGetsItsLine(t *testing.T) {
	for _, c := range workloads {
		t.Run(c.name, func(t *testing.T) {
			f := labelled()
			c.change(&f)
			got := Describe(f)
			if got.Hang != c.hang || got.Rollout != c.rollout || got.NextStep != c.step || got.HandsOver != (c.hang == requestsMove || c.hang == newRequestsMove || c.hang == othersMove) {
				t.Errorf("got %+v\nwant %q, %q and %q", got, c.hang, c.rollout, c.step)
			}
			if text := got.Instructions; (text == "") != (c.step == "") || !strings.HasSuffix(got.Message, text) {
				t.Errorf("the step %q is explained as %q, and the line is: %s", c.step, text, got.Message)
			}
			t.Log(got.Message)
		})
	}
}

func TestTheLineSaysWhatItDependsOn(t *testing.T) {
	f := labelled()
	f.OnlyWith, f.Settings.Failover.HandoverToLastPod = "the label", false
	const want = "With the label: in a hang, new connections go to other pods, and open ones get a reset after 30s (unless a request could still run), " +
		"because the last pod gets no handover. In a rollout, clients of plain HTTP and gRPC move during Rollcall's preStop hook of 5s. " +
		"To improve that: Run a third pod, or set servers.failover.handoverToLastPod to true. " + whereToSet
	if got := Describe(f).Message; got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
}

func TestTheLineSaysThatAPodWithAnIdentityKeepsItsOwnCallers(t *testing.T) {
	for _, isInterchangeable := range []bool{false, true} {
		f := labelled()
		f.HasIdentity, f.Settings.Interchangeable = true, isInterchangeable
		if got := Describe(f).Message; strings.Contains(got, "Callers of a pod's own name or address keep that pod.") == isInterchangeable {
			t.Errorf("with interchangeable=%t, got %s", isInterchangeable, got)
		}
	}
}

func TestTheLineSaysWhyRollcallAddsNoHook(t *testing.T) {
	f := labelled()
	f.PreStop, f.AddedDelay, f.Eligibility = PreStopMissing, 0, v1alpha1.PreStopOwnGracePeriod
	if got := Describe(f).Message; !strings.Contains(got, "Rollcall adds none, because the pods or their probes set a grace period. ") {
		t.Errorf("got %s", got)
	}
	if got := Describe(f).Instructions; !strings.Contains(got, "without a preStop hook") {
		t.Errorf("pods without a hook get the step: %s", got)
	}
}

func TestTheLineNamesTheOwnHooksUnderWhichClientsStay(t *testing.T) {
	f := labelled()
	f.AddedDelay, f.Replacement = 0, UnknownReplacement
	const want = "if the rollout keeps another pod ready. They usually stay if the hook does more than sleep and then stop the server."
	if got := Describe(f).Message; !strings.HasSuffix(got, want) {
		t.Errorf("got %s", got)
	}
}

// With these limits, the table of kubectl presence check has 80 columns for names of 17 characters.
func TestAnyMixOfWorkloadsFitsIntoATable(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for range 5000 {
		f := labelled()
		for range 4 {
			f.Settings.FollowEndpoints = &v1alpha1.FollowEndpointsPolicy{}
			workloads[random.IntN(len(workloads))].change(&f)
		}
		got := Describe(f)
		isFix := strings.HasPrefix(got.NextStep, "fix ")
		if got.Hang == "" || got.Rollout == "" || len(got.Hang) > 19 || len(got.Rollout) > 19 || len(got.NextStep) > 16 && !isFix || len(got.Message) > 700 {
			t.Fatalf("got %+v for %+v", got, f)
		}
		if mayMove := f.Protocol == pods.PlainHTTP || f.Protocol == pods.UnknownProtocol; (!mayMove || f.HasAffinity || f.IsPaused) && (got.HandsOver || got.Rollout == clientsMove) {
			t.Fatalf("%+v promises too much for %+v", got, f)
		}
	}
}
