package handover

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/rollcall-dev/rollcall/internal/severer/takeover"
)

// holders finds the process of a pod that holds a socket.
type holders struct {
	procDir string
	byInode map[uint32]descriptor
	// isFresh is true if byInode is from this round.
	isFresh   bool
	processes map[int]*takeover.Process
}

type descriptor struct{ process, number int }

// heldSocket is a copy of a server's socket.
type heldSocket struct {
	fd int
	// lifetime ends with the server's process. The pod may lose its network soon after that, so its clients must
	// get their resets first.
	lifetime context.Context
}

// copySocket returns takeover.ErrChanged if no process holds the socket. The caller holds roundMu.
func (p *pod) copySocket(inode uint32) (heldSocket, error) {
	h := &p.holders
	held, err := h.copyKnown(p.lifetime, inode)
	if !errors.Is(err, takeover.ErrChanged) || h.isFresh {
		return held, err
	}
	namespace, err := p.diag.NamespaceInode()
	if err != nil {
		return held, err
	}
	h.scan(namespace)
	return h.copyKnown(p.lifetime, inode)
}

func (h *holders) copyKnown(ctx context.Context, inode uint32) (heldSocket, error) {
	d, isKnown := h.byInode[inode]
	if !isKnown {
		return heldSocket{}, takeover.ErrChanged
	}
	if h.processes[d.process] == nil {
		opened, err := takeover.OpenProcess(ctx, d.process)
		if err != nil {
			return heldSocket{}, err
		}
		h.processes[d.process] = opened
	}
	fd, err := h.processes[d.process].Socket(d.number, inode)
	return heldSocket{fd, h.processes[d.process].Lifetime}, err
}

// scan reads the descriptors of the processes in a network namespace. Of several holders, it takes the one with
// the lowest ID. That is usually the primary process, which outlives its workers.
func (h *holders) scan(namespace uint64) {
	h.byInode, h.isFresh = map[uint32]descriptor{}, true
	maps.DeleteFunc(h.processes, func(_ int, p *takeover.Process) bool { return p.Lifetime.Err() != nil })
	for _, id := range slices.Backward(numbersIn(h.procDir)) {
		dir := filepath.Join(h.procDir, strconv.Itoa(id))
		if inodeOf(dir+"/ns/net", "net") != namespace {
			continue
		}
		for _, number := range numbersIn(dir + "/fd") {
			if inode := inodeOf(fmt.Sprint(dir, "/fd/", number), "socket"); inode != 0 {
				h.byInode[uint32(inode)] = descriptor{id, number}
			}
		}
	}
}

// numbersIn returns the sorted numbers that name the entries of a directory. A process that has ended has none.
func numbersIn(dir string) (numbers []int) {
	entries, _ := os.ReadDir(dir)
	for _, e := range entries {
		if n, err := strconv.Atoi(e.Name()); err == nil {
			numbers = append(numbers, n)
		}
	}
	slices.Sort(numbers)
	return numbers
}

// inodeOf reads a link such as "socket:[123]". It returns 0 for another kind, and for a link that is gone.
func inodeOf(link, kind string) uint64 {
	target, _ := os.Readlink(link)
	inode, _ := strconv.ParseUint(strings.TrimSuffix(strings.TrimPrefix(target, kind+":["), "]"), 10, 64)
	return inode
}
