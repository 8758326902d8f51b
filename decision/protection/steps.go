package protection

import (
	"cmp"
	"strings"

	"github.com/rollcall-dev/rollcall/internal/problem"
)

// step is something that a user can do. The zero value is no step.
type step struct {
	rank rank
	// brief fits into a table. text has whole sentences.
	brief, text string
}

// rank orders steps by what they gain, the most first.
type rank uint8

const (
	rankObstacle  rank = iota + 1 // Rollcall can act at all
	rankSeverer                   // it can close connections
	rankOutage                    // the Service stays up
	rankRollout                   // each rollout fails fewer requests
	rankMoves                     // connections move instead of getting a reset
	rankOnce                      // what the next rollout would bring anyway
	rankDetection                 // Rollcall notices more hangs
	rankTradeOff                  // some clients gain, and others may lose
)

var (
	resume = step{rankObstacle, "resume", "Run kubectl presence resume, or rollcall resume in a controller pod if all of Rollcall is paused."}

	turnOnSever = step{rankSeverer, "turn sever on", "Set servers.failover.sever.mode to Paced."}

	useRollingUpdate = step{rankOutage, "rolling update", "Give the Deployment the strategy RollingUpdate with maxUnavailable: 0, if old and new pods may run side by side."}
	addSecondPod     = step{rankOutage, "add a pod", "Run a second pod, if each pod can serve each client."}

	addPreStop          = step{rankRollout, "add a preStop", "Unless the strategy is Recreate, give each container without a preStop hook one that sleeps for 5 s. Add 5 s to the grace period."}
	lengthenPreStop     = step{rankRollout, "longer preStop", "Let the preStop hook sleep for at least 5 s, within a longer grace period."}
	outlastLoadBalancer = step{rankRollout, "longer preStop", "Give each container a preStop hook that sleeps until the load balancer has removed the pod, such as 60 s. Add that time to the grace period."}
	addReadinessProbe   = step{rankRollout, "add a probe", "Give the container a readiness probe, ideally with httpGet or grpc."}

	turnOnHandover     = step{rankMoves, "turn handover on", "Set servers.failover.handover to HTTP, and the Helm value agent.sever.handover=true."}
	allowHandover      = step{rankMoves, "allow handover", "Read the condition KernelAsked. Usually, the Helm value agent.sever.handover=true is missing."}
	turnOnMoveSessions = step{rankMoves, "move sessions", "Set servers.failover.moveSessions to true and servers.failover.handover to HTTP. That needs the Helm value agent.sever.handover=true."}
	turnOnFollow       = step{rankMoves, "follow endpoints", "Set servers.followEndpoints: {}."}
	addThirdPod        = step{rankMoves, "add a third pod", "Run a third pod, or set servers.failover.handoverToLastPod to true."}
	useClusterPolicy   = step{rankMoves, "policy Cluster", "Set the Service's traffic policy to Cluster, or run two pods on each node."}
	addAlikePod        = step{rankMoves, "add an equal pod", "Run at least two pods with the same labels and the same ServiceAccount."}
	addOrdinaryService = step{rankMoves, "add a Service", "Give the clients that any pod can serve a Service with a cluster IP, without publishNotReadyAddresses."}
	allowAnyPod        = step{rankMoves, "interchangeable", "If the pods hold no sessions or shards, set servers.interchangeable to true."}

	rollOutOnce = step{rankOnce, "roll out once", "Replace the pods once at a quiet time, for example with kubectl rollout restart."}

	addHTTPProbe = step{rankDetection, "use HTTP probe", "Let the readiness probe use httpGet or grpc, so that Rollcall can send it too."}

	shortenDeadline = step{rankTradeOff, "shorter deadline", "If your clients lose little when they reconnect, set servers.failover.sever.after to 4s."}
)

// whereToSet follows a step that names a setting of a derived Presence.
const whereToSet = "Use the Helm value controller.derivedSettings, or a Presence of your own."

func (s step) namesSetting() bool {
	return strings.Contains(s.text, " servers.failover.") || strings.Contains(s.text, " servers.followEndpoints") || s == allowAnyPod
}

func fixOf(p problem.Problem, r rank) step {
	return step{r, "fix " + p.Reason, cmp.Or(p.Fix, "Read the conditions of the Presence.")}
}

// mostUseful prefers a if both gain as much.
func mostUseful(a, b step) step {
	if a.rank == 0 || b.rank != 0 && b.rank < a.rank {
		return b
	}
	return a
}
