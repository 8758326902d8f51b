package sockets

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
)

// Sources are the addresses from which a network namespace connects. One that it lacks is zero.
type Sources struct{ IPv4, IPv6 netip.Addr }

// SourcesToCaller returns the addresses from which the network namespace ns reaches that of the caller. It sends no
// packet.
func SourcesToCaller(ns *os.File) (s Sources, err error) {
	own, err := net.InterfaceAddrs()
	if err != nil {
		return s, fmt.Errorf("list the own addresses: %w", err)
	}
	var errs []error
	for _, a := range own {
		to := addressOf(a)
		if !to.IsGlobalUnicast() {
			continue
		}
		source := &s.IPv6
		if to.Is4() {
			source = &s.IPv4
		}
		if !source.IsValid() {
			*source, err = sourceTo(ns, to)
			errs = append(errs, err)
		}
	}
	return s, errors.Join(errs...)
}

// sourceTo connects a UDP socket, for which the kernel chooses a route.
func sourceTo(ns *os.File, to netip.Addr) (source netip.Addr, err error) {
	const anyPort = 9
	err = RunInNamespace(ns, func() error {
		c, err := net.DialUDP("udp", nil, net.UDPAddrFromAddrPort(netip.AddrPortFrom(to, anyPort)))
		if err != nil {
			return err
		}
		source = c.LocalAddr().(*net.UDPAddr).AddrPort().Addr().Unmap()
		return c.Close()
	})
	return source, err
}
