package takeover

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"net/netip"
	"slices"
	"time"

	"golang.org/x/sys/unix"
)

// RouteLifetime is how long the effect of RouteThroughLoopback lasts.
const RouteLifetime = 10 * time.Second

// RouteThroughLoopback lets sockets that are bound to lo reach an IPv6 address through it. With IPv4, they can do so
// without a route. netlink is a NETLINK_ROUTE socket in their namespace.
//
// The new route has the same prefix as the one that now leads to the address, and the worst metric, so other sockets
// keep their way. The kernel lets it expire, so the caller may die at any moment. Another call renews it.
func RouteThroughLoopback(netlink int, to netip.Addr) error {
	destination := attribute(unix.RTA_DST, to.AsSlice())
	found, err := requestRoute(netlink, unix.NlMsghdr{Type: unix.RTM_GETROUTE},
		unix.RtMsg{Family: unix.AF_INET6, Dst_len: uint8(to.BitLen()), Flags: unix.RTM_F_FIB_MATCH}, destination)
	if err != nil {
		return fmt.Errorf("look up an IPv6 route in the pod: %w", err)
	}
	number := func(kind uint16, n uint32) []byte { return attribute(kind, binary.NativeEndian.AppendUint32(nil, n)) }
	_, err = requestRoute(netlink, unix.NlMsghdr{Type: unix.RTM_NEWROUTE, Flags: unix.NLM_F_CREATE | unix.NLM_F_ACK},
		unix.RtMsg{Family: unix.AF_INET6, Dst_len: found.Dst_len, Table: found.Table, Protocol: unix.RTPROT_STATIC, Type: unix.RTN_LOCAL},
		slices.Concat(destination, number(unix.RTA_OIF, LoopbackInterface), number(unix.RTA_PRIORITY, math.MaxInt32), number(unix.RTA_EXPIRES, uint32(RouteLifetime/time.Second))))
	// If the route exists, the kernel has renewed it. NLM_F_REPLACE would shrink the segments of the sockets that use it.
	if err != nil && !errors.Is(err, unix.EEXIST) {
		return fmt.Errorf("add an IPv6 route to the pod: %w", err)
	}
	return nil
}

// attribute needs a value whose size is a multiple of 4.
func attribute(kind uint16, value []byte) []byte {
	size := binary.NativeEndian.AppendUint16(nil, uint16(unix.SizeofRtAttr+len(value)))
	return append(binary.NativeEndian.AppendUint16(size, kind), value...)
}

// requestRoute sends a request that has one answer: a route, or a status. The kernel answers within the write.
func requestRoute(netlink int, header unix.NlMsghdr, route unix.RtMsg, attributes []byte) (found unix.RtMsg, err error) {
	header.Len, header.Flags = uint32(unix.SizeofNlMsghdr+unix.SizeofRtMsg+len(attributes)), header.Flags|unix.NLM_F_REQUEST
	message := struct {
		Header unix.NlMsghdr
		Route  unix.RtMsg
	}{header, route}
	buffer, err := binary.Append(nil, binary.NativeEndian, message)
	if err != nil {
		return found, err
	}
	if _, err := unix.Write(netlink, slices.Concat(buffer, attributes)); err != nil {
		return found, err
	}
	_, readErr := unix.Read(netlink, buffer) // the kernel discards the rest
	if _, err := binary.Decode(buffer, binary.NativeEndian, &message); readErr != nil || err != nil {
		return found, errors.Join(readErr, err)
	}
	if status := int32(binary.NativeEndian.Uint32(buffer[unix.SizeofNlMsghdr:])); message.Header.Type == unix.NLMSG_ERROR && status != 0 {
		return found, unix.Errno(-status)
	}
	return message.Route, nil
}
