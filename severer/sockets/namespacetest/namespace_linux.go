// Package namespacetest creates network namespaces for tests.
package namespacetest

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"syscall"
	"testing"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/rollcall-dev/rollcall/severer/sockets"
)

// userNamespaceEnv is set in the environment of the process that Main starts in a user namespace.
const userNamespaceEnv = "ROLLCALL_TEST_USER_NAMESPACE"

// statusNoPrivileges is the exit status of that process if it may not configure its network. AppArmor can
// allow a user namespace, but no privileges in it.
const statusNoPrivileges = 77

// IsRealRoot reports whether the tests may do what a user namespace doesn't allow, such as loading an eBPF program.
func IsRealRoot() bool { return os.Geteuid() == 0 && os.Getenv(userNamespaceEnv) == "" }

// Main runs the tests of a package. Without root privileges, it runs them in a user namespace, where they can
// create network namespaces. If the system doesn't allow that, New skips the tests.
func Main(m *testing.M) {
	if os.Getenv(userNamespaceEnv) != "" {
		if err := setLoopbackUp(); err != nil {
			fmt.Fprintln(os.Stderr, "the user namespace has no network:", err)
			os.Exit(statusNoPrivileges)
		}
	}
	if os.Geteuid() == 0 { // also in the user namespace
		os.Exit(m.Run())
	}
	cmd := exec.Command("/proc/self/exe", os.Args[1:]...)
	cmd.Env = append(os.Environ(), userNamespaceEnv+"=1")
	cmd.Stdin, cmd.Stdout, cmd.Stderr = os.Stdin, os.Stdout, os.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{
		Cloneflags:  syscall.CLONE_NEWUSER | syscall.CLONE_NEWNET | syscall.CLONE_NEWNS,
		UidMappings: []syscall.SysProcIDMap{{ContainerID: 0, HostID: os.Getuid(), Size: 1}},
		GidMappings: []syscall.SysProcIDMap{{ContainerID: 0, HostID: os.Getgid(), Size: 1}},
	}
	if err := cmd.Start(); err != nil {
		fmt.Fprintln(os.Stderr, "no user namespace can be made here:", err)
		os.Exit(m.Run())
	}
	var exit *exec.ExitError
	switch err := cmd.Wait(); {
	case err == nil:
		os.Exit(0)
	case errors.As(err, &exit) && exit.ExitCode() == statusNoPrivileges:
		os.Exit(m.Run())
	case errors.As(err, &exit) && exit.ExitCode() > 0:
		os.Exit(exit.ExitCode())
	default:
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func setLoopbackUp() error {
	lo, err := netlink.LinkByName("lo")
	if err != nil {
		return err
	}
	return netlink.LinkSetUp(lo)
}

// RequireRealRoot skips the test in the user namespace of Main, where the kernel refuses some operations.
func RequireRealRoot(t testing.TB, operation string) {
	t.Helper()
	if os.Getenv(userNamespaceEnv) != "" {
		t.Skipf("this process may not %s: run the tests as root", operation)
	}
}

// New creates a network namespace for the length of the test. It has these addresses, such as
// "10.0.0.1/32", and a loopback interface. If the system doesn't allow it, the test is skipped.
func New(t testing.TB, addresses ...string) *os.File {
	t.Helper()
	var ns *os.File
	err := runOnDisposableThread(func() error {
		if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
			return err
		}
		var err error
		if ns, err = sockets.OpenNamespace("/proc/thread-self/ns/net"); err != nil {
			return err
		}
		lo, err := netlink.LinkByName("lo")
		if err != nil {
			return err
		}
		if err := netlink.LinkSetUp(lo); err != nil {
			return err
		}
		for _, a := range addresses {
			address, err := netlink.ParseAddr(a)
			if err != nil {
				return err
			}
			address.Flags |= unix.IFA_F_NODAD // skip duplicate address detection, so that the address is usable at once
			if err := netlink.AddrAdd(lo, address); err != nil {
				return fmt.Errorf("add %s: %w", a, err)
			}
		}
		return waitUntilReachable(addresses)
	})
	if errors.Is(err, unix.EPERM) {
		t.Skipf("this process may not make a network namespace: %v", err)
	}
	if err != nil {
		t.Fatalf("make a network namespace: %v", err)
	}
	t.Cleanup(func() { _ = ns.Close() })
	return ns
}

// waitUntilReachable waits until all addresses can reach each other. For IPv6 this takes a moment.
func waitUntilReachable(addresses []string) error {
	deadline := time.Now().Add(30 * time.Second)
	for _, a := range addresses {
		for _, b := range addresses {
			from, to := netip.MustParsePrefix(a).Addr(), netip.MustParsePrefix(b).Addr()
			if from.Is4() != to.Is4() {
				continue
			}
			for {
				// Nothing listens there, so a refused connection proves that the address can be
				// reached.
				d := net.Dialer{LocalAddr: &net.TCPAddr{IP: from.AsSlice()}, Timeout: 200 * time.Millisecond}
				c, err := d.Dial("tcp", netip.AddrPortFrom(to, 9).String())
				if err == nil {
					_ = c.Close()
				}
				if err == nil || errors.Is(err, unix.ECONNREFUSED) {
					break
				}
				if time.Now().After(deadline) {
					return fmt.Errorf("no way from %v to %v: %w", from, to, err)
				}
				time.Sleep(time.Millisecond)
			}
		}
	}
	return nil
}

// runOnDisposableThread runs f on a thread that ends afterwards.
func runOnDisposableThread(f func() error) error {
	done := make(chan error, 1)
	go func() {
		runtime.LockOSThread()
		if unix.Gettid() != unix.Getpid() {
			done <- f()
			return
		}
		done <- runOnDisposableThread(f) // the main thread never exits, so run f on another thread
		runtime.UnlockOSThread()
	}()
	return <-done
}

// BindMount mounts a namespace in a directory, as container runtimes do, for the length of the test. If
// the system doesn't allow it, the test is skipped.
func BindMount(t testing.TB, ns *os.File, dir, name string) string {
	t.Helper()
	path := filepath.Join(dir, name)
	if err := os.WriteFile(path, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	err := unix.Mount(fmt.Sprintf("/proc/self/fd/%d", ns.Fd()), path, "", unix.MS_BIND, "")
	if errors.Is(err, unix.EPERM) {
		t.Skipf("this process may not bind a namespace to a file: %v", err)
	}
	if err != nil {
		t.Fatalf("bind the namespace to %s: %v", path, err)
	}
	t.Cleanup(func() {
		if err := unix.Unmount(path, unix.MNT_DETACH); err != nil {
			t.Errorf("unbind the namespace: %v", err)
		}
	})
	return path
}

// Listen listens in a namespace for the length of the test.
func Listen(t testing.TB, ns *os.File, network, address string) *net.TCPListener {
	t.Helper()
	var l net.Listener
	err := sockets.RunInNamespace(ns, func() (err error) {
		l, err = net.Listen(network, address)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
	return l.(*net.TCPListener)
}

// Dial connects from an address in a namespace, for the length of the test.
func Dial(t testing.TB, ns *os.File, from, to string) *net.TCPConn {
	t.Helper()
	c, err := TryDial(t, ns, from, to)
	if err != nil {
		t.Fatal(err)
	}
	return c
}

// TryDial is like Dial, but goroutines other than the test's can call it, too.
func TryDial(t testing.TB, ns *os.File, from, to string) (*net.TCPConn, error) {
	t.Helper()
	var c net.Conn
	err := sockets.RunInNamespace(ns, func() (err error) {
		d := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(from)}}
		c, err = d.Dial("tcp", to)
		return err
	})
	if err != nil {
		return nil, err
	}
	t.Cleanup(func() { _ = c.Close() })
	return c.(*net.TCPConn), nil
}
