package sockets

import (
	"errors"
	"fmt"
	"io/fs"
	"testing"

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
	if err := c.CanDestroy(); err != nil && !errors.Is(err, ErrUnsupported) {
		t.Error(err)
	}
	if errors.Is(ErrUnsupported, ErrDestroyUnsupported) || !errors.Is(ErrDestroyUnsupported, ErrUnsupported) {
		t.Error("a kernel that can't close connections isn't distinguished from one that can't list them")
	}
}
