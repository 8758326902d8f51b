package transport

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
)

// This file reads PROXY protocol headers of version 2. With such a header, a load
// balancer tells a server the client's address. Version 1 is refused.
//
// The protocol: https://www.haproxy.org/download/3.0/doc/proxy-protocol.txt

const (
	// proxySignature is the beginning of every header (section 2.2).
	proxySignature = "\r\n\r\n\x00\r\nQUIT\n"
	// fixedProxyHeaderLength is the length of the part before the addresses, in bytes. It contains the length of
	// the rest.
	fixedProxyHeaderLength = 16
	// maxProxyHeaderLength is the longest header that parseProxyHeader accepts, in bytes. The addresses end within the first
	// 52 bytes. The data after them, such as a client's certificate, is ignored.
	maxProxyHeaderLength = 4 << 10
)

// The values of byte 13: address family and protocol (section 2.2).
const (
	familyUnspecified = 0x00
	familyTCP4        = 0x11
	familyTCP6        = 0x21
)

var (
	errBadProxySignature = errors.New("no PROXY protocol v2 header: let the load balancer send one, version 2")
	errProxyVersion1     = errors.New("a PROXY protocol v1 header: let the load balancer send version 2")
)

// parseProxyHeader reads a PROXY protocol header at the beginning of b. client is the zero AddrPort if the load balancer
// connects on its own behalf, for example for a health check. n is the length of the header in bytes, or 0 if
// b is too short. parseProxyHeader fails at the first wrong byte.
func parseProxyHeader(b []byte) (client netip.AddrPort, n int, err error) {
	if known := min(len(b), len(proxySignature)); string(b[:known]) != proxySignature[:known] {
		if len(b) >= 5 && string(b[:5]) == "PROXY" {
			return client, 0, errProxyVersion1
		}
		return client, 0, errBadProxySignature
	}
	var local bool
	if len(b) > 12 {
		switch b[12] {
		case 0x20:
			local = true
		case 0x21:
		default:
			return client, 0, fmt.Errorf("PROXY protocol: version and command %#02x are not LOCAL or PROXY of version 2", b[12])
		}
	}
	size := 0 // the length of the addresses
	if len(b) > 13 && !local {
		switch b[13] {
		case familyUnspecified:
		case familyTCP4:
			size = 2*4 + 2*2
		case familyTCP6:
			size = 2*16 + 2*2
		default:
			return client, 0, fmt.Errorf("PROXY protocol: family and protocol %#02x are not those of TCP over IPv4 or IPv6", b[13])
		}
	}
	if len(b) < fixedProxyHeaderLength {
		return client, 0, nil
	}
	length := int(binary.BigEndian.Uint16(b[14:]))
	n = fixedProxyHeaderLength + length
	switch {
	case n > maxProxyHeaderLength:
		return client, 0, fmt.Errorf("PROXY protocol: a header of %d bytes, more than %d", n, maxProxyHeaderLength)
	case length < size:
		return client, 0, fmt.Errorf("PROXY protocol: %d bytes are too few for the addresses, which take %d", length, size)
	case len(b) < n:
		return client, 0, nil
	}
	if size > 0 {
		if err := validateTLVs(b[fixedProxyHeaderLength+size : n]); err != nil {
			return client, 0, err
		}
		half := (size - 4) / 2
		source, _ := netip.AddrFromSlice(b[fixedProxyHeaderLength : fixedProxyHeaderLength+half])
		client = netip.AddrPortFrom(source.Unmap(), binary.BigEndian.Uint16(b[fixedProxyHeaderLength+2*half:]))
	}
	return client, n, nil
}

// validateTLVs checks what follows the addresses: a sequence of type, length and value (section
// 2.2). The content is ignored.
func validateTLVs(b []byte) error {
	for len(b) > 0 {
		if len(b) < 3 || len(b)-3 < int(binary.BigEndian.Uint16(b[1:])) {
			return errors.New("PROXY protocol: the part after the addresses is incomplete")
		}
		b = b[3+int(binary.BigEndian.Uint16(b[1:])):]
	}
	return nil
}

// remainingProxyHeaderBytes returns how many more bytes can be read without going past the end of the PROXY
// protocol header, or 0 if the header is complete. b holds the bytes read so far, which parseProxyHeader must have
// accepted.
func remainingProxyHeaderBytes(b []byte) int {
	if len(b) < fixedProxyHeaderLength {
		return fixedProxyHeaderLength - len(b)
	}
	return max(0, fixedProxyHeaderLength+int(binary.BigEndian.Uint16(b[14:]))-len(b))
}
