//go:build !linux

package prober

import "syscall"

func delayHandshakeAck(string, string, syscall.RawConn) error { return nil }
