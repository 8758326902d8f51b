package hungprocess

import (
	"bytes"
	"os"
	"strings"

	"golang.org/x/sys/unix"
)

// isTCPSocket reports whether a link in /proc/PID/fd leads to a TCP socket.
func isTCPSocket(link string) bool {
	// Follow only links to sockets, because a file may be on a file system that hangs.
	if target, _ := os.Readlink(link); !strings.HasPrefix(target, "socket:") {
		return false
	}
	var protocol [32]byte
	n, err := unix.Getxattr(link, "system.sockprotoname", protocol[:])
	return err == nil && bytes.Contains(protocol[:n], []byte("TCP")) // also TCPv6 and MPTCP
}
