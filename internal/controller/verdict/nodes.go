package verdict

import (
	"fmt"
	"strings"
	"time"

	"github.com/rollcall-dev/rollcall/internal/timing"
	"github.com/rollcall-dev/rollcall/internal/wire"
)

// Nodes judges all nodes. prev and prevBrake are the results of the last judgement. For the first
// one, pass nil and the zero value.
func Nodes(w World, ev []NodeEvidence, prev map[string]Verdict, prevBrake Brake) Judgement {
	j := Judgement{Verdicts: make(map[string]Verdict, len(ev))}
	c, lost, missing := census{what: "nodes"}, []loss(nil), []time.Time(nil)
	judge := nodeJudge{w: w}
	for i := range ev {
		e := &ev[i]
		last, known := prev[e.Name]
		v := judge.judge(e, last, known)
		j.Verdicts[e.Name] = v
		if !v.Recovering.IsZero() {
			j.Next = timing.Earliest(j.Next, v.Recovering.Add(NodeRecovery))
		}
		j.Next = timing.Earliest(j.Next, judge.grown)
		if v.State == Left {
			continue
		}
		c.total++
		if v.State == Dead {
			lost = append(lost, loss{name: e.Name, began: v.Failed})
		} else if v.State == Suspect && judge.missing() {
			missing = append(missing, v.Detected)
		}
	}
	c.maxLost = lostShare(c.total)
	j.brake(w, prevBrake, &c, lost)
	j.Brake.Doubt = c.doubt(missing, c.lost, NodeDoubtFor)
	return j
}

// nodeJudge judges one node after the other. The fields after w are about the present node.
type nodeJudge struct {
	w     World
	beats beats
	// Reports that count, grouped by the wire.NodeState that they contain.
	alive, suspect, dead, down, left, silent, noUDP []vote
	signs                                           signs
	udp                                             string // the port that is blocked, according to noUDP
	// zoned is true if running reporters are in at least two zones. Then reporters from two zones
	// must agree.
	zoned     bool
	reporters int
	// grown is when to judge the node again, because time alone can change the verdict.
	grown time.Time
}

// beats counts an agent's sessions on heartbeat servers.
//
// Only servers that are Alive tell whether the agent works. A server that fails ends the session of a
// healthy agent, and a hung server keeps the session of a dead one.
//
// Suspect servers count only if all of them say that the session has ended. When a node fails, its
// clients come to the other servers, which can then be slow and so Suspect.
//
// If a node fails together with all servers that have a session of its agent, no server reports that the
// heartbeats stopped. But an agent that works would have connected to another server.
type beats struct {
	online, offline int       // sessions on servers that are Alive
	held, ended     int       // sessions on servers that are Suspect: held ones are online, ended ones offline
	deserted        int       // see Beats.Deserted
	recorded        bool      // at least one server knows a session of this agent
	stopped         time.Time // when the first session ended
}

// arrive returns true if heartbeats arrive.
func (b beats) arrive() bool { return b.online > 0 }

// gone returns true if the heartbeats stopped, according to servers that are Alive.
func (b beats) gone() bool { return b.online == 0 && b.offline > 0 }

// over is like gone, but also accepts the reports of Suspect servers, and deserted sessions.
func (b beats) over() bool { return b.gone() || b.online+b.held == 0 && b.ended+b.deserted > 0 }

func (j *nodeJudge) judge(e *NodeEvidence, last Verdict, known bool) Verdict {
	j.count(e)
	v := j.evident(e, last)
	switch {
	case last.State != Dead || v.State == Dead || v.State == Left || v.State == AgentDown || v.Reason == ReasonCutOff:
		// The present evidence decides. AgentDown and ReasonCutOff prove that the machine runs.
	case v.State == Alive || v.State == Isolated || v.State == Silent && len(j.alive) > 0:
		since := last.Recovering
		if since.IsZero() {
			since = j.w.Now
		}
		if j.w.Now.Before(since.Add(NodeRecovery)) {
			v = Verdict{State: Dead, Recovering: since, Reason: ReasonRecovering,
				Message: fmt.Sprintf("It answers again (%s). It is Alive once it has done so for %v", v.Message, NodeRecovery)}
		}
	case v.Reason == ReasonNobodyWatches || v.Reason == ReasonBeatsLost:
		v = Verdict{State: Dead, Reason: ReasonNobodyWatches,
			Message: "It was Dead when last seen. No reporter can tell now, so Rollcall takes no new action"}
	default:
		v = Verdict{State: Dead, Reason: ReasonNotRecovered, Message: "It was Dead, and has not recovered: " + v.Message}
	}

	v.Detected = j.detected(v.State, last)
	if v.State == Dead {
		v.Failed = last.Failed
		if v.Failed.IsZero() {
			v.Failed = j.w.Now
		}
	}
	v.Since = j.w.Now
	// If the node answered in between, it has failed again, and Since must be new.
	relapse := v.State == Dead && !last.Recovering.IsZero() && v.Recovering.IsZero()
	if known && v.State == last.State && !relapse {
		v.Since = last.Since
	}
	return v
}

// count sorts the evidence about a node into the fields of j.
func (j *nodeJudge) count(e *NodeEvidence) {
	j.beats = beats{recorded: len(e.Beats) > 0}
	for _, b := range e.Beats {
		switch {
		case b.Deserted:
			j.beats.deserted++
		case b.ServerState == Alive && b.Online:
			j.beats.online++
		case b.ServerState == Alive:
			j.beats.offline++
			j.beats.stopped = timing.Earliest(j.beats.stopped, b.Seen)
		case b.ServerState == Suspect && b.Online:
			j.beats.held++
		case b.ServerState == Suspect:
			j.beats.ended++
			j.beats.stopped = timing.Earliest(j.beats.stopped, b.Seen)
		}
	}

	j.alive, j.suspect, j.dead, j.down, j.left = j.alive[:0], j.suspect[:0], j.dead[:0], j.down[:0], j.left[:0]
	j.silent, j.noUDP, j.signs = j.silent[:0], j.noUDP[:0], signsOf(e)
	j.reporters = len(e.Reporters)
	j.zoned, j.grown = false, time.Time{}
	var live *Observer
	for i := range e.Reporters {
		r := &e.Reporters[i]
		word := reporterWord(r.Name, e)
		if word != nil && !word.Online {
			continue
		}
		if live == nil {
			live = r
		} else if r.Zone != live.Zone {
			j.zoned = true
		}
		if word == nil || !word.Healthy {
			continue
		}
		if young(j.w.Now, word.Booted) {
			j.grown = timing.Earliest(j.grown, word.Booted.Add(AuthorWindow))
			continue
		}
		said := vote{Observer: *r, seen: word.Seen}
		switch wire.NodeState(word.Says) {
		case wire.NodeAlive:
			j.alive = append(j.alive, said)
		case wire.NodeSuspect:
			j.suspect = append(j.suspect, said)
		case wire.NodeDead:
			j.dead = append(j.dead, said)
		case wire.NodeAgentDown:
			j.down = append(j.down, said)
		case wire.NodeLeft:
			j.left = append(j.left, said)
		case wire.NodeSilent:
			j.silent = append(j.silent, said)
		case wire.NodeNoUDP:
			j.noUDP, j.udp = append(j.noUDP, said), word.Detail
		}
	}
}

func reporterWord(name string, e *NodeEvidence) *Word {
	for i := range e.Words {
		if e.Words[i].Reporter.Name == name {
			return &e.Words[i]
		}
	}
	return nil
}

// evident returns the verdict that follows from the present evidence. It uses last only to tell how
// long the node has had no agent.
func (j *nodeJudge) evident(e *NodeEvidence, last Verdict) Verdict {
	beating, stopped := j.beats.arrive(), j.beats.gone()
	lost := len(j.dead)+len(j.down)+len(j.silent) > 0
	lives := len(j.alive) > 0
	say := func(s State, reason, message string) Verdict {
		return Verdict{State: s, Reason: reason, Message: message}
	}

	switch {
	case e.Deleted:
		return say(Left, ReasonDeleted, "Its Node object is gone")
	case !beating && (e.Goodbye || len(j.left) > 0 && !lives && !lost):
		if j.unmanned(Left, last) {
			return j.noAgent()
		}
		return say(Left, ReasonGoodbye, "Its agent was shut down")

	case beating && !lives && len(j.noUDP) > 0 && independent(j.zoned, j.noUDP, j.dead, j.down, j.silent):
		return say(Isolated, ReasonGossipLost, j.blocked())
	case beating && lost && !lives && independent(j.zoned, j.dead, j.down, j.silent):
		return say(Isolated, ReasonGossipLost, j.tells()+j.failed("nodes'", "pods'")+
			". Check that the gossip port (7946 by default) is open between nodes, for TCP and UDP")
	case beating && lost:
		return j.suspicion()
	case beating:
		return say(Alive, ReasonBeating, "Its heartbeats arrive")

	case (lives || len(j.noUDP) > 0) && lost:
		return j.suspicion()
	case lives && !stopped:
		return say(Alive, ReasonGossiping, j.tells())
	case lives || len(j.noUDP) > 0:
		return say(Silent, ReasonBeatsLost, j.tells()+j.failed("pods'", "nodes'"))
	}
	return j.machine(last)
}

// machine judges a node whose agent neither sends heartbeats nor answers gossip.
func (j *nodeJudge) machine(last Verdict) Verdict {
	v := Verdict{Message: j.tells()}
	since := firstSeen(j.dead, j.silent)
	sign, doubt, again := "", false, time.Time{}
	if !since.IsZero() {
		sign, doubt, again = j.signs.lives(since, j.w.Now)
	}
	j.grown = timing.Earliest(j.grown, again)
	switch {
	// A machine that answers TCP isn't dead, whatever other reporters say.
	case len(j.down) > 0:
		v.State, v.Reason, v.Message = AgentDown, ReasonMachineAnswers, j.signs.why(v.Message)
	case sign != "" && independent(j.zoned, j.dead):
		v.State, v.Reason = Isolated, ReasonCutOff
		v.Message += "; but " + sign + ": the machine lives, and other nodes can't reach it. Check the network between nodes"
	case sign != "":
		v.State, v.Reason, v.Message = AgentDown, ReasonMachineAnswers, j.signs.why(v.Message+"; but "+sign)
	case doubt:
		return j.suspicion()
	case j.beats.over() && independent(j.zoned, j.dead):
		v.State, v.Reason, v.Proven = Dead, ReasonNothingAnswers, true
		v.Witnesses = append([]string{"beats"}, names(j.dead)...)
	case j.beats.over() && independent(j.zoned, j.dead, j.silent) && len(j.signs.gone(since)) > 0:
		gone := j.signs.gone(since)
		v.State, v.Reason, v.Proven = Dead, ReasonNothingAnswers, true
		v.Witnesses = append(append([]string{"beats"}, gone...), names(j.dead, j.silent)...)
		v.Message += "; no sign of life from: " + strings.Join(gone, ", ")
	case len(j.dead)+len(j.silent)+len(j.suspect) > 0:
		return j.suspicion()
	case j.beats.gone():
		v.State, v.Reason = Silent, ReasonBeatsLost
	case !j.beats.recorded && j.unmanned(Unknown, last):
		return j.noAgent()
	default:
		v.State, v.Reason, v.Message = Unknown, ReasonNobodyWatches, j.signs.why(v.Message)
	}
	return v
}

// missing returns true if two sources say that the node is gone: its heartbeats and a reporter, or reporters
// from two failure domains.
func (j *nodeJudge) missing() bool {
	return j.beats.over() && len(j.dead)+len(j.silent) > 0 || independent(j.zoned, j.dead, j.silent)
}

// unmanned returns true if the machine runs and has had no agent for longer than agentGrace. state is
// the state of such a node during that time.
func (j *nodeJudge) unmanned(state State, last Verdict) bool {
	if last.State == AgentDown && last.Reason == ReasonNoAgent {
		return !says(j.signs.kubelet, SaysGone)
	}
	if last.State != state {
		return false
	}
	due := last.Since.Add(agentGrace)
	if !j.signs.renewed(last.Since) {
		return false
	}
	if j.w.Now.Before(due) {
		j.grown = timing.Earliest(j.grown, due)
		return false
	}
	return true
}

// noAgent returns the verdict on a node whose machine runs without an agent.
func (j *nodeJudge) noAgent() Verdict {
	return Verdict{State: AgentDown, Reason: ReasonNoAgent,
		Message: j.signs.why("No agent works on this node, so Rollcall can't tell when it fails. Its kubelet is alive")}
}

// blocked returns the message for gossip that only gets through over TCP.
func (j *nodeJudge) blocked() string {
	port := j.udp
	if port == "" {
		port = "UDP port 7946"
	}
	return fmt.Sprintf("%s is blocked between nodes: the agent works, and %s. Open %s, and TCP on the same port, between all nodes",
		port, share(j.noUDP, j.reporters, "agents", "reaches it over TCP only", "reach it over TCP only"), port)
}

// failed returns the part of a message that says which network has failed and which one works. It is
// empty unless World.Apart is true.
func (j *nodeJudge) failed(network, other string) string {
	if !j.w.Apart {
		return ""
	}
	return fmt.Sprintf(": the %s network has failed there, and the %s has not", network, other)
}

// suspicion returns the verdict on a node if there is some evidence of a failure, but not enough.
func (j *nodeJudge) suspicion() Verdict {
	return Verdict{State: Suspect, Reason: ReasonFewWitnesses, Witnesses: names(j.dead, j.down, j.silent, j.suspect),
		Message: j.signs.why(j.tells() + "; that is not enough to call it dead")}
}

// tells describes what heartbeat servers and reporters say about the node.
func (j *nodeJudge) tells() string {
	b := "No healthy heartbeat server hears its agent"
	switch {
	case j.beats.arrive():
		b = "Its heartbeats arrive"
	case j.beats.gone():
		b = "Its heartbeats stopped"
	case j.beats.over() && j.beats.ended > 0:
		b = "Its heartbeats stopped, but only Suspect heartbeat servers say so"
	case j.beats.over():
		b = "The heartbeat servers that heard its agent don't answer either, and no other server hears it"
	}
	return b + "; " + j.gossip()
}

// gossip describes what the reporters say about the node.
func (j *nodeJudge) gossip() string {
	var l []string
	add := func(g []vote, one, many string) {
		if len(g) > 0 {
			l = append(l, share(g, j.reporters, "agents", one, many))
		}
	}
	add(j.dead, "gets no answer there, not even from ports that were open", "get no answer there, not even from ports that were open")
	add(j.down, "reaches the machine, but not its agent", "reach the machine, but not its agent")
	add(j.silent, "gets no answer from its agent, and can't tell whether the machine lives", "get no answer from its agent, and can't tell whether the machine lives")
	add(j.noUDP, "reaches its agent over TCP only", "reach its agent over TCP only")
	add(j.left, "saw its agent shut down", "saw its agent shut down")
	add(j.suspect, "suspects it", "suspect it")
	if len(j.alive) > 0 {
		l = append(l, fmt.Sprintf("%d of %d agents reach its agent", len(j.alive), j.reporters))
	}
	if len(l) == 0 {
		return fmt.Sprintf("none of the %d agents that watch it has sent a usable report", j.reporters)
	}
	return strings.Join(l, "; ")
}

// detected returns when the first evidence of the present failure was seen.
func (j *nodeJudge) detected(s State, last Verdict) time.Time {
	if s == Alive || s == Left || s == Unknown {
		return time.Time{}
	}
	if !last.Detected.IsZero() {
		return last.Detected
	}
	seen := firstSeen(j.dead, j.down, j.silent, j.suspect)
	if j.beats.over() {
		seen = timing.Earliest(seen, j.beats.stopped)
	}
	if seen.IsZero() {
		return j.w.Now
	}
	return seen
}
