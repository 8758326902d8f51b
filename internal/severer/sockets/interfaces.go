package sockets

import (
	"errors"
	"net"
	"net/netip"
	"slices"
)

// InterfacesWith returns the network interfaces of the caller's namespace that have one of the addresses. Bind a packet
// socket to one of them: before Linux 6.15, a packet socket that is bound to no interface slows down all pods.
func InterfacesWith(addresses []netip.Addr) (found []net.Interface, err error) {
	interfaces, err := net.Interfaces()
	if err != nil {
		return nil, err
	}
	for _, i := range interfaces {
		own, err := i.Addrs()
		if err != nil {
			return nil, err
		}
		if slices.ContainsFunc(own, func(a net.Addr) bool { return slices.Contains(addresses, addressOf(a)) }) {
			found = append(found, i)
		}
	}
	if len(found) == 0 {
		return nil, errors.New("no interface of the pod has its address")
	}
	return found, nil
}

func addressOf(a net.Addr) netip.Addr {
	prefix, _ := netip.ParsePrefix(a.String()) // an invalid prefix equals no address
	return prefix.Addr()
}
