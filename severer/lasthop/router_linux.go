package lasthop

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"sync"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/rollcall-dev/rollcall/severer/sockets"
)

const (
	// MaxPort is the highest port that a Path uses.
	MaxPort = 1023
	// table is an arbitrary number. priority puts the rules right after the kernel's rule for the pod's own addresses.
	table, priority = 7265, 1
	// loopbackInterface is the index of lo in every network namespace.
	loopbackInterface = 1
	// ruleGrace is how long a rule outlasts its connection. The application's socket may send until the reset has reached
	// it.
	ruleGrace = 50 * time.Millisecond
)

var (
	errClosed = errors.New("the severer has left the pod")
	errNoPort = fmt.Errorf("the client's address has no free port up to %d", MaxPort)
)

// Router keeps the routing rules of one pod. It changes nothing in the pod until it is used. Its methods may be called
// concurrently.
type Router struct {
	namespace *os.File
	// rules counts the entries of paths.
	rules sync.WaitGroup

	mu     sync.Mutex
	handle *netlink.Handle
	// families has the IP versions for which the table has its route.
	families map[int]bool
	// paths has an entry for each rule.
	paths    map[ends]*Path
	lastPort uint16
	isClosed bool
}

// ends are the addresses of a connection.
type ends struct{ client, app netip.AddrPort }

// NewRouter returns the Router of a network namespace. The file must stay open until Close has returned.
func NewRouter(namespace *os.File) *Router {
	return &Router{namespace: namespace, families: map[int]bool{}, paths: map[ends]*Path{}}
}

// Prepare returns an error if the kernel can't route the answers from an application's address.
func (r *Router) Prepare(app netip.Addr) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.prepare(app)
}

func (r *Router) prepare(app netip.Addr) (err error) {
	family := familyOf(app)
	switch {
	case r.isClosed:
		return errClosed
	case r.families[family]:
		return nil
	case r.handle == nil:
		if r.handle, err = openHandle(r.namespace); err != nil {
			return err
		}
	}
	// Try a rule first. A kernel without rules has only one table, where the route would catch all of the pod's packets.
	own := netip.AddrPortFrom(app, 1)
	trial := ruleFor(ends{own, own})
	if err := errors.Join(r.addRule(trial), r.handle.RuleDel(trial)); err != nil {
		return fmt.Errorf("the kernel needs CONFIG_IP_MULTIPLE_TABLES and CONFIG_IPV6_MULTIPLE_TABLES: %w", err)
	}
	if err := r.handle.RouteReplace(localRoute(family)); err != nil {
		return fmt.Errorf("add a route to the pod: %w", err)
	}
	r.families[family] = true
	return nil
}

// Find returns the Path of an application's connection, or nil if that comes from a real client.
func (r *Router) Find(app, client netip.AddrPort) *Path {
	if client.Port() > MaxPort {
		return nil
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.paths[ends{client, app}]
}

// Close waits until all Paths are released, and then removes the table.
func (r *Router) Close() {
	r.mu.Lock()
	r.isClosed = true
	r.mu.Unlock()
	r.rules.Wait()
	for family := range r.families {
		_ = r.handle.RouteDel(localRoute(family)) // without a rule, the route has no effect
	}
	if r.handle != nil {
		r.handle.Close()
	}
}

// reserve gives a path the next free port, and its rule.
func (r *Router) reserve(p *Path) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if err := r.prepare(p.app.Addr()); err != nil {
		return err
	}
	for range MaxPort {
		r.lastPort = r.lastPort%MaxPort + 1
		e := ends{netip.AddrPortFrom(p.client, r.lastPort), p.app}
		if r.paths[e] != nil || r.lastPort == p.app.Port() {
			continue
		}
		if err := r.addRule(ruleFor(e)); err != nil {
			return err
		}
		r.rules.Add(1)
		r.paths[e], p.port = p, r.lastPort
		return nil
	}
	return errNoPort
}

// release takes the port from a path, and removes its rule after ruleGrace.
func (r *Router) release(p *Path) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if p.port == 0 {
		return
	}
	e := ends{netip.AddrPortFrom(p.client, p.port), p.app}
	p.port = 0
	time.AfterFunc(ruleGrace, func() {
		defer r.rules.Done()
		r.mu.Lock()
		defer r.mu.Unlock()
		_ = r.handle.RuleDel(ruleFor(e)) // a rule that stays matches no real connection, and its port's next Path removes it
		delete(r.paths, e)
	})
}

func (r *Router) addRule(rule *netlink.Rule) error {
	if err := r.handle.RuleAdd(rule); err != nil && !errors.Is(err, unix.EEXIST) {
		return fmt.Errorf("add a routing rule to the pod: %w", err)
	}
	return nil
}

// RemoveLeftovers removes the rules and routes of a process that has died. No Router may be in use in the namespace.
func RemoveLeftovers(namespace *os.File) error {
	handle, err := openHandle(namespace)
	if err != nil {
		return err
	}
	defer handle.Close()
	for _, family := range []int{unix.AF_INET, unix.AF_INET6} {
		// The kernel removes the first rule that matches. An error means that there is none left, or that there never was one.
		for hasMore := true; hasMore; {
			hasMore = handle.RuleDel(newRule(family)) == nil
		}
		_ = handle.RouteDel(localRoute(family)) // most pods have none
	}
	return nil
}

func openHandle(namespace *os.File) (handle *netlink.Handle, err error) {
	err = sockets.RunInNamespace(namespace, func() (err error) {
		handle, err = netlink.NewHandle(unix.NETLINK_ROUTE)
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("open the pod's routing tables: %w", err)
	}
	return handle, nil
}

func newRule(family int) *netlink.Rule {
	rule := netlink.NewRule()
	rule.Family, rule.Table, rule.Priority, rule.IPProto = family, table, priority, unix.IPPROTO_TCP
	return rule
}

func ruleFor(e ends) *netlink.Rule {
	rule := newRule(familyOf(e.app.Addr()))
	rule.Dst = netlink.NewIPNet(e.client.Addr().AsSlice())
	rule.Sport, rule.Dport = netlink.NewRulePortRange(e.app.Port(), e.app.Port()), netlink.NewRulePortRange(e.client.Port(), e.client.Port())
	return rule
}

func localRoute(family int) *netlink.Route {
	size := net.IPv6len
	if family == unix.AF_INET {
		size = net.IPv4len
	}
	everything := &net.IPNet{IP: make(net.IP, size), Mask: make(net.IPMask, size)}
	return &netlink.Route{Table: table, Type: unix.RTN_LOCAL, Scope: netlink.SCOPE_HOST, LinkIndex: loopbackInterface, Dst: everything}
}

func familyOf(a netip.Addr) int {
	if a.Is4() {
		return unix.AF_INET
	}
	return unix.AF_INET6
}
