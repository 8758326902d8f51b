package main

import (
	"context"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// runAndCaptureStderr runs a command line, and returns its exit status and stderr.
func runAndCaptureStderr(t *testing.T, environ []string, args ...string) (status int, stderr string) {
	t.Helper()
	read, write, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	old := os.Stderr
	os.Stderr = write
	defer func() { os.Stderr = old }()
	status = run(t.Context(), args, environ)
	write.Close()
	output, err := io.ReadAll(read)
	if err != nil {
		t.Fatal(err)
	}
	return status, string(output)
}

func TestInvalidSettingsExitWithStatus2AndOneLine(t *testing.T) {
	dir := t.TempDir()
	file := func(name, text string) string {
		path := filepath.Join(dir, name)
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		return path
	}
	kubeconfig := file("kubeconfig", "{apiVersion: v1, kind: Config, clusters: [{name: c, cluster: {server: 'https://127.0.0.1:1'}}], contexts: [{name: c, context: {cluster: c}}], current-context: c}")
	goodServer := []string{"server", "--name", "s", "--namespace", "n", "--listen", "127.0.0.1:0", "--advertise", "127.0.0.1:1883", "--etcd", "http://127.0.0.1:2379", "--anonymous"}
	tests := []struct {
		name    string
		environ []string
		args    []string
		wantErr string
	}{
		{name: "no subcommand", args: nil, wantErr: "a subcommand is needed"},
		{name: "an unknown subcommand", args: []string{"serve"}, wantErr: `unknown command "serve"`},
		{name: "an unknown flag", args: []string{"server", "--prot"}, wantErr: "unknown flag: --prot"},
		{name: "an unexpected argument", args: []string{"agent", "now"}, wantErr: `"now"`},
		{name: "a flag without its value", args: []string{"server", "--name"}, wantErr: "--name"},
		{name: "an invalid number", args: []string{"server", "--capacity", "many"}, wantErr: "--capacity"},
		{name: "a needed setting is missing", args: []string{"controller", "--namespace", "n"}, wantErr: "--etcd is needed"},
		{name: "an unknown setting", args: []string{"controller", "--derived-settings", `{"failover": {"onError": true}}`}, wantErr: `--derived-settings has the unknown field "failover.onError"`},
		{name: "an unknown mode for nodes", args: []string{"controller", "--node-failover-mode", "On"}, wantErr: `--node-failover-mode is "On": use Automatic`},
		{name: "a hook with a part of a second", args: []string{"controller", "--prestop-delay", "1500ms"}, wantErr: "--prestop-delay is 1.5s: use whole seconds"},
		{name: "a reader with a wildcard", args: []string{"controller", "--readers", "shop,team-*"}, wantErr: `--readers "team-*" is not a namespace`},
		{name: "a webhook without a certificate", args: []string{"controller", "--webhook-listen", ":9443"}, wantErr: "--webhook-cert is needed; --webhook-key is needed"},
		{name: "a certificate without a webhook", args: []string{"controller", "--webhook-cert", "c.pem"}, wantErr: "--webhook-listen is needed"},
		{name: "a caBundle without a certificate", args: []string{"certificates", "--webhook-configuration", "c"}, wantErr: "set --webhook-names"},
		{name: "an address without a port", args: append(goodServer, "--advertise", "10.0.0.1"), wantErr: `--advertise "10.0.0.1" is not an address`},
		{name: "an address with a port out of range", args: append(goodServer, "--advertise", "10.0.0.1:99999"), wantErr: "--advertise"},
		{name: "an etcd endpoint without a scheme", args: append(goodServer, "--etcd", "127.0.0.1:2379"), wantErr: "is not an endpoint"},
		{name: "half of a key pair", args: append(goodServer, "--etcd-cert", "c.pem"), wantErr: "--etcd-key"},
		{name: "an unknown log level", args: append(goodServer, "--log-level", "loud"), wantErr: `--log-level "loud" is not debug`},
		{name: "neither credentials nor anonymous", args: goodServer[:len(goodServer)-1], wantErr: "--tokens is needed"},
		{name: "TLS without a certificate", args: append(goodServer, "--tls-listen", ":8883"), wantErr: "--tls-cert is needed; --tls-key is needed"},
		{name: "a certificate without TLS", args: append(goodServer, "--tls-cert", "c.pem"), wantErr: "--tls-listen is needed"},
		{name: "a missing certificate file", args: append(goodServer, "--kubeconfig", kubeconfig, "--tls-listen", ":8883", "--tls-cert", filepath.Join(dir, "none"), "--tls-key", "k"), wantErr: "--tls-cert"},
		{name: "required client certificates without an authority", args: append(goodServer, "--tls-listen", ":8883", "--tls-cert", "c", "--tls-key", "k", "--tls-client-required"), wantErr: "--tls-client-ca"},
		{name: "PROXY headers without trusted networks", args: append(goodServer, "--proxy-protocol", "listen"), wantErr: "--proxy-trusted is needed"},
		{name: "PROXY headers on a listener that is off", args: append(goodServer, "--proxy-protocol", "tls-listen", "--proxy-trusted", "10.0.0.0/24"), wantErr: "on which nothing listens"},
		{name: "an address instead of a network", args: append(goodServer, "--proxy-protocol", "listen", "--proxy-trusted", "10.0.0.1"), wantErr: "is not a network"},
		{name: "a network that isn't in its shortest form", args: append(goodServer, "--proxy-protocol", "listen", "--proxy-trusted", "10.0.0.1/24"), wantErr: "write 10.0.0.0/24"},
		{name: "PROXY headers from all networks", args: append(goodServer, "--balanced-listen", ":8884", "--proxy-trusted", "0.0.0.0/0"), wantErr: "forge its address"},
		{name: "trusted networks without PROXY headers", args: append(goodServer, "--proxy-trusted", "10.0.0.0/24"), wantErr: "does nothing without"},
		{name: "a limit for a listener that is off", args: append(goodServer, "--connections-per-listener", "tls=5"), wantErr: "on which nothing listens"},
		{name: "a limit of 0", args: append(goodServer, "--connections-per-listener", "listen=0"), wantErr: "must be at least 1"},
		{name: "a negative limit", args: append(goodServer, "--connections-per-address", "-1"), wantErr: "must not be negative"},
		{name: "heartbeats by HTTPS without a certificate", args: append(goodServer, "--beats-tls-listen", ":8443"), wantErr: "--beats-tls-listen needs --tls-listen"},
		{name: "an address for HTTP without its listener", args: append(goodServer, "--beats-advertise", "a:1"), wantErr: "does nothing without"},
		{name: "pings without WebSockets", args: append(goodServer, "--websocket-ping", "30s"), wantErr: "does nothing without"},
		{name: "too short an interval for pings", args: append(goodServer, "--websocket-listen", ":8080", "--websocket-ping", "1ms"), wantErr: "at least 1s"},
		{name: "an origin without a scheme", args: append(goodServer, "--allowed-origins", "app.example.com"), wantErr: "write the scheme, the host and the port, such as https://app.example.com"},
		{name: "an address for WebSockets without their listener", args: append(goodServer, "--websocket-advertise", "a:1"), wantErr: "does nothing without"},
		{name: "WebSockets behind load balancers without trusted networks", args: append(goodServer, "--balanced-websocket-listen", ":8886"), wantErr: "--proxy-trusted is needed"},
		{name: "half of a public certificate", args: append(goodServer, "--tls-listen", ":8883", "--tls-cert", "c", "--tls-key", "k", "--tls-public-cert", "p"), wantErr: "--tls-public-key must be set together; --tls-public-cert needs --peer-tls-server-name"},
		{name: "an IPv6 address for all agents", args: []string{"agent", "--node", "n", "--namespace", "n", "--token-file", "t", "--servers", "a:1", "--gossip-bind", "[::]:7946"}, wantErr: "--gossip-advertise is needed"},
		{name: "datagrams without TLS", args: append(goodServer, "--udp-listen", ":8884"), wantErr: "--udp-listen needs --tls-listen"},
		{name: "an address for datagrams without their listener", args: append(goodServer, "--udp-advertise", "10.0.0.1:8884"), wantErr: "--udp-advertise does nothing without --udp-listen"},
		{name: "no listener", args: append(goodServer, "--listen", ""), wantErr: "--listen or --tls-listen is needed"},
		{name: "keys without an issuer", args: append(goodServer, "--jwt-keys", "https://example.org/keys"), wantErr: "--jwt-issuer is needed"},
		{name: "an issuer without keys", args: append(goodServer, "--jwt-issuer", "example.org"), wantErr: "--jwt-audience is needed; --jwt-keys is needed"},
		{name: "keys from a URL without TLS", args: append(goodServer, "--kubeconfig", kubeconfig, "--jwt-issuer", "i", "--jwt-audience", "a", "--jwt-keys", "http://example.org/keys"), wantErr: "must be https"},
		{name: "an authority without TLS", args: []string{"try", "--servers", "127.0.0.1:1", "--presence", "im/android", "--tls-ca", "ca.pem"}, wantErr: "--tls is needed"},
		{name: "a missing file of an authority", args: []string{"try", "--kubeconfig", kubeconfig, "--servers", "127.0.0.1:1", "--presence", "im/android", "--tls", "--tls-ca", filepath.Join(dir, "none")}, wantErr: "--tls-ca"},
		{name: "half of a client's key pair", args: []string{"try", "--servers", "127.0.0.1:1", "--presence", "im/android", "--tls", "--tls-cert", "c"}, wantErr: "--tls-key"},
		{name: "an environment variable with an unknown setting", environ: []string{"ROLLCALL_PROT=1"}, args: goodServer, wantErr: "environment variable ROLLCALL_PROT: there is no such setting"},
		{name: "an environment variable with a bad value", environ: []string{"ROLLCALL_CAPACITY=much"}, args: goodServer, wantErr: "environment variable ROLLCALL_CAPACITY"},
		{name: "a missing config file", args: append(goodServer, "--config", filepath.Join(dir, "none")), wantErr: "--config"},
		{name: "an unknown field in the config file", args: append(goodServer, "--config", file("typo", "capasity: 5\n")), wantErr: "capasity: there is no such setting"},
		{name: "a bad value in the config file", args: append(goodServer, "--config", file("bad", "capacity: much\n")), wantErr: "capacity"},
		{name: "a config file that is not YAML", args: append(goodServer, "--config", file("not", "\t{")), wantErr: "--config"},
		{name: "a member of etcd without settings", args: etcdCommandArgs(""), wantErr: "--settings is needed"},
		{name: "etcd's settings that aren't YAML", args: etcdCommandArgs("{"), wantErr: "--settings"},
		{name: "a member that isn't in its cluster", args: etcdCommandArgs("{name: a, data-dir: /none, initial-cluster: b=http://b}"), wantErr: "--settings: initial-cluster doesn't list this member, a"},
		{name: "more than three members", args: etcdCommandArgs("{name: a, data-dir: /none, initial-cluster: 'a=1,b=2,c=3,d=4'}"), wantErr: "at most 3"},
		{name: "a member without an address for clients", args: etcdCommandArgs("{name: a, data-dir: /none, initial-cluster: 'a=http://a,b=http://b'}"), wantErr: "--client-urls has no URL for b"},
		{name: "a missing file of tokens", args: append(goodServer[:len(goodServer)-1], "--tokens", filepath.Join(dir, "none")), wantErr: "--tokens"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			status, stderr := runAndCaptureStderr(t, tt.environ, tt.args...)
			if status != exitUsage {
				t.Errorf("status %d, want %d", status, exitUsage)
			}
			if strings.Count(stderr, "\n") != 1 || !strings.HasPrefix(stderr, "rollcall: ") {
				t.Errorf("want one line, got %q", stderr)
			}
			if !strings.Contains(stderr, tt.wantErr) {
				t.Errorf("got %q, want it to contain %q", stderr, tt.wantErr)
			}
		})
	}
}

func etcdCommandArgs(settings string) []string {
	return []string{"etcd", "--namespace", "n", "--out", "o", "--settings", settings}
}

func TestFlagsWinOverEnvironmentAndEnvironmentOverTheFile(t *testing.T) {
	path := filepath.Join(t.TempDir(), "config.yaml")
	if err := os.WriteFile(path, []byte("zone: from-file\ncapacity: 100000\nnode: from-file\netcd: [http://a:1, http://b:2]\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	cmd := serverCommand()
	cmd.Flags().String("config", "", "")
	if err := cmd.ParseFlags([]string{"--config", path, "--name", "from-flag"}); err != nil {
		t.Fatal(err)
	}
	environ := []string{"ROLLCALL_ZONE=from-env", "ROLLCALL_NAME=from-env", "PATH=/bin"}
	if err := setFlagsFromEnvAndConfig(cmd.Flags(), environ); err != nil {
		t.Fatal(err)
	}
	for name, want := range map[string]string{"name": "from-flag", "zone": "from-env", "node": "from-file", "capacity": "100000", "etcd": "[http://a:1,http://b:2]"} {
		if got := cmd.Flags().Lookup(name).Value.String(); got != want {
			t.Errorf("--%s is %q, want %q", name, got, want)
		}
	}
}

func TestControllerWithoutEtcdIsAliveButNotReady(t *testing.T) {
	kubeconfig := filepath.Join(t.TempDir(), "kubeconfig")
	config := "apiVersion: v1\nkind: Config\nclusters: [{name: c, cluster: {server: 'http://127.0.0.1:1'}}]\ncontexts: [{name: c, context: {cluster: c}}]\ncurrent-context: c\n"
	if err := os.WriteFile(kubeconfig, []byte(config), 0o600); err != nil {
		t.Fatal(err)
	}
	free, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	address := free.Addr().String()
	free.Close()
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan int, 1)
	go func() {
		ended <- run(ctx, []string{"controller", "--namespace", "n", "--etcd", "http://127.0.0.1:1", "--kubeconfig", kubeconfig, "--http", address, "--log-level", "error"}, nil)
	}()
	get := func(path string) (int, string) {
		response, err := http.Get("http://" + address + path)
		if err != nil {
			return 0, err.Error()
		}
		defer response.Body.Close()
		body, _ := io.ReadAll(response.Body)
		return response.StatusCode, string(body)
	}
	deadline := time.After(time.Minute)
	for status, body := get("/healthz"); status != http.StatusOK; status, body = get("/healthz") {
		select {
		case <-deadline:
			t.Fatalf("/healthz: %d %s", status, body)
		case <-time.After(10 * time.Millisecond):
		}
	}
	if status, body := get("/readyz"); status != http.StatusServiceUnavailable || !strings.Contains(body, "starting") {
		t.Errorf("/readyz: %d %q, want 503 and why", status, body)
	}
	cancel()
	if status := <-ended; status != 0 {
		t.Errorf("status %d after the end of its context", status)
	}
}
