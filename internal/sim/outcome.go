package sim

import (
	"fmt"
	"slices"
	"time"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/controller/core/failover"
	"github.com/rollcall-dev/rollcall/internal/controller/core/judge"
	"github.com/rollcall-dev/rollcall/internal/controller/verdict"
)

type kindOf uint8

const (
	kindServer kindOf = iota
	kindNode
)

// lag is how long a fault may still be detected after it has ended, because reports take time.
const lag = 3 * time.Second

// own is Rollcall's name among the detectors.
const own = "Rollcall"

// fault is a real fault of a server or a node, whether or not it is detected.
type fault struct {
	kind       kindOf
	subject    int
	begin, end time.Duration            // end is -1 until it has ended
	required   bool                     // it should be detected
	machine    bool                     // the server's node is off
	found      map[string]time.Duration // when each detector found it

	// These are the server's clients when the fault began, and those that have left.
	victims, gone     int
	firstGone, allOut time.Duration // when the first and the last one left. -1: not yet
}

// matches reports whether a detector has found this fault if it reports the subject as failed now.
func (f *fault) matches(now time.Duration, kind kindOf, subject int) bool {
	return f.kind == kind && f.subject == subject && (f.end < 0 || now <= f.end+lag)
}

func (f *fault) String() string {
	until := "the end"
	if f.end >= 0 {
		until = fmt.Sprintf("%.3fs", f.end.Seconds())
	}
	return fmt.Sprintf("%s from %.3fs to %s", key{f.kind, f.subject}, f.begin.Seconds(), until)
}

// key names a server or a node.
type key struct {
	kind    kindOf
	subject int
}

func (k key) String() string {
	if k.kind == kindNode {
		return nodeName(k.subject)
	}
	return serverName(k.subject)
}

// tally counts the mistakes of one detector.
type tally struct {
	standing map[key]bool          // what the detector reports as failed
	wrong    map[key]time.Duration // healthy ones in standing, and since when the detector has reported them
	mistakes int
	mistaken time.Duration // how long the mistakes lasted, without those in wrong
	killed   int           // number of processes that it restarted
}

func newTally() *tally { return &tally{standing: map[key]bool{}, wrong: map[key]time.Duration{}} }

// total returns how long all mistakes have lasted until now.
func (t *tally) total(now time.Duration) time.Duration {
	sum := t.mistaken
	for _, since := range t.wrong {
		sum += now - since
	}
	return sum
}

// outcome compares what detectors report with the real faults, and checks the Properties.
type outcome struct {
	w       *world
	faults  []*fault
	tallies map[string]*tally
	changed time.Duration // when a fault last began or ended

	wrongNodes, wrongFailovers int
	offline, wrongOffline      int // clients marked offline, and those of them that could reach a server
	moves, twice               int
	peak                       float64
	brakes                     int

	out      []bool        // the servers that Rollcall has taken out of service
	serving  int           // number of healthy servers in service
	unserved time.Duration // when there last was no healthy server in service

	violations []string
	breached   map[Property]bool
	plot       *Plot // nil: nothing is drawn
}

func newOutcome(w *world) *outcome {
	return &outcome{
		w: w, tallies: map[string]*tally{own: newTally()}, serving: w.set.Servers, out: make([]bool, w.set.Servers), changed: -time.Hour, unserved: -time.Hour,
		breached: map[Property]bool{},
	}
}

// fault notes that a fault begins.
func (o *outcome) fault(kind kindOf, subject int, required bool) *fault {
	f := &fault{kind: kind, subject: subject, begin: o.w.now, end: -1, required: required, found: map[string]time.Duration{}, firstGone: -1, allOut: -1}
	o.faults = append(o.faults, f)
	o.changed = o.w.now
	if kind == kindServer {
		for _, c := range o.w.clients {
			if !c.agent && c.server == int32(subject) && c.state == clientOnline {
				c.victim = true
				f.victims++
			}
		}
		o.recount()
	}
	return f
}

// mended notes that a fault has ended.
func (o *outcome) mended(f *fault) {
	f.end, o.changed = o.w.now, o.w.now
	if f.kind == kindServer {
		for _, c := range o.w.clients {
			if c.server == int32(f.subject) {
				c.victim = false
			}
		}
		o.recount()
	}
}

// broken reports whether a server or node has a fault, or had one a moment ago.
func (o *outcome) broken(kind kindOf, subject int) bool {
	return slices.ContainsFunc(o.faults, func(f *fault) bool { return f.matches(o.w.now, kind, subject) })
}

// recount updates serving.
func (o *outcome) recount() {
	if o.serving == 0 {
		o.unserved = o.w.now
	}
	o.serving = 0
	for i := range o.w.servers {
		if !o.out[i] && !slices.ContainsFunc(o.faults, func(f *fault) bool { return f.kind == kindServer && f.subject == i && f.end < 0 }) {
			o.serving++
		}
	}
}

// unservedWithin reports whether there was a moment within the last d without a healthy server in service.
func (o *outcome) unservedWithin(d time.Duration) bool {
	return o.serving == 0 || o.w.now-o.unserved < d
}

// loaded is called when a server has accepted a client.
func (o *outcome) loaded(s *server) {
	if o.serving == 0 || len(o.w.clients) == 0 || o.changed < 0 {
		return
	}
	mean := float64(o.w.set.Clients) / float64(o.serving)
	n := len(s.sessions)
	if o.w.rollcall {
		n -= 2 * len(o.w.agents) / len(o.w.servers)
	}
	if mean >= 50 { // a smaller mean says little, because of random differences
		o.peak = max(o.peak, float64(n)/mean)
	}
}

// moved is called when a client has connected to another server than before.
func (o *outcome) moved(c *client, to *server) {
	now := o.w.now
	o.moves++
	c.moves++
	if c.moves == 2 {
		o.twice++
	}
	if c.moves > 1 && c.why == leftDirected && now-c.movedAt < 30*time.Second && o.changed < c.movedAt-lag && !o.broken(kindServer, int(c.server)) {
		o.breach(NotMovedTwice, fmt.Sprintf("a client had to leave %s within 30s, for %s", serverName(int(c.server)), to.name))
	}
	c.movedAt = now
	if !c.victim {
		return
	}
	c.victim = false
	for _, f := range slices.Backward(o.faults) {
		if f.kind == kindServer && f.subject == int(c.server) && f.gone < f.victims {
			if f.gone == 0 {
				f.firstGone = now
			}
			if f.gone++; f.gone == f.victims {
				f.allOut = now
			}
			return
		}
	}
}

// verdict notes what a detector reports about a server or node.
func (o *outcome) verdict(detector string, kind kindOf, subject int, failed bool) {
	now, t, k := o.w.now, o.tallies[detector], key{kind, subject}
	if failed == t.standing[k] {
		return
	}
	if !failed {
		delete(t.standing, k)
		if since, wrong := t.wrong[k]; wrong {
			t.mistaken += now - since
			delete(t.wrong, k)
		}
		return
	}
	t.standing[k] = true
	if !o.broken(kind, subject) {
		t.mistakes++
		t.wrong[k] = now
		if detector == own && kind == kindNode {
			o.wrongNodes++
		}
		return
	}
	for _, f := range o.faults {
		if _, known := f.found[detector]; !known && f.matches(now, kind, subject) {
			f.found[detector] = now
		}
	}
}

// judged records the verdicts in a decision of the controller that leads.
func (o *outcome) judged(r *judge.Result) {
	pop := r.Group(installation.Namespace, serversName)
	take := func(k key, v verdict.Verdict, failed bool) {
		if v.State == "" {
			return
		}
		if failed && !o.tallies[own].standing[k] {
			o.plot.note("detected", "%s is %s: %s", k, v.State, v.Message)
		}
		o.verdict(own, k.kind, k.subject, failed)
	}
	for i, s := range o.w.servers {
		v := pop.Judgement.Verdicts[s.name]
		take(key{kindServer, i}, v, v.State.IsFailed())
	}
	for i, a := range o.w.agents {
		v := r.Nodes.Verdicts[a.name]
		take(key{kindNode, i}, v, v.State == verdict.Dead)
	}
	o.plot.detected(len(o.tallies[own].standing) > 0)
	d, stopped := &pop.Decision, pop.Brake(r).Frozen
	o.plot.blocked(stopped, d.BlockedMessage)
	if stopped {
		o.brakes++
		if len(d.Moves)+len(d.ReadmitServers) > 0 {
			o.breach(BrakeHolds, "the controller moves clients")
		}
	}
}

func (o *outcome) drained(server int) {
	o.out[server] = true
	o.recount()
}

func (o *outcome) admitted(server int) {
	o.out[server] = false
	o.changed = o.w.now
	o.recount()
}

// ended is called when a Failover has ended.
func (o *outcome) ended(f *failoverObject) {
	outcome, word := failover.StateReason(f.object), ""
	if outcome == v1alpha1.ReasonMoved {
		word = "all moved"
	}
	o.plot.note(word, "Failover of %s ended: %s, %d clients moved", serverName(f.server), outcome, f.object.Status.Moved)
}

// mark notes that a step of the scenario begins.
func (o *outcome) mark(s *Step) {
	o.changed = o.w.now
	word := s.Verb + " " + s.Subject
	o.plot.note(word, "%s", word)
}

// breach notes the first time that a Property doesn't hold.
func (o *outcome) breach(p Property, how string) {
	if !o.breached[p] {
		o.breached[p] = true
		o.violations = append(o.violations, fmt.Sprintf("%.3fs: %s: %s", o.w.now.Seconds(), p, how))
	}
}
