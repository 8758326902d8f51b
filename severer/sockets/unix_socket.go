package sockets

import (
	"encoding/binary"
	"fmt"
	"strings"
)

// Messages of the kernel, as in include/uapi/linux/unix_diag.h.
const (
	familyUnix, typeStream = 1, 1
	// A unix_diag_req has the fields family, protocol, padding, states, inode, attributes and cookie.
	unixRequestSize = 24
	// A unix_diag_msg has the fields family, type, state, padding, inode and cookie.
	unixMessageSize = 16

	attrUnixName, attrUnixPeer, attrUnixQueue = 0, 2, 3
	showUnixName, showUnixPeer, showUnixQueue = 0x1, 0x4, 0x8
)

// UnixSocket is a snapshot of a Unix stream socket that listens, or that an application has accepted. The kernel keeps
// no times and no counters for it.
type UnixSocket struct {
	// Path is that of the listener. An abstract name begins with "@".
	Path  string
	State State
	Inode uint32
	// Callers has the inodes of the other ends: one for a connection, and for a listener one for each connection in its
	// accept queue, the oldest first. An inode is 0 once its caller has closed the connection.
	Callers []uint32
}

func appendUnixRequest(b []byte, messageType, flags uint16, seq uint32) []byte {
	b = appendHeader(b, netlinkHeaderSize+unixRequestSize, messageType, flags, seq)
	b = append(b, familyUnix, 0, 0, 0)
	for _, word := range []uint32{1<<Listen | 1<<Established, 0, showUnixName | showUnixPeer | showUnixQueue, 0, 0} {
		b = binary.NativeEndian.AppendUint32(b, word)
	}
	return b
}

// parseUnixSocket reads a unix_diag_msg with its attributes. isUnixSocket is false for one that UnixSocket doesn't
// cover.
func parseUnixSocket(b []byte) (s UnixSocket, isUnixSocket bool, err error) {
	if len(b) < unixMessageSize {
		return s, false, fmt.Errorf("%w: %d bytes are no Unix socket", errMalformed, len(b))
	}
	s.State, s.Inode = State(b[2]), binary.NativeEndian.Uint32(b[4:])
	for rest := b[unixMessageSize:]; len(rest) > 0; {
		var kind uint16
		var value []byte
		if kind, value, rest, err = nextAttribute(rest); err != nil {
			return s, false, err
		}
		switch kind {
		case attrUnixName:
			s.Path = strings.ReplaceAll(strings.TrimRight(string(value), "\x00"), "\x00", "@")
		case attrUnixPeer, attrUnixQueue:
			for ; len(value) >= 4; value = value[4:] {
				s.Callers = append(s.Callers, binary.NativeEndian.Uint32(value))
			}
		}
	}
	return s, b[1] == typeStream && s.Path != "", nil
}
