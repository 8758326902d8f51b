package takeover

import (
	"errors"
	"fmt"
	"os"
	"time"
	"unsafe"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/asm"
	"golang.org/x/sys/unix"
)

// These are times for which a socket filter can discard data. Linux sends lost data again after at least 200 ms, and
// doubles that wait each time. So the first costs a client at most 0.2 s, and the second 1.4 s.
const ShortDiscardTime, LongDiscardTime = 150 * time.Millisecond, 1200 * time.Millisecond

// errHasFilter wraps ErrChanged, but retrying won't help. A socket has only one filter, and the application's own must
// stay.
var errHasFilter = fmt.Errorf("%w: its socket has a filter", ErrChanged)

// SocketFilters keeps the next data of clients from their application, so that NewSplice finds even a busy connection
// between two requests.
//
// A filter on the application's socket cuts the data off the client's segments. It passes their acknowledgements, so
// the application can finish its answer. To the client, that is packet loss. Some time after the first data, the
// filter expires, and passes everything from then on. The kernel does that alone, so the caller may hang or die at any
// moment. A filter needs no copy of the socket, and ends with it.
type SocketFilters struct {
	// expiries has the expiry of each filter, by socket cookie. A filter without an entry has expired.
	expiries *ebpf.Map
	program  *ebpf.Program
}

// expiry has nanoseconds. At is on the kernel's monotonic clock. It is 0 until the filter has discarded data.
type expiry struct{ At, AfterFirstData uint64 }

// NewSocketFilters loads an eBPF program for up to limit filters at a time. It needs Linux 5.8.
func NewSocketFilters(limit uint32) (*SocketFilters, error) {
	expiries, err := ebpf.NewMap(&ebpf.MapSpec{Name: "rollcall_expiry", Type: ebpf.Hash, KeySize: 8, ValueSize: 16, MaxEntries: limit, Flags: unix.BPF_F_NO_PREALLOC})
	if err != nil {
		return nil, fmt.Errorf("create the eBPF map for busy connections: %w", err)
	}
	program, err := ebpf.NewProgram(&ebpf.ProgramSpec{Name: "rollcall_filter", Type: ebpf.SocketFilter, Instructions: socketFilterProgram(expiries)})
	if err != nil {
		return nil, fmt.Errorf("load the eBPF filter for busy connections: %w", errors.Join(err, expiries.Close()))
	}
	return &SocketFilters{expiries, program}, nil
}

// socketFilterProgram returns a filter that gets a segment from its TCP header on, and returns how many bytes to keep.
func socketFilterProgram(expiries *ebpf.Map) asm.Instructions {
	const (
		segment, headerSize, entry      = asm.R6, asm.R7, asm.R8
		sizeOffset, flagsOffset, finBit = 12, 13, 1
	)
	return asm.Instructions{
		// Pass a segment without data.
		asm.Mov.Reg(segment, asm.R1),
		asm.LoadAbs(sizeOffset, asm.Byte),
		asm.RSh.Imm(asm.R0, 4),
		asm.Mul.Imm(asm.R0, 4),
		asm.Mov.Reg(headerSize, asm.R0),
		asm.LoadMem(asm.R0, segment, 0, asm.Word), // __sk_buff.len
		asm.JLE.Reg(asm.R0, headerSize, "pass"),

		// Find the socket's entry.
		asm.Mov.Reg(asm.R1, segment),
		asm.FnGetSocketCookie.Call(),
		asm.StoreMem(asm.RFP, -8, asm.R0, asm.DWord),
		asm.LoadMapPtr(asm.R1, expiries.FD()),
		asm.Mov.Reg(asm.R2, asm.RFP),
		asm.Add.Imm(asm.R2, -8),
		asm.FnMapLookupElem.Call(),
		asm.JEq.Imm(asm.R0, 0, "pass"),
		asm.Mov.Reg(entry, asm.R0),

		// Set the expiry time at the first data. Pass the segment if the filter has expired.
		asm.FnKtimeGetNs.Call(),
		asm.LoadMem(asm.R1, entry, 0, asm.DWord),
		asm.JNE.Imm(asm.R1, 0, "hasExpiry"),
		asm.LoadMem(asm.R1, entry, 8, asm.DWord), // expiry.AfterFirstData
		asm.Add.Reg(asm.R1, asm.R0),
		asm.StoreMem(entry, 0, asm.R1, asm.DWord),
		asm.JGE.Reg(asm.R0, asm.R1, "pass").WithSymbol("hasExpiry"),

		// Keep the header, unless it has a FIN. That would end the client's data too early.
		asm.LoadAbs(flagsOffset, asm.Byte),
		asm.JSet.Imm(asm.R0, finBit, "drop"),
		asm.Mov.Reg(asm.R0, headerSize),
		asm.Return(),

		asm.Mov.Imm(asm.R0, 0).WithSymbol("drop"),
		asm.Return(),
		asm.Mov.Imm32(asm.R0, -1).WithSymbol("pass"),
		asm.Return(),
	}
}

// Attach puts a filter on the socket with the given cookie. It returns ErrChanged if that socket can't have one.
func (f *SocketFilters) Attach(s Socket, cookie uint64, discardTime time.Duration) error {
	return s.withPlainCopy(func(fd int) error {
		if hasFilter(fd) {
			return errHasFilter
		}
		if err := f.expiries.Put(cookie, expiry{AfterFirstData: uint64(discardTime)}); err != nil {
			return fmt.Errorf("add a busy connection to the eBPF map: %w", err)
		}
		err := unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_ATTACH_BPF, f.program.FD())
		if err != nil {
			f.expire(cookie)
		}
		return os.NewSyscallError("attach a filter to the server's socket", err)
	})
}

// hasFilter asks for the length of the socket's filter. The kernel refuses that for an eBPF filter.
func hasFilter(fd int) bool {
	var length uint32
	_, _, errno := unix.Syscall6(unix.SYS_GETSOCKOPT, uintptr(fd), unix.SOL_SOCKET, unix.SO_GET_FILTER, 0, uintptr(unsafe.Pointer(&length)), 0)
	return errno != 0 || length > 0
}

// HasDiscarded reports whether a filter has discarded data.
func (f *SocketFilters) HasDiscarded(cookie uint64) bool {
	var e expiry
	return f.expiries.Lookup(&cookie, &e) == nil && e.At != 0
}

// expire lets a filter pass everything from now on.
func (f *SocketFilters) expire(cookie uint64) {
	_ = f.expiries.Delete(cookie) // it fails only if the entry is already gone
}

// Detach lets a filter expire, and takes it off its socket. That socket can then get another filter.
func (f *SocketFilters) Detach(s Socket, cookie uint64) {
	f.expire(cookie)
	// An expired filter that stays does no harm.
	_ = s.withCopy(detachFilter)
}

// Close releases the program, as the end of this process does. Filters that remain still discard data and expire.
func (f *SocketFilters) Close() error { return errors.Join(f.program.Close(), f.expiries.Close()) }
