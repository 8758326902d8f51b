package failover

import (
	"fmt"
	"time"

	"github.com/rollcall-dev/rollcall/api/v1alpha1"
	"github.com/rollcall-dev/rollcall/internal/controller/core/cluster"
	"github.com/rollcall-dev/rollcall/internal/controller/verdict"
	"github.com/rollcall-dev/rollcall/internal/timing"
)

const (
	// arriveWithin is how long a server must have had no connections before its Failover ends.
	// Until its Services stop routing to it, clients can come back.
	arriveWithin = 5 * time.Second
	// settleWithin is how old the counts of the other servers may be when the Failover begins.
	// From then on, severers count more often.
	settleWithin = 3 * time.Second
	// countWithin is how long a person's drain waits for the first count of connections.
	countWithin = 10 * time.Second
)

// Service counts the connections of servers that aren't heartbeat servers, as the severers on
// their nodes report them. Such a server can't tell its clients to reconnect, and the clients
// don't say where they were before.
type Service struct {
	// Left is how many connections the server has, and below 0 if that isn't known. Elsewhere is
	// how many the other servers have.
	Left, Elsewhere int
}

// Counts are what a leader remembers of these connections.
type Counts struct {
	// Known tells whether the other fields are set.
	Known bool `snapshot:"Known"`
	// Elsewhere is how many connections the other servers had before the Failover. Least is the
	// lowest number that the server itself has had.
	Elsewhere int `snapshot:"Elsewhere"`
	Least     int `snapshot:"Least"`
	// Emptied is when the server lost its last connection, and zero while it has some. Progress
	// is when Least last fell. While the Failover is paused, the severer gets no orders, or Rollcall
	// leaves connections open on purpose, Progress is the current time.
	Emptied  time.Time `snapshot:"Emptied"`
	Progress time.Time `snapshot:"Progress"`
}

// closed is how many connections the severer has closed.
func (f Facts) closed() int {
	if f.Severed == nil {
		return 0
	}
	return int(f.Severed.Connections)
}

// left is how many connections the server has, and below 0 if that isn't known.
func (s Step) left(f Facts) int {
	switch d := f.Severed; {
	case !f.Server.Known || f.Server.Record.Incarnation != s.Memory.Incarnation:
		return 0 // they ended with their pod
	case s.Status.Sever != nil && d != nil && d.Port != 0 && f.State != verdict.Dead:
		return int(d.Remaining)
	}
	return f.Service.Left
}

// connections counts the server's connections until none is left. New connections of the other
// servers count as moved, up to the number that this server has lost.
func (s Step) connections(fo *v1alpha1.Failover, f Facts) Step {
	c, left := &s.Memory.Counts, s.left(f)
	if left < 0 && s.Memory.Clients == 0 && f.closed() == 0 && s.Status.Moved == 0 && f.NodeSweep.Failover == "" {
		return s.uncounted(fo, f)
	}
	// Clients may have come since the connections were last counted.
	clients := max(s.Memory.Clients, left+f.closed())
	crowd := clients > s.Memory.Clients
	s.Memory.Clients = clients
	young := f.Now.Sub(s.Memory.Began) < settleWithin && f.closed() == 0 && s.Status.Moved == 0
	if !c.Known || young {
		c.Elsewhere = f.Service.Elsewhere - int(s.Status.Moved)
	}
	// A connection that opens and closes, like that of a probe, is no progress.
	if fewer := left >= 0 && (left < c.Least || c.Least < 0); !c.Known || fewer || crowd {
		c.Least, c.Progress = left, f.Now
	}
	// While the API server is down, the severer gets no orders.
	unheard := s.Status.Sever != nil && f.Now.Sub(s.Status.Sever.RenewedAt.Time) > v1alpha1.SeverOrderGood
	if unheard || s.Memory.Pace.PauseReason != "" || s.spares(f) {
		c.Progress = f.Now
	}
	c.Known = true
	if left != 0 {
		c.Emptied = time.Time{}
	} else if c.Emptied.IsZero() {
		c.Emptied = f.Now
	}

	gone := 0
	switch {
	case left >= 0:
		gone = max(0, clients-left)
	case f.State == verdict.Dead || f.NodeSweep.Failover != "":
		gone = clients
	}
	moved := max(int(s.Status.Moved), min(gone, f.Service.Elsewhere-c.Elsewhere))
	if moved > int(s.Status.Moved) {
		if s.Status.Moved == 0 {
			s.Status.FirstMovedAt = new(cluster.APIMicroTime(f.Now))
		}
		s.Memory.Grown = f.Now
	}
	pending := left
	if left < 0 {
		pending = max(0, clients-moved)
	}
	severed := min(moved, f.closed())
	s.Status.Moved, s.Status.Pending = int32(moved), int32(pending)
	s.Status.MovedBy = v1alpha1.MovedBy{Severed: int32(severed), OwnTimeout: int32(moved - severed)}

	if f.NodeSweep.Failover != "" && f.State != verdict.Alive {
		return s.followNode(fo, f)
	}

	deadline := c.Progress.Add(MinDeadline)
	switch over := f.Now.Sub(timing.Latest(c.Emptied, s.Memory.Grown, s.Memory.Began)) >= arriveWithin; {
	case left == 0 && over:
		return s.end(fo, f, v1alpha1.ReasonMoved, fmt.Sprintf(
			"The server has no connections left. It had %d: the severer closed %d, and the other servers gained %d.", clients, f.closed(), moved))
	case left < 0 && f.State == verdict.Dead && clients > 0 && pending == 0 && over:
		return s.end(fo, f, v1alpha1.ReasonMoved, fmt.Sprintf("The other servers gained %d connections, as many as the failed server had.", moved))
	case faulty(fo) && f.State == verdict.Alive:
		return s.end(fo, f, v1alpha1.ReasonRecovered, fmt.Sprintf("The server answers again and keeps its clients. Connections left: %d.", pending))
	case !f.Now.Before(deadline) && left < 0:
		reason := v1alpha1.ReasonTimedOut
		if f.State == verdict.Dead { // pending is only the difference of two estimates
			reason = v1alpha1.ReasonNotCounted
		}
		return s.end(fo, f, reason, fmt.Sprintf(
			"Connections left when last counted: %d. No severer has reported from the server's node for %v.", pending, MinDeadline))
	case !f.Now.Before(deadline):
		return s.end(fo, f, v1alpha1.ReasonTimedOut, fmt.Sprintf("Connections left: %d. None closed in the last %v%s.", pending, MinDeadline, f.why()))
	}
	s.After = min(lookAgain, deadline.Sub(f.Now))
	return s.pace(fo, f).sever(fo, f)
}

// followNode ends together with the sweep of the server's node. The server's own severer can't count anything.
func (s Step) followNode(fo *v1alpha1.Failover, f Facts) Step {
	const failed = "The server's node has failed. "
	sweep := f.NodeSweep
	switch {
	case !sweep.Done:
		s.Memory.Counts.Progress, s.Status.Sever, s.After = f.Now, nil, lookAgain
		s.state(fo, f, v1alpha1.ReasonMoving, failed+"Failover "+sweep.Failover+" closes the connections to all its pods.")
		return s
	case sweep.Gaps != "":
		return s.end(fo, f, v1alpha1.ReasonNotCounted, failed+"Failover "+sweep.Failover+" may have missed connections. "+sweep.Gaps)
	}
	s.Status.Pending, s.Status.MovedBy = 0, v1alpha1.MovedBy{Severed: s.Status.Moved}
	return s.end(fo, f, v1alpha1.ReasonMoved, failed+"Failover "+sweep.Failover+" has closed the connections to all its pods, and counts them.")
}

// uncounted handles a server whose connections were never counted. A person's drain ends soon,
// because waiting doesn't help. After a failure, the server may still recover, or a severer start.
func (s Step) uncounted(fo *v1alpha1.Failover, f Facts) Step {
	wait := countWithin
	if faulty(fo) {
		wait = MinDeadline
	}
	switch left := s.Memory.Began.Add(wait).Sub(f.Now); {
	case faulty(fo) && f.State == verdict.Alive:
		return s.end(fo, f, v1alpha1.ReasonRecovered, "The server answers again and keeps its clients.")
	case left > 0:
		s.After = min(lookAgain, left)
		return s.pace(fo, f).sever(fo, f)
	}
	message := "The server gets no new connections."
	if !f.Sever.Out {
		message = "Services still route new connections to the server."
	}
	unknown := " How many it still has is unknown, because no severer reports from its node (Helm value agent.sever.enabled)."
	if f.State == verdict.Dead {
		unknown = " How many clients it had is unknown, because no severer reports from its node. If the node is off, they reconnect after their own timeout."
	}
	return s.end(fo, f, v1alpha1.ReasonNotCounted, message+unknown)
}

// why says what keeps the severer from closing connections. It is empty if that isn't clear.
func (f Facts) why() string {
	switch {
	case !f.State.IsFailed():
		return ", and Rollcall closes none while the server answers"
	case f.Sever.Node == "":
		return ": its pod is being deleted"
	case !f.Sever.Policy.Severs():
		return ". To have them closed, set servers.failover.sever.mode to " + string(v1alpha1.SeverPaced)
	case !f.Sever.Out:
		return ": Services still route new connections to the server"
	case f.Severed == nil:
		return ": no severer has acted on its node (Helm value agent.sever.enabled)"
	case f.Sever.Progresses:
		return ": the server is slow, but finishes their requests"
	}
	return ""
}
