package handover

import (
	"golang.org/x/net/bpf"
	"golang.org/x/sys/unix"
)

// attachFilter lets a packet socket see only TCP at the given local ports. It drops the loopback interface, which
// carries the connections from the proxy of a mesh.
func attachFilter(fd int, ports []uint16) error {
	drop := bpf.RetConstant{}
	program := []bpf.Instruction{
		bpf.LoadExtension{Num: bpf.ExtLinkLayerType},
		bpf.JumpIf{Val: unix.ARPHRD_LOOPBACK, SkipFalse: 1},
		drop,

		// Load the size of the IP header into X, and its protocol into A.
		bpf.LoadExtension{Num: bpf.ExtProto},
		bpf.JumpIf{Val: unix.ETH_P_IP, SkipFalse: 3},
		bpf.LoadMemShift{},
		bpf.LoadAbsolute{Off: 9, Size: 1},
		bpf.Jump{Skip: 6},
		bpf.JumpIf{Val: unix.ETH_P_IPV6, SkipFalse: 6},
		bpf.LoadConstant{Dst: bpf.RegX, Val: 40},
		bpf.LoadAbsolute{Off: 6, Size: 1},
		bpf.JumpIf{Val: unix.IPPROTO_HOPOPTS, SkipFalse: 2}, // the largest packets of BIG TCP have this header
		bpf.LoadConstant{Dst: bpf.RegX, Val: 48},
		bpf.LoadAbsolute{Off: 40, Size: 1},
		bpf.JumpIf{Val: unix.IPPROTO_TCP, SkipTrue: 1},
		drop,

		// Load the local port.
		bpf.LoadExtension{Num: bpf.ExtType},
		bpf.JumpIf{Val: unix.PACKET_OUTGOING, SkipFalse: 2},
		bpf.LoadIndirect{Size: 2},
		bpf.Jump{Skip: 1},
		bpf.LoadIndirect{Off: 2, Size: 2},
	}
	for _, port := range ports {
		program = append(program, bpf.JumpIf{Val: uint32(port), SkipFalse: 1}, bpf.RetConstant{Val: maxPacketSize})
	}
	assembled, err := bpf.Assemble(append(program, drop))
	if err != nil {
		return err
	}
	filter := make([]unix.SockFilter, len(assembled))
	for i, in := range assembled {
		filter[i] = unix.SockFilter{Code: in.Op, Jt: in.Jt, Jf: in.Jf, K: in.K}
	}
	return unix.SetsockoptSockFprog(fd, unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, &unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]})
}
