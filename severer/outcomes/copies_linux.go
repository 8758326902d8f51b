package outcomes

import (
	"errors"
	"fmt"
	"net/netip"
	"os"

	"golang.org/x/sys/unix"
)

// FilterCopies attaches a filter to a packet socket. The socket then gets only the packets that may belong to HTTP/1.x
// on the given ports of a pod. The filter drops bare acknowledgements, the data of TLS and HTTP/2, and what
// the severer sends after Ignore. Call release when the socket is closed, or has got another filter.
func (c *Counter) FilterCopies(fd int, addresses []netip.Addr, ports []uint16) (release func(), err error) {
	if err := c.Problem(); err != nil {
		return nil, err
	}
	keys := serverKeys(addresses, ports)
	release = func() { _ = c.countCopiers(keys, -1) } // an entry that stays only costs memory
	err = c.countCopiers(keys, 1)
	if err == nil {
		err = os.NewSyscallError("setsockopt", unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_ATTACH_BPF, c.kernel.CopyFilter.FD()))
	}
	if err != nil {
		release()
		return nil, fmt.Errorf("attach the eBPF filter: %w", err)
	}
	return release, nil
}

// copiers are the sockets that need one key of the map Copied. id is the key's value.
type copiers struct {
	count int
	id    uint32
}

// countCopiers changes the reference count of each key, and keeps a key in the map Copied while its count is positive.
// Two sockets can need the same key, because an old and a new pod can have the same address for a moment.
func (c *Counter) countCopiers(keys []serverKey, change int) (err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, key := range keys {
		users, isKnown := c.copiers[key]
		if !isKnown {
			c.lastID++
			users.id = c.lastID
			err = errors.Join(err, c.kernel.Copied.Put(key, users.id))
		}
		users.count += change
		c.copiers[key] = users
		if users.count == 0 {
			delete(c.copiers, key)
			err = errors.Join(err, c.kernel.Copied.Delete(key))
		}
	}
	return err
}
