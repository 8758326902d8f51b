package takeover

import (
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/prometheus/procfs"
)

// maxSharingAge is how long Sharing may miss a process that has inherited a socket.
const maxSharingAge = 2 * time.Second

// Holders finds the processes that hold the sockets of one network namespace. A scan of all processes is expensive, so
// Holders scans at most once between two calls of Expire.
type Holders struct {
	procDir   string
	namespace uint64
	byInode   map[uint32]Socket
	// sharing lists all processes that hold a socket, by the socket's inode.
	sharing   map[uint32][]int
	isFresh   bool
	scannedAt time.Time
}

// NewHolders returns the Holders of the network namespace with the given inode. procDir is the node's /proc.
func NewHolders(procDir string, namespace uint64) *Holders {
	return &Holders{procDir: procDir, namespace: namespace}
}

// Expire allows another scan.
func (h *Holders) Expire() { h.isFresh = false }

// Find returns a descriptor of the socket with the given inode. It scans only if the last scan is out of date for that
// socket. It returns ErrChanged if no process holds the socket.
func (h *Holders) Find(inode uint32) (Socket, error) {
	if s, isKnown := h.byInode[inode]; isKnown && h.socketOf(s.process, s.number) == inode {
		return s, nil
	}
	h.scan()
	if s, isKnown := h.byInode[inode]; isKnown {
		return s, nil
	}
	return Socket{}, ErrChanged
}

// Sharing returns all processes that hold a socket.
func (h *Holders) Sharing(inode uint32) []int {
	if h.sharing[inode] == nil || time.Since(h.scannedAt) > maxSharingAge {
		h.scan()
	}
	return h.sharing[inode]
}

func (h *Holders) scan() {
	if h.isFresh {
		return
	}
	h.byInode, h.sharing, h.isFresh = map[uint32]Socket{}, map[uint32][]int{}, true
	h.scannedAt = time.Now()
	isInside := func(id int) bool { return inodeOf(fmt.Sprint(h.procDir, "/", id, "/ns/net"), "net") == h.namespace }
	for _, id := range numbersIn(h.procDir) {
		if !isInside(id) {
			continue
		}
		mainProcess := id
		for parent := h.parentOf(id); isInside(parent); parent = h.parentOf(parent) {
			mainProcess = parent
		}
		for _, number := range numbersIn(fmt.Sprint(h.procDir, "/", id, "/fd")) {
			if inode := h.socketOf(id, number); inode != 0 {
				h.byInode[inode] = Socket{MainProcess: mainProcess, process: id, number: number, inode: inode}
				h.sharing[inode] = append(h.sharing[inode], id)
			}
		}
	}
}

// socketOf returns the inode of a descriptor, or 0 if that is no socket.
func (h *Holders) socketOf(process, number int) uint32 {
	return uint32(inodeOf(fmt.Sprint(h.procDir, "/", process, "/fd/", number), "socket"))
}

// parentOf returns 0 for a process that has ended.
func (h *Holders) parentOf(id int) int { return readProcess(h.procDir, id, procfs.Proc.Stat).PPID }

// readProcess returns the zero value for a process that has ended.
func readProcess[T any](procDir string, id int, read func(procfs.Proc) (T, error)) (value T) {
	if fs, err := procfs.NewFS(procDir); err == nil {
		if process, err := fs.Proc(id); err == nil {
			value, _ = read(process)
		}
	}
	return value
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
