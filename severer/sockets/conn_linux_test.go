package sockets

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"testing"
	"unsafe"

	"golang.org/x/sys/unix"
)

func TestKernelErrorsAreClassified(t *testing.T) {
	for _, c := range []struct {
		name string
		err  error
		want error
	}{
		{"SELinux forbids access to the namespaces", &fs.PathError{Op: "open", Path: "/run/netns", Err: unix.EACCES}, ErrNotPermitted},
		{"a capability is lacking", unix.EPERM, ErrNotPermitted},
		{"the kernel is built without it", unix.EOPNOTSUPP, ErrUnsupported},
		{"anything else", unix.EIO, unix.EIO},
	} {
		if got := translateKernelError(fmt.Errorf("doing it: %w", c.err)); !errors.Is(got, c.want) {
			t.Errorf("%s: %v, want %v", c.name, got, c.want)
		}
	}
}

func TestUnsentBytesAreWhereTheKernelHasThem(t *testing.T) {
	if want := unsafe.Offsetof(unix.TCPInfo{}.Notsent_bytes); unsentBytesOffset != want {
		t.Errorf("the offset is %d, want %d", unsentBytesOffset, want)
	}
}

// The kernel gives the same answer for TCP sockets if the module tcp_diag can't be loaded.
func TestListReturnsErrUnsupportedWithoutKernelModule(t *testing.T) {
	c, err := Open(nil)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	err = c.List(t.Context(), Query{Families: []Family{unix.AF_KEY}}, func(Socket) error { return nil })
	if !errors.Is(err, ErrUnsupported) {
		t.Errorf("%v, want %v", err, ErrUnsupported)
	}
}

func TestCheckDestroySupportReportsMissingKernelSupport(t *testing.T) {
	c, err := Open(nil)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	// Kernels differ, so the result may be nil or ErrUnsupported. The tests of Destroy check that the result
	// is correct.
	if err := c.CheckDestroySupport(); err != nil && !errors.Is(err, ErrUnsupported) {
		t.Error(err)
	}
	if errors.Is(ErrUnsupported, ErrDestroyUnsupported) || !errors.Is(ErrDestroyUnsupported, ErrUnsupported) {
		t.Error("a kernel that can't close connections isn't distinguished from one that can't list them")
	}
}

// openFakeKernel returns a DiagConn whose requests get these results, in order. Zero is success.
func openFakeKernel(t *testing.T, results ...unix.Errno) *DiagConn {
	t.Helper()
	pair, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_SEQPACKET|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { unix.Close(pair[0]); unix.Close(pair[1]) })
	for i, result := range results {
		answer := encodeMessage(messageTypeError, uint32(i+1), binary.NativeEndian.AppendUint32(nil, -uint32(result)))
		if _, err := unix.Write(pair[1], answer); err != nil {
			t.Fatal(err)
		}
	}
	return &DiagConn{fd: pair[0]}
}

func TestTheFallbackClosesConnectionsOnlyIfTheKernelLacksTheOption(t *testing.T) {
	s, err := parseSocket(encodeSocket(familyIPv4, netip.MustParseAddrPort("10.0.0.1:80"), netip.MustParseAddrPort("10.0.0.2:40000"), 7))
	if err != nil {
		t.Fatal(err)
	}
	for name, c := range map[string]struct {
		kernel                    unix.Errno
		hasFallback, wantFallback bool
		wantCheck, wantDestroy    error
	}{
		"the kernel lacks the option": {unix.EOPNOTSUPP, true, true, nil, nil},
		"there is no fallback":        {unix.EOPNOTSUPP, false, false, ErrDestroyUnsupported, ErrDestroyUnsupported},
		"the connection has ended":    {unix.ENOENT, true, false, nil, ErrSocketGone},
		"SELinux denies it":           {unix.EACCES, true, false, ErrNotPermitted, ErrNotPermitted},
	} {
		diag, hasFallenBack := openFakeKernel(t, 0, c.kernel, c.kernel, 0), false
		if c.hasFallback {
			diag.SetDestroyFallback(func(ctx context.Context, got Socket) error {
				hasFallenBack = got.Cookie == s.Cookie
				return diag.Refresh(ctx, []Socket{got}, func(Socket) {}) // Destroy must not hold the lock
			})
		}
		checkErr, destroyErr := diag.CheckDestroySupport(), diag.Destroy(t.Context(), s)
		if !errors.Is(checkErr, c.wantCheck) || !errors.Is(destroyErr, c.wantDestroy) || hasFallenBack != c.wantFallback {
			t.Errorf("%s: got %v and %v, with the fallback: %t", name, checkErr, destroyErr, hasFallenBack)
		}
	}
}

func TestAKernelThatListsNoSocketsCannotCloseThem(t *testing.T) {
	if err := openFakeKernel(t, unix.ENOENT, unix.ENOENT).CheckDestroySupport(); !errors.Is(err, ErrUnsupported) {
		t.Errorf("got %v, want %v", err, ErrUnsupported)
	}
}
