//go:build !unix

package service

import (
	"errors"
	"net"
)

// SetListenBacklog works only on Unix. The tests call it only in Linux containers.
func SetListenBacklog(*net.TCPListener, int) error { return errors.ErrUnsupported }
