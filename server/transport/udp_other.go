//go:build !linux

package transport

import "net"

func newUDPBatch(socket *net.UDPConn) (udpBatch, error) {
	return &portableUDPBatch{socket: socket}, nil
}
