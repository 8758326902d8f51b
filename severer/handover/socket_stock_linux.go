package handover

import (
	"net/netip"
	"os"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/rollcall-dev/rollcall/severer/sockets"
)

const (
	// maxSocketBatch is how many sockets a socketStock creates at a time, at most.
	maxSocketBatch = 128
	// socketShelfLife is how long a socketStock keeps the sockets that aren't needed.
	socketShelfLife = time.Second
)

// socketStock supplies new sockets in a pod's network namespace. Only a thread in that namespace can create them, and
// waiting for that thread takes longer than the rest of a handover. So the stock creates them in batches, which grow
// while the demand lasts.
type socketStock struct {
	namespace *os.File

	mu      sync.Mutex
	batches map[socketType]*socketBatch
}

type socketType struct{ family, kind int }

type socketBatch struct {
	size   int
	unused []int
	expiry *time.Timer
}

func newSocketStock(namespace *os.File) *socketStock {
	return &socketStock{namespace: namespace, batches: map[socketType]*socketBatch{}}
}

// take returns a descriptor that the caller must close.
func (s *socketStock) take(family, kind int) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	t := socketType{family, kind}
	b := s.batches[t]
	if b == nil {
		b = &socketBatch{expiry: time.AfterFunc(socketShelfLife, func() { s.expire(t) })}
		s.batches[t] = b
	}
	if len(b.unused) == 0 {
		b.expiry.Reset(socketShelfLife)
		if err := s.refill(b, t); len(b.unused) == 0 {
			return -1, err
		}
	}
	fd := b.unused[0]
	b.unused = b.unused[1:]
	return fd, nil
}

// takeTCP returns a socket that can reach an address.
func (s *socketStock) takeTCP(remote netip.AddrPort) (int, error) {
	if remote.Addr().Is4() {
		return s.take(unix.AF_INET, unix.SOCK_STREAM)
	}
	return s.take(unix.AF_INET6, unix.SOCK_STREAM)
}

func (s *socketStock) refill(b *socketBatch, t socketType) error {
	b.size = min(2*b.size+1, maxSocketBatch)
	return sockets.RunInNamespace(s.namespace, func() error {
		for range b.size {
			fd, err := unix.Socket(t.family, t.kind|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, 0)
			if err != nil {
				return os.NewSyscallError("socket", err)
			}
			b.unused = append(b.unused, fd)
		}
		return nil
	})
}

func (s *socketStock) expire(t socketType) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.discard(t)
}

func (s *socketStock) discard(t socketType) {
	if b := s.batches[t]; b != nil {
		b.expiry.Stop()
		for _, fd := range b.unused {
			unix.Close(fd)
		}
		delete(s.batches, t)
	}
}

// close closes the namespace and the unused sockets, because each would keep the pod's network alive.
func (s *socketStock) close() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	for t := range s.batches {
		s.discard(t)
	}
	return s.namespace.Close()
}
