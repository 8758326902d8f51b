//go:build !linux

package client

import "time"

// ackState returns tcpAckUnknown, because only Linux reports acknowledgements.
func (tcpSocket) ackState() tcpAckState { return tcpAckUnknown }

func (tcpSocket) setUserTimeout(time.Duration) {}
