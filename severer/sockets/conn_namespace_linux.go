package sockets

import (
	"errors"
	"fmt"
	"os"

	"golang.org/x/sys/unix"
)

// NamespaceInode returns the inode number of the connection's network namespace. /proc/PID/ns/net has the
// same number for each process in that namespace.
func (c *DiagConn) NamespaceInode() (uint64, error) {
	ns, err := c.openNamespace()
	if err != nil {
		return 0, err
	}
	defer closeFiles(ns)
	var stat unix.Stat_t
	if err := unix.Fstat(int(ns.Fd()), &stat); err != nil {
		return 0, fmt.Errorf("look at the network namespace: %w", err)
	}
	return stat.Ino, nil
}

// ListConntrack calls visit for every entry in the conntrack table of the connection's network namespace. The
// kernel searches a table of the whole node for that.
func (c *DiagConn) ListConntrack(visit func(ConntrackEntry)) error {
	ns, err := c.openNamespace()
	if err != nil {
		return err
	}
	defer closeFiles(ns)
	table, err := OpenConntrack(ns)
	if err != nil {
		return err
	}
	return errors.Join(table.List(visit), table.Close())
}

// RunInNamespace runs f on a thread in the connection's network namespace.
func (c *DiagConn) RunInNamespace(f func() error) error {
	ns, err := c.openNamespace()
	if err != nil {
		return err
	}
	defer closeFiles(ns)
	return RunInNamespace(ns, f)
}

func (c *DiagConn) openNamespace() (*os.File, error) {
	c.lock()
	defer c.unlock()
	fd, err := unix.IoctlRetInt(c.fd, unix.SIOCGSKNS)
	if err != nil {
		return nil, fmt.Errorf("open the network namespace of a socket: %w", translateKernelError(err))
	}
	return os.NewFile(uintptr(fd), "network namespace"), nil
}
