package outcomes

import (
	"bytes"
	_ "embed"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"sync"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/rlimit"
)

//go:embed bpf/outcomes.o
var object []byte

// Counter is the eBPF program with its maps. One Counter serves all pods of a node. A nil Counter counts nothing.
type Counter struct {
	// problem is why the program isn't loaded.
	problem error
	kernel  struct {
		Program    *ebpf.Program `ebpf:"jump_to_count"`
		CopyFilter *ebpf.Program `ebpf:"copy_http1"`
		Copied     *ebpf.Map     `ebpf:"copied"`
		Servers    *ebpf.Map     `ebpf:"servers"`
		Conns      *ebpf.Map     `ebpf:"conns"`
		Streams    *ebpf.Map     `ebpf:"streams"`
		Probers    *ebpf.Map     `ebpf:"probers"`
		// The kernel empties JumpTable when it is closed, and Program then counts nothing.
		JumpTable *ebpf.Map `ebpf:"jump_table"`
		// ClockOffset is for tests.
		ClockOffset *ebpf.Variable `ebpf:"clock_offset"`
	}

	open openRequests

	mu     sync.Mutex
	lastID uint32
	// owners has the tap that owns each entry of the map Servers. A new pod can get an address before the old pod's tap
	// is closed. Closing the old tap must then leave the new pod's entry alone.
	owners  map[serverKey]*tap
	copiers map[serverKey]copiers
	// The program doesn't count requests from the addresses in the map Probers, which is the union of these two sets.
	observers        map[netip.Addr]bool
	kubeletAddresses map[netip.Prefix]bool
}

// Load loads the program. If the kernel refuses, the Counter has a Problem.
func Load() *Counter {
	c := &Counter{owners: map[serverKey]*tap{}, copiers: map[serverKey]copiers{}, kubeletAddresses: map[netip.Prefix]bool{}}
	// Without CAP_SYS_RESOURCE, raising the limit can fail. The present limit may still be enough, so go on.
	limitErr := rlimit.RemoveMemlock()
	spec, err := ebpf.LoadCollectionSpecFromReader(bytes.NewReader(object))
	if err == nil {
		err = setSignatures(spec)
	}
	if err == nil {
		err = spec.LoadAndAssign(&c.kernel, nil)
	}
	switch {
	case err != nil && limitErr != nil:
		c.problem = fmt.Errorf("before Linux 5.11, eBPF needs locked memory. Set LimitMEMLOCK=infinity for the container runtime: %w", err)
	case err != nil:
		c.problem = fmt.Errorf("the kernel refuses the eBPF program, which needs Linux 5.10: %w", err)
	}
	return c
}

// Problem returns why the Counter can't count, or nil.
func (c *Counter) Problem() error {
	if c == nil {
		return ErrTurnedOff
	}
	return c.problem
}

func (c *Counter) isLoaded() bool { return c != nil && c.problem == nil }

// Close frees the program and its maps. Close all taps first.
func (c *Counter) Close() error {
	if !c.isLoaded() {
		return nil
	}
	k := &c.kernel
	return errors.Join(k.Program.Close(), k.CopyFilter.Close(), k.Copied.Close(), k.Servers.Close(), k.Conns.Close(), k.Streams.Close(), k.Probers.Close(), k.JumpTable.Close())
}

// SetObservers sets the addresses of the pods that probe other pods. Their requests aren't counted.
func (c *Counter) SetObservers(observers map[netip.Addr]bool) error {
	if !c.isLoaded() {
		return nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	var err error
	for a := range c.observers {
		if p := netip.PrefixFrom(a, a.BitLen()); !observers[a] && !c.kubeletAddresses[p] {
			err = errors.Join(err, c.kernel.Probers.Delete(keyOfPrefix(p)))
		}
	}
	for a := range observers {
		if !c.observers[a] {
			err = errors.Join(err, c.addProber(netip.PrefixFrom(a, a.BitLen())))
		}
	}
	c.observers = observers
	return err
}

func (c *Counter) addProber(p netip.Prefix) error {
	return c.kernel.Probers.Put(keyOfPrefix(p), uint8(1))
}

func keyOfPrefix(p netip.Prefix) prefixKey {
	return prefixKey{Bits: uint32(128 - p.Addr().BitLen() + p.Bits()), Address: p.Addr().As16()}
}

func serverKeys(addresses []netip.Addr, ports []uint16) []serverKey {
	var keys []serverKey
	for _, address := range addresses {
		for _, port := range ports {
			keys = append(keys, serverKey{address.As16(), uint32(port)})
		}
	}
	return keys
}

// setServers makes the program count the requests of a target. An entry that the tap already has keeps its ID, and
// therefore its connections. The caller holds t.mu.
func (c *Counter) setServers(t *tap, target Target) (err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, p := range target.KubeletAddresses {
		if err := c.addProber(p); err != nil {
			return fmt.Errorf("add the kubelet's address to the eBPF map: %w", err)
		}
		c.kubeletAddresses[p] = true
	}
	wanted := serverKeys(target.Addresses, target.Ports)
	for key := range t.servers {
		if slices.Contains(wanted, key) {
			continue
		}
		delete(t.servers, key)
		if c.owners[key] == t {
			delete(c.owners, key)
			err = errors.Join(err, c.kernel.Servers.Delete(key))
		}
	}
	for _, key := range wanted {
		if err := c.putServer(t, key, target.DoErrorsFail); err != nil {
			return fmt.Errorf("add port %d to the eBPF map: %w", key.Port, err)
		}
	}
	return err
}

// putServer adds or changes one entry. A change loses what the program counts between its two system calls.
func (c *Counter) putServer(t *tap, key serverKey, doErrorsFail bool) error {
	var value server
	if c.owners[key] != t {
		c.lastID++
		value.ID = c.lastID
	} else if err := c.kernel.Servers.Lookup(key, &value); err != nil {
		return err
	} else if doErrorsFail == (value.DoErrorsFail != 0) {
		return nil
	}
	value.DoErrorsFail = 0
	if doErrorsFail {
		value.DoErrorsFail = 1
	}
	if err := c.kernel.Servers.Put(key, &value); err != nil {
		return err
	}
	c.owners[key], t.servers[key] = t, value.ID
	return nil
}
