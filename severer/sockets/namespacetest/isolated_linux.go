package namespacetest

import (
	"errors"
	"net"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// isolatedNetworkEnv is set in the environment of processes that RerunInIsolatedNetwork starts.
const isolatedNetworkEnv = "ROLLCALL_TEST_NETWORK"

// RerunInIsolatedNetwork runs the current test again, in a new process with a network of its own. It returns true in
// that process, and false in the first one, where the test must then return. If the system doesn't
// allow this, the test is skipped.
func RerunInIsolatedNetwork(t *testing.T) bool {
	t.Helper()
	if os.Getenv(isolatedNetworkEnv) != "" {
		err := setLoopbackUp()
		if errors.Is(err, unix.EPERM) { // see statusNoPrivileges
			t.Skip(err)
		}
		if err != nil {
			t.Fatal(err)
		}
		return true
	}
	cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$", "-test.v")
	cmd.Env = append(os.Environ(), isolatedNetworkEnv+"=1")
	cmd.SysProcAttr = &syscall.SysProcAttr{
		Cloneflags:  syscall.CLONE_NEWUSER | syscall.CLONE_NEWNET,
		UidMappings: []syscall.SysProcIDMap{{ContainerID: 0, HostID: os.Getuid(), Size: 1}},
		GidMappings: []syscall.SysProcIDMap{{ContainerID: 0, HostID: os.Getgid(), Size: 1}},
	}
	out, err := cmd.CombinedOutput()
	if _, ran := errors.AsType[*exec.ExitError](err); err != nil && !ran {
		t.Skipf("this process may not make a network namespace: %v", err)
	}
	t.Log(strings.TrimSpace(string(out)))
	if err == nil && strings.Contains(string(out), "--- SKIP: ") {
		t.Skip("the test can't run in a network namespace of its own: run the tests as root")
	}
	if err != nil || !strings.Contains(string(out), "PASS: "+t.Name()) {
		t.Errorf("inside: %v", err)
	}
	return false
}

// DropPacketsTo drops every packet to an IPv4 loopback address, as if its machine were gone. Call it only if
// RerunInIsolatedNetwork has returned true.
func DropPacketsTo(t *testing.T, address string) {
	t.Helper()
	// By default, the routing rule for local addresses has the highest priority. Move it behind the rule that
	// drops packets.
	local, first, blackhole := netlink.NewRule(), netlink.NewRule(), netlink.NewRule()
	local.Priority, local.Table, local.Family = 100, unix.RT_TABLE_LOCAL, unix.AF_INET
	first.Priority, first.Table, first.Family = 0, unix.RT_TABLE_LOCAL, unix.AF_INET
	blackhole.Priority, blackhole.Family, blackhole.Type = 10, unix.AF_INET, unix.FR_ACT_BLACKHOLE
	blackhole.Dst = &net.IPNet{IP: net.ParseIP(address).To4(), Mask: net.CIDRMask(32, 32)}
	if err := errors.Join(netlink.RuleAdd(local), netlink.RuleDel(first), netlink.RuleAdd(blackhole)); err != nil {
		t.Fatal(err)
	}
}
