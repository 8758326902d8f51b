//go:build !linux

package prober

import "syscall"

func withQuestion(string, string, syscall.RawConn) error { return nil }
