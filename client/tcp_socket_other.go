//go:build !linux

package client

import (
	"net"
	"time"
)

// ackState returns tcpAckUnknown, because only Linux reports acknowledgements.
func (tcpSocket) ackState() tcpAckState { return tcpAckUnknown }

// hasQueuedData returns false, because the client asks only Linux.
func hasQueuedData(net.Conn) bool { return false }

func (tcpSocket) setUserTimeout(time.Duration) {}
