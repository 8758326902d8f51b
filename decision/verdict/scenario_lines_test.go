package verdict_test

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/decision/verdict/scenario"
)

func (b *scenarioJudge) applyWorld(now time.Time, what string) error {
	switch what {
	case "cold", "warm":
		b.controller.WarmedUp = what == "warm"
	case "paused", "resumed":
		b.controller.FailoverPaused = what == "paused"
	case "storeAway":
		b.storeDownSince = now
	case "storeBack":
		if now.Sub(b.storeDownSince) >= verdict.StoreOutageLimit {
			b.controller.StoreRecoveredAt = now
		}
		b.storeDownSince = time.Time{}
	default:
		return fmt.Errorf("unknown world %q", what)
	}
	return nil
}

func (b *scenarioJudge) applyObserver(l scenario.EvidenceLine, now time.Time) error {
	s := b.observerStatus[l.Subject]
	if s == nil {
		s = &[2]bool{true, true}
		b.observerStatus[l.Subject] = s
	}
	return applyArgs(l, func(a scenario.Arg) error {
		switch a.Key {
		case "offline", "online":
			s[0] = a.Key == "online"
		case "unwell", "well":
			s[1] = a.Key == "well"
		case "restarted":
			b.startedAt[l.Subject] = now
		default:
			return errUnknownKey
		}
		return nil
	})
}

func (b *scenarioJudge) applyServer(l scenario.EvidenceLine, now time.Time) error {
	e := b.pods[l.Subject]
	if e == nil {
		e = &verdict.PodEvidence{Name: l.Subject}
		b.pods[l.Subject] = e
	}
	return applyArgs(l, func(a scenario.Arg) (err error) {
		switch a.Key {
		case "node":
			e.Node = a.Value
		case "observers":
			e.AssignedObservers = parseObservers(a.Value)
		case "incarnation":
			e.Incarnation = a.Value
		case "registered":
			e.RegisteredAt = now
		case "lease":
			e.Lease = verdict.LeaseState(a.Value)
		case "nodeState":
			e.NodeState = verdict.State(a.Value)
		case "starting":
			e.Starting = a.Value == "true"
		case "terminating":
			e.Terminating = a.Value == "true"
		case "lingers":
			e.HasLongTerminationGrace = a.Value == "true"
		case "paused":
			e.ExemptFromFailover = a.Value == "true"
		case "moved":
			e.ClientsMoved = a.Value == "true"
		case "leftLate":
			e.TimedOutClients, err = strconv.Atoi(a.Value)
		case "leftBroken":
			e.DisconnectedClients, err = strconv.Atoi(a.Value)
		case "sessions":
			e.SessionsWhenLastHealthy, err = strconv.Atoi(a.Value)
		case "queueDelay":
			e.QueueDelay, err = time.ParseDuration(a.Value)
		case "kernel":
			result, detail, _ := strings.Cut(a.Value, ":")
			e.Kernel = verdict.KernelObservation{Result: result, FirstSeenAt: now, ObserverHealthy: true, ObserverOnline: true, Detail: strings.ReplaceAll(detail, "_", " ")}
		case "strain":
			kind, detail, _ := strings.Cut(a.Value, ":")
			e.Kernel.ObserverHealthy, e.Kernel.ObserverOnline = true, true
			e.Kernel.PressureKind, e.Kernel.PressureDetail = kind, strings.ReplaceAll(detail, "_", " ")
		case "kernelOffline":
			e.Kernel.ObserverOnline = a.Value != "true"
		case "kernelHealthy":
			e.Kernel.ObserverHealthy = a.Value == "true"
		case "kernelBooted":
			e.Kernel.ObserverStartedAt = now
		case "deleted":
			delete(b.pods, l.Subject)
		default:
			return errUnknownKey
		}
		return err
	})
}

func (b *scenarioJudge) applyNode(l scenario.EvidenceLine) error {
	e := b.nodes[l.Subject]
	if e == nil {
		e = &verdict.NodeEvidence{Name: l.Subject}
		b.nodes[l.Subject] = e
	}
	return applyArgs(l, func(a scenario.Arg) error {
		switch a.Key {
		case "reporters":
			e.Reporters = parseObservers(a.Value)
		case "retiring":
			e.IsRetiring = a.Value == "true"
		case "deleted":
			e.Deleted = a.Value == "true"
		default:
			return errUnknownKey
		}
		return nil
	})
}

// applyAgentSessions adds one session for each server, in the order of their names.
func (b *scenarioJudge) applyAgentSessions(l scenario.EvidenceLine, now time.Time) error {
	e := b.nodes[l.Subject]
	e.AgentSessions = nil
	args := slices.SortedFunc(slices.Values(l.Args), func(x, y scenario.Arg) int { return strings.Compare(x.Key, y.Key) })
	for _, a := range args {
		status, state, found := strings.Cut(a.Value, "@")
		if !found {
			state = string(verdict.Alive)
		}
		if status != "online" && status != "offline" && status != "deserted" {
			return errUnknownKey
		}
		e.AgentSessions = append(e.AgentSessions, verdict.AgentSession{Online: status != "offline", PresumedEnded: status == "deserted", FirstSeenAt: now, ServerState: verdict.State(state)})
	}
	return nil
}

func (b *scenarioJudge) applyClient(l scenario.EvidenceLine, now time.Time) error {
	s := b.sessions[l.Subject]
	if s == nil {
		s = &verdict.Orphan{ServerFailedAt: now}
		b.sessions[l.Subject] = s
	}
	return applyArgs(l, func(a scenario.Arg) (err error) {
		switch a.Key {
		case "interval":
			s.HeartbeatInterval, err = time.ParseDuration(a.Value)
		case "failover":
			s.InFailover = a.Value == "true"
			if !s.InFailover {
				s.FailoverEndedAt = now
			}
		default:
			return errUnknownKey
		}
		return err
	})
}
