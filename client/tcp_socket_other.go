//go:build !linux

package client

import "time"

// ackState returns ackUnknown, because only Linux reports acknowledgements.
func (tcpSocket) ackState() tcpAckState { return ackUnknown }

func (tcpSocket) setUserTimeout(time.Duration) {}
