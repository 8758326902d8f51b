package evidence

import (
	"maps"
	"time"

	"github.com/rollcall-dev/rollcall/internal/controller/verdict"
	"github.com/rollcall-dev/rollcall/internal/record"
)

const (
	// settle is how long ago a client must have left a healthy server to be ignored by a later
	// Failover. It is longer than it takes to detect a failure. So clients that leave on their
	// own just before the failure is detected count as moved by the Failover that follows.
	settle = 5 * time.Second
	// LeftWindow is how long a client's reason for leaving a server counts.
	LeftWindow = 5 * time.Second
	// forgetOrigin is how long clients that left an incarnation are remembered after the last
	// record that mentions it.
	forgetOrigin = time.Hour
	// forgetServer is how long a lost server is remembered: as long as the store keeps the
	// index of its sessions.
	forgetServer = record.SessionLeaseTTL
)

// server is the last known record of a server.
type server struct {
	record record.Server `snapshot:"record"`
	// live tells whether etcd still has the record. It last changed at the time changed.
	live    bool      `snapshot:"live"`
	changed time.Time `snapshot:"changed"`
	// registered is when this incarnation appeared. It is zero for the first snapshot.
	registered time.Time `snapshot:"registered"`
	written    time.Time `snapshot:"written"`   // when the record was last written
	writes     int       `snapshot:"writes"`    // how often the record was written
	takenOver  int       `snapshot:"takenOver"` // how many clients other servers had taken over when the record was written
	well       Baseline  `snapshot:"well"`
	wellFrom   int       `snapshot:"wellFrom"` // the value of writes when well.Clients was set
}

// Baseline is what a server held when it was last healthy.
type Baseline struct {
	Clients int `snapshot:"Clients"`
	// TakenOver counts the clients that other servers had taken over from it by then.
	TakenOver record.TakeoverCounts `snapshot:"TakenOver"`
}

// origin counts the clients that other servers have taken over from one incarnation.
type origin struct {
	total  record.TakeoverCounts `snapshot:"total"`
	growth []growth              `snapshot:"growth"` // the totals after each recent change, oldest first
	last   time.Time             `snapshot:"last"`
}

type growth struct {
	at    time.Time             `snapshot:"at"`
	total record.TakeoverCounts `snapshot:"total"`
}

// before is the total at an earlier time.
func (o *origin) before(at time.Time) record.TakeoverCounts {
	total := record.TakeoverCounts{}
	if o == nil {
		return total
	}
	for _, g := range o.growth {
		if g.at.After(at) {
			break
		}
		total = g.total
	}
	return total
}

// add counts more clients. at is zero if it isn't known when they moved.
func (o *origin) add(more record.TakeoverCounts, at, now time.Time) {
	o.total = o.total.Plus(more)
	o.growth = append(o.growth, growth{at: at, total: o.total})
	keep := now.Add(-max(settle, LeftWindow) - time.Second)
	for len(o.growth) > 1 && o.growth[1].at.Before(keep) {
		o.growth = o.growth[1:]
	}
}

// UpdateServers applies changes of the servers' records.
func (b *Book) UpdateServers(now time.Time, u record.WatchUpdate[string, record.Server]) {
	if u.Reset {
		for name, s := range b.servers {
			if _, ok := u.Put[name]; !ok {
				s.gone(now)
			}
		}
	}
	first := b.filled&fromServers == 0
	for name, latest := range u.Put { // first, because write needs the counts from all records
		b.count(name, latest, now, first)
	}
	for name, latest := range u.Put {
		b.write(name, latest, now, first)
	}
	for _, name := range u.Deleted {
		if s := b.servers[name]; s != nil {
			s.gone(now)
		}
	}
	maps.DeleteFunc(b.origins, func(_ string, o *origin) bool { return now.Sub(o.last) > forgetOrigin })
	b.arrived(now, fromServers, u.Reset)
}

func (s *server) gone(now time.Time) {
	if s.live {
		s.live, s.changed = false, now
	}
}

// count adds the clients that a server has taken over from others since its last record. They
// stay counted when the server restarts.
func (b *Book) count(name string, latest record.Server, now time.Time, first bool) {
	var before map[string]record.TakeoverCounts
	if s := b.servers[name]; s != nil && s.record.Incarnation == latest.Incarnation {
		before = s.record.Takeovers
	}
	at := now
	if first {
		at = time.Time{}
	}
	for from, t := range latest.Takeovers {
		o := b.origins[from]
		if o == nil {
			o = &origin{}
			b.origins[from] = o
		}
		o.last = now
		if grown := t.Since(before[from]); grown.Total() > 0 {
			o.add(grown, at, now)
		}
	}
}

// write replaces the record of a server.
func (b *Book) write(name string, latest record.Server, now time.Time, first bool) {
	s := b.servers[name]
	if s == nil {
		s = &server{}
		b.servers[name] = s
	}
	if !s.live {
		s.live, s.changed = true, now
	}
	fresh := s.record.Incarnation != latest.Incarnation
	s.record, s.written = latest, now
	s.writes++
	taken := b.Takeovers(latest.Incarnation)
	if fresh || !latest.CatchingUp { // a server that is behind still counts clients that left while it was stopped
		s.takenOver = taken.Total()
	}
	if !fresh {
		return
	}
	s.well, s.wellFrom = Baseline{Clients: latest.TotalSessions(), TakenOver: taken}, s.writes
	if s.registered = now; first {
		s.registered = time.Time{}
	}
}

// Takeovers counts the clients that other servers have taken over from an incarnation.
func (b *Book) Takeovers(incarnation string) record.TakeoverCounts {
	if o := b.origins[incarnation]; o != nil {
		return o.total
	}
	return record.TakeoverCounts{}
}

// Server is what is known about one server.
type Server struct {
	Record record.Server `snapshot:"Record"`
	// Known tells whether a record was ever seen, and Live whether etcd still has it.
	Known bool `snapshot:"Known"`
	Live  bool `snapshot:"Live"`
	// Registered is when its incarnation appeared. It is zero if that was before this
	// controller started.
	Registered time.Time `snapshot:"Registered"`
	// Changed is when Live last changed, and Written when the record was last written.
	Changed time.Time `snapshot:"Changed"`
	Written time.Time `snapshot:"Written"`
	// Well is what it held when it was last healthy.
	Well Baseline `snapshot:"Well"`
	// TakenOver counts the clients that other servers have taken over from its incarnation.
	TakenOver record.TakeoverCounts `snapshot:"TakenOver"`
	// Left is how many clients in the record other servers have taken over since the record was
	// written.
	Left int `snapshot:"Left"`
	// Moved is how many of its clients others have taken over within LeftWindow. LeftLate of
	// them reported late answers, and LeftBroken a broken connection.
	Moved      int `snapshot:"Moved"`
	LeftLate   int `snapshot:"LeftLate"`
	LeftBroken int `snapshot:"LeftBroken"`
	// Service tells that it isn't a heartbeat server. Such a server has no record. Package judge
	// makes one from its pod and its connections.
	Service bool `snapshot:"Service"`
}

// Lease tells whether etcd has the server's record.
func (s Server) Lease() verdict.LeaseState {
	switch {
	case !s.Known:
		return verdict.LeaseUnknown
	case s.Live:
		return verdict.LeaseLive
	default:
		return verdict.LeaseGone
	}
}

// Receives tells whether the server itself is ready for more clients.
func (s Server) Receives() bool { return s.Live && !s.Record.CatchingUp }

// Server is what is known about a server now.
func (b *Book) Server(now time.Time, name string) Server {
	s := b.servers[name]
	if s == nil {
		return Server{}
	}
	total := b.Takeovers(s.record.Incarnation)
	lately := total.Since(b.origins[s.record.Incarnation].before(now.Add(-LeftWindow)))
	return Server{
		Record: s.record, Known: true, Live: s.live, Changed: s.changed, Written: s.written,
		Registered: s.registered,
		Well:       s.well,
		TakenOver:  total,
		Left:       max(0, total.Total()-s.takenOver),
		Moved:      lately.Total(),
		LeftLate:   lately.Late, LeftBroken: lately.Broken,
	}
}

// Records are the records in etcd, by server.
func (b *Book) Records() map[string]record.Server {
	all := make(map[string]record.Server, len(b.servers))
	for name, s := range b.servers {
		if s.live {
			all[name] = s.record
		}
	}
	return all
}

// Servers is what is known about all servers now, in a new map.
func (b *Book) Servers(now time.Time) map[string]Server {
	all := make(map[string]Server, len(b.servers))
	for name := range b.servers {
		all[name] = b.Server(now, name)
	}
	return all
}

// Settle updates the baseline of a healthy server. If the server has written its record since
// the last call, the baseline is the record. Otherwise only TakenOver changes: it then includes
// the clients that left at least settle ago.
func (b *Book) Settle(now time.Time, name string) {
	s := b.servers[name]
	if s == nil || !s.live {
		return
	}
	inc := s.record.Incarnation
	if s.wellFrom != s.writes {
		s.well, s.wellFrom = Baseline{Clients: s.record.TotalSessions(), TakenOver: b.Takeovers(inc)}, s.writes
		return
	}
	if old := b.origins[inc].before(now.Add(-settle)); old.Total() > s.well.TakenOver.Total() {
		s.well.TakenOver = old
	}
}

// Empty notes that a lost incarnation has no sessions left.
func (b *Book) Empty(name, incarnation string) {
	if s := b.servers[name]; s != nil && !s.live && s.record.Incarnation == incarnation {
		s.record.Sessions, s.record.LateSessions = nil, nil
	}
}

// Forget removes servers that were lost long ago, unless exists says that they have a pod.
func (b *Book) Forget(now time.Time, exists func(server string) bool) {
	maps.DeleteFunc(b.servers, func(name string, s *server) bool {
		return !s.live && !exists(name) && now.Sub(s.changed) > forgetServer
	})
	standIns := map[string]bool{}
	for _, a := range b.assignments {
		for _, s := range a.Observers {
			standIns[s.Name] = true
		}
	}
	maps.DeleteFunc(b.authors, func(who string, _ author) bool { return b.beats[who] == nil && !standIns[who] })
}
