package verdict_test

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/rollcall-dev/rollcall/decision/verdict"
	"github.com/rollcall-dev/rollcall/decision/verdict/scenario"
	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// TestScenarios replays testdata/*.txt. These lines are possible:
//
//	policy    answer=D recovery=D observers=N minHealthy=N maxLost=N
//	world     cold | warm | paused | resumed | storeAway | storeBack
//	server S  node=N observers=N/ZONE,… incarnation=I lease=live|gone nodeState=STATE
//	          starting terminating lingers paused moved leftLate=N leftBroken=N sessions=N queueDelay=D deleted
//	          kernel=RESULT:DETAIL strain=KIND:DETAIL kernelOffline kernelHealthy kernelBooted
//	sees S    OBSERVER=RESULT[/ANSWER][@INCARNATION] …; OBSERVER=nothing removes its report,
//	         and OBSERVER=stalled or working is a report from the server's metrics
//	observer N  offline | online | unwell | well | restarted     (reporters too)
//	node N    reporters=N/ZONE,… retiring deleted
//	beats N   SERVER=online|offline[@STATE] …        (STATE is that of the server. Default: Alive)
//	word N    REPORTER=STATE …
//	clients   offline=N grace=D
//	client C  interval=D failover=true|false       (its server fails at the first such line)
func TestScenarios(t *testing.T) {
	scenario.RunAll(t, "testdata/*.txt", func() scenario.Judge { return newScenarioJudge() })
}

var epoch = time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)

type scenarioJudge struct {
	controller       verdict.ControllerState
	storeDownSince   time.Time
	policy           verdict.PodPolicy
	clientPolicy     verdict.ClientPolicy
	observerStatus   map[string]*[2]bool // for each observer: online, healthy
	startedAt        map[string]time.Time
	pods             map[string]*verdict.PodEvidence
	nodes            map[string]*verdict.NodeEvidence
	sessions         map[string]*verdict.Orphan
	lastJudgements   map[string]verdict.Judgement // by kind: "server" or "node"
	lastPrinted      map[string]string            // the last printed brakes, clients and pods with few observers
	lastPrintedHolds map[string]time.Time
}

func newScenarioJudge() *scenarioJudge {
	return &scenarioJudge{
		controller: verdict.ControllerState{WarmedUp: true}, observerStatus: map[string]*[2]bool{}, startedAt: map[string]time.Time{}, pods: map[string]*verdict.PodEvidence{},
		nodes: map[string]*verdict.NodeEvidence{}, sessions: map[string]*verdict.Orphan{},
		lastJudgements: map[string]verdict.Judgement{}, lastPrinted: map[string]string{}, lastPrintedHolds: map[string]time.Time{},
	}
}

func (b *scenarioJudge) Judge(at time.Duration) (lines []string, next time.Duration) {
	now := epoch.Add(at)
	w := b.controller
	w.Now = now
	if !b.storeDownSince.IsZero() {
		w.StoreUnavailableFor = max(1, now.Sub(b.storeDownSince))
	}

	var ev []verdict.PodEvidence
	for _, e := range b.pods {
		c := *e
		c.Observations = slices.Clone(e.Observations)
		for i := range c.Observations {
			o := &c.Observations[i]
			o.ObserverOnline, o.ObserverHealthy = b.statusOf(o.Observer.Name)
			o.ObserverStartedAt = b.startedAt[o.Observer.Name]
		}
		ev = append(ev, c)
	}
	last := b.lastJudgements["server"]
	j := judgeByKind(w, b.policy, ev, last.Verdicts, last.Brake)
	lines = append(lines, b.changedLines(now, "server", j)...)
	soon := j.RecheckAt

	var nodes []verdict.NodeEvidence
	for _, e := range b.nodes {
		c := *e
		c.Reports = slices.Clone(e.Reports)
		for i := range c.Reports {
			c.Reports[i].ReporterOnline, c.Reports[i].ReporterHealthy = b.statusOf(c.Reports[i].Reporter.Name)
			c.Reports[i].ReporterStartedAt = b.startedAt[c.Reports[i].Reporter.Name]
		}
		for _, r := range c.Reporters { // reporters without a report
			online, healthy := b.statusOf(r.Name)
			if !slices.ContainsFunc(c.Reports, func(w verdict.NodeReport) bool { return w.Reporter.Name == r.Name }) {
				c.Reports = append(c.Reports, verdict.NodeReport{Reporter: r, ReporterOnline: online, ReporterHealthy: healthy})
			}
		}
		nodes = append(nodes, c)
	}
	last = b.lastJudgements["node"]
	n := verdict.JudgeNodes(w, nodes, 0, last.Verdicts, last.Brake)
	if len(nodes) > 0 {
		lines = append(lines, b.changedLines(now, "node", n)...)
		soon = timing.Earliest(soon, n.RecheckAt)
	}

	for _, name := range slices.Sorted(maps.Keys(b.sessions)) {
		state := string(verdict.Orphaned)
		if offlineAt := b.clientPolicy.OfflineAt(*b.sessions[name], j.Brake); now.Before(offlineAt) {
			state, soon = fmt.Sprintf("%s until %v", state, offlineAt.Sub(epoch)), timing.Earliest(soon, offlineAt)
		} else if !offlineAt.IsZero() {
			state = string(verdict.Offline)
		}
		if client := "client " + name; state != b.lastPrinted[client] {
			lines, b.lastPrinted[client] = append(lines, client+" "+state), state
		}
	}
	if soon.IsZero() {
		return lines, 0
	}
	return lines, soon.Sub(epoch)
}

func (b *scenarioJudge) changedLines(now time.Time, kind string, j verdict.Judgement) (lines []string) {
	for _, name := range slices.Sorted(maps.Keys(j.Verdicts)) {
		if l := formatVerdict(kind, name, j.Verdicts[name]); l != formatVerdict(kind, name, b.lastJudgements[kind].Verdicts[name]) {
			lines = append(lines, l)
		}
	}
	b.lastJudgements[kind] = j
	brake := kind + "s thawed"
	if j.Brake.FailoverStopped {
		brake = fmt.Sprintf("%ss frozen, %s: %s", kind, j.Brake.Reason, j.Brake.Message)
	}
	if was := b.lastPrinted[kind]; was != brake && (was != "" || j.Brake.FailoverStopped) {
		lines = append(lines, brake)
	}
	b.lastPrinted[kind] = brake
	if wait := j.Brake.DelayFailoverUntil; !j.Brake.FailoverStopped && now.Before(wait) && !wait.Equal(b.lastPrintedHolds[kind]) {
		lines = append(lines, fmt.Sprintf("%ss in doubt until %v", kind, wait.Sub(epoch)))
		b.lastPrintedHolds[kind] = wait
	}
	few := "few observers: " + strings.Join(j.PodsLackingObservers, " ")
	if kind == "server" && few != b.lastPrinted["few"] && (b.lastPrinted["few"] != "" || len(j.PodsLackingObservers) > 0) {
		lines = append(lines, few)
		b.lastPrinted["few"] = few
	}
	return lines
}

func formatVerdict(kind, name string, v verdict.Verdict) string {
	proven := ""
	if v.FailureProven {
		proven = ", proven"
	}
	return fmt.Sprintf("%s %s %s (%s%s): %s", kind, name, v.State, v.Reason, proven, v.Message)
}

func (b *scenarioJudge) statusOf(name string) (online, healthy bool) {
	if s := b.observerStatus[name]; s != nil {
		return s[0], s[1]
	}
	return true, true
}

func (b *scenarioJudge) Apply(l scenario.EvidenceLine) error {
	now := epoch.Add(l.At)
	switch l.Verb {
	case "world":
		return b.applyWorld(now, l.Subject)
	case "observer":
		return b.applyObserver(l, now)
	case "policy":
		return applyArgs(l, func(a scenario.Arg) (err error) {
			switch a.Key {
			case "answer":
				b.policy.MaxAnswerTime, err = time.ParseDuration(a.Value)
			case "recovery":
				b.policy.RecoveryPeriod, err = time.ParseDuration(a.Value)
			case "observers":
				b.policy.ObserversPerPod, err = strconv.Atoi(a.Value)
			case "maxLost":
				var n int
				n, err = strconv.Atoi(a.Value)
				b.policy.MaxFailed = func(int) int { return n }
			case "minHealthy":
				var n int
				n, err = strconv.Atoi(a.Value)
				b.policy.MinHealthy = func(int) int { return n }
			default:
				return errUnknownKey
			}
			return err
		})
	case "server":
		return b.applyServer(l, now)
	case "sees":
		e := b.pods[l.Subject]
		return applyArgs(l, func(a scenario.Arg) error {
			result, incarnation, _ := strings.Cut(a.Value, "@")
			result, took, timed := strings.Cut(result, "/")
			var answer time.Duration
			if timed {
				var err error
				if answer, err = time.ParseDuration(took); err != nil {
					return err
				}
			}
			e.Observations = slices.DeleteFunc(e.Observations, func(o verdict.Observation) bool { return o.Observer.Name == a.Key })
			var progress wire.WorkProgress
			if result == string(wire.ProgressStalled) {
				result, progress.State = string(wire.ProbeHung), wire.ProgressStalled
			}
			if result == "working" {
				result, progress.State = string(wire.ProbeOK), wire.ProgressBusy
			}
			if result != "nothing" {
				e.Observations = append(e.Observations, verdict.Observation{
					Observer: verdict.Observer{Name: a.Key}, Result: result, Incarnation: incarnation, FirstSeenAt: now, AnswerTime: answer, Progress: progress,
				})
			}
			return nil
		})
	case "node":
		return b.applyNode(l)
	case "beats":
		return b.applyAgentSessions(l, now)
	case "word":
		e := b.nodes[l.Subject]
		return applyArgs(l, func(a scenario.Arg) error {
			e.Reports = slices.DeleteFunc(e.Reports, func(w verdict.NodeReport) bool { return w.Reporter.Name == a.Key })
			e.Reports = append(e.Reports, verdict.NodeReport{Reporter: verdict.Observer{Name: a.Key}, State: a.Value, FirstSeenAt: now})
			return nil
		})
	case "clients":
		return applyArgs(l, func(a scenario.Arg) (err error) {
			switch a.Key {
			case "offline":
				b.clientPolicy.MissesUntilOffline, err = strconv.Atoi(a.Value)
			case "grace":
				b.clientPolicy.GracePeriod, err = time.ParseDuration(a.Value)
			default:
				return errUnknownKey
			}
			return err
		})
	case "client":
		return b.applyClient(l, now)
	}
	return fmt.Errorf("unknown verb %q", l.Verb)
}

var errUnknownKey = fmt.Errorf("unknown key")

func applyArgs(l scenario.EvidenceLine, apply func(scenario.Arg) error) error {
	for _, a := range l.Args {
		if err := apply(a); err != nil {
			return fmt.Errorf("%s=%s: %w", a.Key, a.Value, err)
		}
	}
	return nil
}

func parseObservers(s string) (l []verdict.Observer) {
	for o := range strings.SplitSeq(s, ",") {
		o, node, _ := strings.Cut(o, "@")
		name, zone, _ := strings.Cut(o, "/")
		if name != "" {
			l = append(l, verdict.Observer{Name: name, Zone: zone, Node: node})
		}
	}
	return l
}
