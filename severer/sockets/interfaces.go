package sockets

import (
	"errors"
	"net"
	"net/netip"
	"os"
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

// AddressesOf returns the addresses of all interfaces in the network namespace ns. A nil ns means the namespace of the
// caller.
func AddressesOf(ns *os.File) (assigned []netip.Addr, err error) {
	err = RunInNamespace(ns, func() error {
		all, err := net.InterfaceAddrs()
		for _, a := range all {
			if address := addressOf(a); address.IsValid() {
				assigned = append(assigned, address.Unmap())
			}
		}
		return err
	})
	return assigned, err
}

func addressOf(a net.Addr) netip.Addr {
	prefix, _ := netip.ParsePrefix(a.String()) // an invalid prefix equals no address
	return prefix.Addr()
}
