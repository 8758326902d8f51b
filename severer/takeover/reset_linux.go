package takeover

import (
	"context"
	"errors"
	"time"

	"golang.org/x/sys/unix"

	"github.com/rollcall-dev/rollcall/severer/sockets"
)

const (
	// minScanInterval is the shortest time between two scans of a Resetter for the holders of sockets.
	minScanInterval = 100 * time.Millisecond
	// minQueueTime is how long a connection must have waited in an accept queue before a Resetter takes that queue.
	minQueueTime = time.Second
	// maxPeekSize limits what Peek returns.
	maxPeekSize = 64 << 10
)

// Resetter resets the connections of one network namespace through their own sockets. Unlike SOCK_DESTROY, that
// discards their unread bytes. It also works on kernels without SOCK_DESTROY, and for sockets that Take has cut off. Its
// methods must not be called concurrently.
type Resetter struct {
	procDir   string
	diag      *sockets.DiagConn
	holders   *Holders
	expiredAt time.Time
}

// NewResetter returns the Resetter of diag's namespace. procDir is the node's /proc.
func NewResetter(procDir string, diag *sockets.DiagConn) *Resetter {
	return &Resetter{procDir: procDir, diag: diag}
}

// Reset resets a connection. A connection in an accept queue has no descriptor yet, so Reset must
// accept it. The connections ahead of it, which have waited even longer, then get a reset too.
//
// Reset returns sockets.ErrSocketGone if it can't reach the socket now. A later call may succeed.
func (r *Resetter) Reset(ctx context.Context, s sockets.Socket) (err error) {
	if err := r.prepareHolders(); err != nil {
		return err
	}
	if s.Inode != 0 {
		err = r.resetAccepted(s)
	} else {
		err = r.resetQueued(ctx, s)
	}
	if errors.Is(err, ErrChanged) {
		return sockets.ErrSocketGone
	}
	return err
}

// Peek returns the first unread bytes of a connection, and leaves them to the application. It returns nil if it can't
// reach the socket, as in an accept queue.
func (r *Resetter) Peek(s sockets.Socket) (unread []byte) {
	if s.Inode == 0 || r.prepareHolders() != nil {
		return nil
	}
	held, err := r.holders.Find(s.Inode)
	if err != nil {
		return nil
	}
	_ = held.withCopy(func(fd int) error { // after an error, unread stays nil
		buffer := make([]byte, min(s.ReadQueue, maxPeekSize))
		n, _, err := unix.Recvfrom(fd, buffer, unix.MSG_PEEK|unix.MSG_DONTWAIT)
		if err == nil {
			unread = buffer[:n]
		}
		return err
	})
	return unread
}

func (r *Resetter) prepareHolders() error {
	if r.holders == nil {
		namespace, err := r.diag.NamespaceInode()
		if err != nil {
			return err
		}
		r.holders = NewHolders(r.procDir, namespace)
	}
	if now := time.Now(); now.Sub(r.expiredAt) >= minScanInterval {
		r.holders.Expire()
		r.expiredAt = now
	}
	return nil
}

func (r *Resetter) resetAccepted(s sockets.Socket) error {
	held, err := r.holders.Find(s.Inode)
	if err != nil {
		return err
	}
	return held.withCopy(func(fd int) (err error) {
		if IsCutOff(s) {
			err = bindToInterface(fd, 0) // otherwise the reset can't leave
		}
		disconnect(fd)
		return err
	})
}

// resetQueued resets queued connections for as long as s is among them.
func (r *Resetter) resetQueued(ctx context.Context, s sockets.Socket) error {
	for result := ErrChanged; ; result = nil {
		isOverdue := false
		err := r.diag.Refresh(ctx, []sockets.Socket{s}, func(s sockets.Socket) {
			// A socket that has sent nothing counts that time from its handshake.
			isOverdue = s.Inode == 0 && s.TCPInfo != nil && s.TCPInfo.TimeSinceLastSend >= minQueueTime
		})
		if err != nil {
			return err
		} else if !isOverdue {
			return result
		}
		if err := r.resetFirstInQueue(ctx, s); err != nil {
			return err
		}
	}
}

// resetFirstInQueue takes the longest queue that can have s. With SO_REUSEPORT, the kernel doesn't say which queue has a
// connection. But a process that works keeps its own queue short.
func (r *Resetter) resetFirstInQueue(ctx context.Context, s sockets.Socket) error {
	var longest sockets.Socket
	listeners := sockets.Query{LocalPort: s.Local.Port(), States: []sockets.State{sockets.Listen}, Families: []sockets.Family{s.Family()}}
	err := r.diag.List(ctx, listeners, func(l sockets.Socket) error {
		hasAddress := l.Local.Addr().IsUnspecified() || l.Local == s.Local
		if hasAddress && l.AcceptQueue().Length > longest.AcceptQueue().Length {
			longest = l
		}
		return nil
	})
	if err != nil {
		return err
	}
	listener, err := r.holders.Find(longest.Inode)
	if err != nil {
		return err
	}
	conn, err := Accept(listener)
	if err != nil {
		return err
	}
	return conn.Close()
}
