//go:build linux

package main

import (
	"context"
	"debug/buildinfo"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// mqttBroker is a kind of MQTT server that Rollcall is compared with.
type mqttBroker struct {
	name, program string
	// versionFlag is the option that makes the program print its version.
	versionFlag string
	// renderConfig returns a configuration for a listener on 127.0.0.1. With TLS, the certificate is in dir.
	renderConfig func(dir string, port int, secure bool) string
}

var comparedBrokers = []mqttBroker{
	{"Mosquitto", "mosquitto", "-h", func(dir string, port int, secure bool) string {
		config := fmt.Sprintf("listener %d 127.0.0.1\nallow_anonymous true\npersistence false\nlog_type none\nset_tcp_nodelay true\n", port)
		if secure {
			config += fmt.Sprintf("certfile %[1]s/tls.crt\nkeyfile %[1]s/tls.key\ntls_version tlsv1.3\n", dir)
		}
		return config
	}},
	{"FlashMQ", "flashmq", "--version", func(dir string, port int, secure bool) string {
		// Configure FlashMQ with the real limit on open files. By default it asks for a million, and may be
		// left with only 1,024 if the kernel refuses.
		var files unix.Rlimit
		_ = unix.Getrlimit(unix.RLIMIT_NOFILE, &files) // Getrlimit never fails here
		config := fmt.Sprintf("allow_anonymous true\nquiet true\nlog_level error\nlog_file /dev/null\nrlimit_nofile %d\n"+
			"listen {\n  port %d\n  inet_protocol ip4\n  inet4_bind_address 127.0.0.1\n  tcp_nodelay true\n", files.Max, port)
		if secure {
			config += fmt.Sprintf("  fullchain %[1]s/tls.crt\n  privkey %[1]s/tls.key\n", dir)
		}
		return config + "}\n"
	}},
}

// installedVersions returns a plain and a TLS server to measure for each installed version of the broker.
func (r mqttBroker) installedVersions(ctx context.Context) (plain, secure []serverUnderTest) {
	seen := map[string]bool{}
	// Debian installs servers outside the PATH of ordinary users.
	for _, dir := range append(filepath.SplitList(os.Getenv("PATH")), "/usr/sbin", "/usr/local/sbin") {
		path, err := exec.LookPath(filepath.Join(dir, r.program))
		if err != nil {
			continue
		}
		version := r.queryVersion(ctx, path)
		if seen[version] {
			continue
		}
		seen[version] = true
		plain = append(plain, serverUnderTest{name: r.name, version: version, start: r.newStartFunc(path, false), newLoadGenerator: newTCPLoad})
		secure = append(secure, serverUnderTest{name: r.name + "-TLS", version: version, start: r.newStartFunc(path, true), newLoadGenerator: newTLSLoad})
	}
	return plain, secure
}

var versionPattern = regexp.MustCompile(`[0-9]+(\.[0-9]+)+`)

// queryVersion asks the broker's binary for its version. It ignores the exit status, because some brokers
// exit with an error after printing the version.
func (r mqttBroker) queryVersion(ctx context.Context, path string) string {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	output, _ := exec.CommandContext(ctx, path, r.versionFlag).CombinedOutput()
	return string(versionPattern.Find(output))
}

// newStartFunc returns a function that starts the program at path with a configuration of its own.
func (r mqttBroker) newStartFunc(path string, secure bool) func(context.Context, benchConfig) (*serverProcess, error) {
	return func(ctx context.Context, _ benchConfig) (*serverProcess, error) {
		dir, err := os.MkdirTemp("", "rollcall-bench-")
		if err != nil {
			return nil, err
		}
		remove := func() error { return os.RemoveAll(dir) }
		address, port, err := freeAddress()
		if err != nil {
			return nil, errors.Join(err, remove())
		}
		if err := writeSelfSignedCert(dir); err != nil {
			return nil, errors.Join(err, remove())
		}
		file := filepath.Join(dir, r.program+".conf")
		if err := os.WriteFile(file, []byte(r.renderConfig(dir, port, secure)), 0o644); err != nil {
			return nil, errors.Join(err, remove())
		}
		return startServerProcess(ctx, exec.Command(path, "-c", file), address, remove)
	}
}

// mochiServersUnderTest returns the server that is built on the mochi-mqtt library, or nil if it wasn't built.
func mochiServersUnderTest(path string) []serverUnderTest {
	info, err := buildinfo.ReadFile(path)
	if err != nil {
		return nil
	}
	version := ""
	for _, m := range info.Deps {
		if m.Path == "github.com/mochi-mqtt/server/v2" {
			version = strings.TrimPrefix(m.Version, "v")
		}
	}
	return []serverUnderTest{{name: "mochi-mqtt", version: version, newLoadGenerator: newTCPLoad, start: func(ctx context.Context, _ benchConfig) (*serverProcess, error) {
		address, _, err := freeAddress()
		if err != nil {
			return nil, err
		}
		return startServerProcess(ctx, exec.Command(path, address), address, nil)
	}}}
}
