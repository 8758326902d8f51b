package sockets

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
)

// Sources are the source addresses from which a network namespace connects. An address is zero if the namespace has
// none for that IP version.
type Sources struct{ IPv4, IPv6 netip.Addr }

// SourcesToCaller returns the source addresses that the network namespace ns uses to reach the caller's namespace. It
// sends no packet.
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

// sourceTo returns the source address that ns uses to reach an address. Connecting a UDP socket makes the kernel choose
// a route and a source address, without sending anything.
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
