// Package plan decides which clients move from which server to which others, and how fast. It uses the
// verdicts of package verdict and the load of the servers. Like that package, it has no clock, no
// random numbers and no I/O.
//
// A move takes clients from one server and gives them to others, the receivers. Each move becomes a
// Failover.
//
//   - Clients leave a server that is Overloaded or Dead, if the receivers have enough free capacity.
//     Otherwise they stay, and an overloaded server refuses new clients for a while.
//   - An Overloaded server that can't refuse clients (Policy.Stay) stays in service if the other servers
//     would otherwise be busier than Policy.MaxLoad.
//   - While clients move, Adjust adapts the pace to the receivers. The move pauses while failover is
//     stopped and while a receiver is slow. A move that only evens the load also pauses while clients
//     leave a failed server.
//   - A server that fails too often (verdict.Verdict.SuppressedUntil) stays out of service after it has
//     recovered, and receives no clients. It comes back earlier if no other server is in service, or if
//     clients of another server can't move without it.
//   - A server that is new or back in service gets its share of the clients, whatever the reason was
//     for its absence. The pace is slow at first.
//   - In the mode Automatic, and only while no server has failed, Rollcall evens the load if it has
//     been uneven for RebalanceAfter. Servers that can't tell their clients to move lose their surplus
//     connections instead, if Policy.Spread allows it.
package plan

import (
	"time"

	"github.com/rollcall-dev/rollcall/internal/controller/verdict"
)

// Mode tells whether Rollcall moves clients (Automatic), only records what it would do (Advise), or
// does nothing (Off).
type Mode string

// The values of Mode. The API has the same ones.
const (
	Automatic Mode = "Automatic"
	Advise    Mode = "Advise"
	Off       Mode = "Off"
)

// Policy has the settings for moves.
type Policy struct {
	Mode Mode `snapshot:"Mode"`
	// MaxServers returns how many of all servers may be out of service at once, without those that
	// failed long ago. One server may always be out of service. Nil: 10 %.
	MaxServers func(total int) int
	// Rate is how many clients move per second at the beginning, in all moves together. Zero:
	// DefaultRate.
	Rate float64 `snapshot:"Rate"`
	// AnswerTime is the longest time in which a healthy server answers. Zero:
	// verdict.DefaultAnswerTime. A receiver that needs half of it is slow.
	AnswerTime time.Duration `snapshot:"AnswerTime"`
	// Stay is true if healthy servers can't tell their clients to move. Then clients only leave failed
	// servers: none move to a server that is back in service, or to even the load.
	Stay bool `snapshot:"Stay"`
	// Spread has the settings for closing surplus connections if Stay is true.
	Spread Spread `snapshot:"Spread"`
	// MaxLoad is the highest Server.Load, in percent, that the other servers may reach if an Overloaded
	// server goes out of service. It only applies if Stay is true. Zero: DefaultMaxLoad.
	MaxLoad int `snapshot:"MaxLoad"`
	// RestartAfter is how long a server must have been Overloaded until its process is restarted. The
	// server must be out of service, or stay in service because of MaxLoad. Zero: never.
	RestartAfter time.Duration `snapshot:"RestartAfter"`
	// Memory is the Memory of the last Decision.
	Memory Memory `snapshot:"Memory"`
}

// Memory is what the next decision needs from the ones before.
type Memory struct {
	// Uneven is when the load became uneven, and Even is when it became even. At most one of them is
	// set. Both are zero if a server has failed. Rebalanced is when clients last moved to even the load.
	// With Policy.Spread, it is when they last moved for any reason. Zero: never.
	Uneven     time.Time `snapshot:"Uneven"`
	Even       time.Time `snapshot:"Even"`
	Rebalanced time.Time `snapshot:"Rebalanced"`
	// Attempts is how often surplus connections were closed without much effect. Over is how far above
	// the mean the busiest server was when they were last closed, relative to the mean.
	Attempts int     `snapshot:"Attempts"`
	Over     float64 `snapshot:"Over"`
	// Returning is when clients last moved to a server that was back in service. Zero: never.
	Returning time.Time `snapshot:"Returning"`
	// Shaken is true from the failure of a server, or from a stop of failover, until the load is even
	// again.
	Shaken bool `snapshot:"Shaken"`
	// Came has the servers that were out of service and haven't got their share of clients since. The
	// value is when a server came back. Zero: it is still out. Each decision makes a new map.
	Came map[string]time.Time `snapshot:"Came"`
	// Busy is the load that last kept a failed server in service.
	Busy Load `snapshot:"Busy"`
}

func (p Policy) withDefaults() Policy {
	if p.Rate <= 0 {
		p.Rate = DefaultRate
	}
	if p.AnswerTime <= 0 {
		p.AnswerTime = verdict.DefaultAnswerTime
	}
	if p.MaxLoad <= 0 {
		p.MaxLoad = DefaultMaxLoad
	}
	if p.MaxServers == nil {
		p.MaxServers = func(total int) int { return total / 10 }
	}
	return p
}

// Server is the state of one server.
type Server struct {
	Name        string          `snapshot:"Name"` // "namespace/pod"
	Incarnation string          `snapshot:"Incarnation"`
	Address     string          `snapshot:"Address"`  // where clients reach it. Empty: not known, so it can't receive clients.
	Sessions    int             `snapshot:"Sessions"` // how many clients it has
	Capacity    int             `snapshot:"Capacity"` // how many clients it can have. Zero: not known.
	Load        int             `snapshot:"Load"`     // how busy it is, in percent. Zero: low, or not known.
	Verdict     verdict.Verdict `snapshot:"Verdict"`
	// FailedNode is its node, if that is dead, cut off or frozen. All its servers count as one for
	// Policy.MaxServers.
	FailedNode string `snapshot:"FailedNode"`
	// Exempt is true if the server is starting, terminating, or exempt by annotation. No clients move
	// from or to it.
	Exempt bool `snapshot:"Exempt"`
	// Astray is true if clients would reconnect to this server, because its Service doesn't select the
	// label that takes pods out of service. No clients move from it.
	Astray bool `snapshot:"Astray"`
	// Out is true if a Failover has taken the server out of service, and it isn't back yet.
	Out bool `snapshot:"Out"`
	// Drained is true if a person has taken the server out of service, and the Failover for this still
	// exists. Then it only comes back when the person wants it.
	Drained bool `snapshot:"Drained"`
	// Returned is true if the server is back in service after a Failover, and hasn't got its share of
	// clients yet.
	Returned bool `snapshot:"Returned"`
	// Advised is true if the mode is Advise and a Failover for the present failure exists already.
	Advised bool `snapshot:"Advised"`
	// QueueDelay is how long the server's work queue delays requests, according to the server. Answer is
	// the median answer time that observers measure. Zero: not known.
	QueueDelay time.Duration `snapshot:"QueueDelay"`
	Answer     time.Duration `snapshot:"Answer"`
	// Shedding is true while the server is told to refuse new clients.
	Shedding bool `snapshot:"Shedding"`
	// Newest is true if the pod has the newest revision. During a rollout, clients move to these pods
	// first, because the others will be replaced soon.
	Newest bool `snapshot:"Newest"`
	// Runs is true if the process runs and hasn't restarted since the server was last Alive.
	Runs bool `snapshot:"Runs"`
	// Replacing is true while the server starts for the first time, or is about to end.
	Replacing bool `snapshot:"Replacing"`
}

// Active is a Failover that is in progress.
type Active struct {
	Name   string `snapshot:"Name"`   // the name of the Failover
	Server string `snapshot:"Server"` // the server that clients leave
	Reason string `snapshot:"Reason"`
	// Started is when this controller created or first saw the Failover.
	Started time.Time `snapshot:"Started"`
	// Waits is true if no client has moved yet, because the receivers are full or failover is stopped.
	Waits bool `snapshot:"Waits"`
	// Pending is how many clients are still to arrive at Targets. Zero: not known.
	Pending int      `snapshot:"Pending"`
	Targets []Target `snapshot:"Targets"`
	// Pace is the result of the last call of Adjust.
	Pace Pace `snapshot:"Pace"`
}

// Target is a receiver. It gets clients in proportion to its Weight.
type Target struct {
	Server  string `snapshot:"Server"`
	Address string `snapshot:"Address"`
	Weight  int    `snapshot:"Weight"`
}

// Move is a decision to move clients away from a server. It becomes a Failover.
type Move struct {
	Server      string `snapshot:"Server"`
	Incarnation string `snapshot:"Incarnation"`
	Reason      string `snapshot:"Reason"`   // a FailoverReason of the API
	Evidence    string `snapshot:"Evidence"` // why, in words
	Clients     int    `snapshot:"Clients"`  // how many clients the server has
	// Count is how many clients move. Zero: all of them, and the server goes out of service.
	Count int `snapshot:"Count"`
	// Keep is how many connections the server keeps, if the severer closes the surplus. Then Count is the
	// most that it may close. Zero: the server tells its clients to move.
	Keep    int      `snapshot:"Keep"`
	Targets []Target `snapshot:"Targets"`
	// Rate is how many clients move per second, and FirstWave how many move at once at the beginning.
	Rate      float64   `snapshot:"Rate"`
	FirstWave int       `snapshot:"FirstWave"`
	Detected  time.Time `snapshot:"Detected"` // when the first evidence of the failure was seen
	// AdviseOnly is true if the Failover is only a record, and no client moves.
	AdviseOnly bool `snapshot:"AdviseOnly"`
}

// Decision is what to do now.
type Decision struct {
	Moves []Move `snapshot:"Moves"`
	// Readmit are the servers to put back in service.
	Readmit []string `snapshot:"Readmit"`
	// Relief are failed servers that must get clients for now, although a Failover takes them out of service.
	Relief []string `snapshot:"Relief"`
	// Restart is the server whose process should be restarted. It is out of service, or stays in service
	// because of Policy.MaxLoad. Empty: none.
	Restart string `snapshot:"Restart"`
	// Blocked explains what isn't done now, and why. Empty: everything is done.
	Blocked string `snapshot:"Blocked"`
	// NoHeadroom is true if clients of a failed server stay there, because the receivers don't have
	// enough free capacity, or would be busier than Policy.MaxLoad.
	NoHeadroom bool `snapshot:"NoHeadroom"`
	// Shed are the servers that should refuse new clients now. All others should accept them.
	Shed []Shed `snapshot:"Shed"`
	// Balance is for the condition Balanced. It is empty without Policy.Spread.
	Balance Balance `snapshot:"Balance"`
	// Memory is for Policy.Memory of the next decision.
	Memory Memory `snapshot:"Memory"`
	// Next is when to decide again if nothing changes before. Zero: never.
	Next time.Time `snapshot:"Next"`
}

// Shed tells a server to refuse new clients and to keep the ones it has.
type Shed struct {
	Server      string `snapshot:"Server"`
	Incarnation string `snapshot:"Incarnation"`
	// RetryAfter is the shortest time after which a refused client may connect again. Each client gets a
	// random time of up to twice that, so that they don't come all at once.
	RetryAfter time.Duration `snapshot:"RetryAfter"`
	Why        string        `snapshot:"Why"`
}
