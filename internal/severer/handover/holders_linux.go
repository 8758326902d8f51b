package handover

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"strconv"
	"strings"

	"github.com/prometheus/procfs"

	"github.com/rollcall-dev/rollcall/internal/severer/sockets"
	"github.com/rollcall-dev/rollcall/internal/severer/takeover"
)

// holders finds the process of a pod that holds a socket.
type holders struct {
	procDir string
	byInode map[uint32]descriptor
	// sharing lists all processes that hold a socket, by the socket's inode.
	sharing map[uint32][]int
	// isFresh is true if byInode and sharing were filled in the current round.
	isFresh   bool
	processes map[int]*takeover.Process
}

// descriptor is an open file of a process. mainProcess is the first process of its container.
type descriptor struct{ process, mainProcess, number int }

// socketCopy is the severer's own descriptor for a socket of the server.
type socketCopy struct {
	fd int
	// lifetime ends with the server's container, and relays end with it. The pod may lose its network soon after the
	// container has ended, and a reset could then no longer reach the clients.
	lifetime context.Context
}

// connectionCopy is the socketCopy of a connection that the severer is about to take.
type connectionCopy struct {
	socketCopy
	// readers has the processes that must not run while the connection is taken.
	readers []int
}

// usualReadSize is how much most servers read at once. They get all of a smaller request, or none of it.
const usualReadSize = 4 << 10

// copyConnection copies the socket of a connection. It sets readers only if more than usualReadSize is unread, because
// a server that wakes could then read just a part of the request. The caller holds roundMu.
func (p *pod) copyConnection(s sockets.Socket) (copied connectionCopy, err error) {
	if s.ReadQueue > usualReadSize {
		if err := p.scanHolders(); err != nil {
			return copied, err
		}
		copied.readers = p.holders.sharing[s.Inode]
	}
	copied.socketCopy, err = p.copySocket(s.Inode)
	return copied, err
}

// copySocket copies a socket from a process that holds it. It tries the result of the last scan first, and scans again
// if that is out of date. It returns takeover.ErrChanged if no process holds the socket. The caller holds roundMu.
func (p *pod) copySocket(inode uint32) (socketCopy, error) {
	h := &p.holders
	copied, err := h.copyKnown(p.lifetime, inode)
	if !errors.Is(err, takeover.ErrChanged) || h.isFresh {
		return copied, err
	}
	if err := p.scanHolders(); err != nil {
		return copied, err
	}
	return h.copyKnown(p.lifetime, inode)
}

// scanHolders reads the descriptors of the pod's processes, at most once in each round. The caller holds roundMu.
func (p *pod) scanHolders() error {
	if p.holders.isFresh {
		return nil
	}
	namespace, err := p.diag.NamespaceInode()
	if err == nil {
		p.holders.scan(namespace)
	}
	return err
}

func (h *holders) copyKnown(ctx context.Context, inode uint32) (socketCopy, error) {
	d, isKnown := h.byInode[inode]
	if !isKnown {
		return socketCopy{}, takeover.ErrChanged
	}
	for _, id := range []int{d.process, d.mainProcess} {
		if h.processes[id] == nil {
			opened, err := takeover.OpenProcess(ctx, id)
			if err != nil {
				return socketCopy{}, err
			}
			h.processes[id] = opened
		}
	}
	fd, err := h.processes[d.process].Socket(d.number, inode)
	return socketCopy{fd: fd, lifetime: h.processes[d.mainProcess].Lifetime}, err
}

// scan reads the descriptors of the processes in a network namespace.
func (h *holders) scan(namespace uint64) {
	h.byInode, h.sharing, h.isFresh = map[uint32]descriptor{}, map[uint32][]int{}, true
	maps.DeleteFunc(h.processes, func(_ int, p *takeover.Process) bool { return p.Lifetime.Err() != nil })
	isInPod := func(id int) bool { return inodeOf(fmt.Sprint(h.procDir, "/", id, "/ns/net"), "net") == namespace }
	for _, id := range numbersIn(h.procDir) {
		if !isInPod(id) {
			continue
		}
		dir, mainProcess := fmt.Sprint(h.procDir, "/", id, "/fd/"), id
		for parent := h.parentOf(id); isInPod(parent); parent = h.parentOf(parent) {
			mainProcess = parent
		}
		for _, number := range numbersIn(dir) {
			if inode := inodeOf(dir+strconv.Itoa(number), "socket"); inode != 0 {
				h.byInode[uint32(inode)] = descriptor{id, mainProcess, number}
				h.sharing[uint32(inode)] = append(h.sharing[uint32(inode)], id)
			}
		}
	}
}

// parentOf returns 0 for a process that has ended.
func (h *holders) parentOf(id int) int {
	if fs, err := procfs.NewFS(h.procDir); err == nil {
		if process, err := fs.Proc(id); err == nil {
			stat, _ := process.Stat()
			return stat.PPID
		}
	}
	return 0
}

// numbersIn returns the numbers that name the entries of a directory. A process that has ended has none.
func numbersIn(dir string) (numbers []int) {
	entries, _ := os.ReadDir(dir)
	for _, e := range entries {
		if n, err := strconv.Atoi(e.Name()); err == nil {
			numbers = append(numbers, n)
		}
	}
	return numbers
}

// inodeOf returns the number in a link such as "socket:[123]". It returns 0 if the link is of another kind, or is gone.
func inodeOf(link, kind string) uint64 {
	target, _ := os.Readlink(link)
	inode, _ := strconv.ParseUint(strings.TrimSuffix(strings.TrimPrefix(target, kind+":["), "]"), 10, 64)
	return inode
}
