package main

import (
	"bytes"
	"encoding/base64"
	"encoding/pem"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"
)

// newEmptyAPIServer starts an API server without objects. It also returns the first request that the server
// gets.
func newEmptyAPIServer(t *testing.T) (s *httptest.Server, firstRequest func() *http.Request) {
	t.Helper()
	var mu sync.Mutex
	var got *http.Request
	s = httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		mu.Lock()
		defer mu.Unlock()
		if got == nil {
			got = r
		}
		w.Header().Set("Content-Type", "application/json")
		_, _ = io.WriteString(w, `{"kind": "PresenceList", "apiVersion": "rollcall.dev/v1alpha1", "metadata": {}, "items": []}`)
	}))
	t.Cleanup(s.Close)
	return s, func() *http.Request {
		mu.Lock()
		defer mu.Unlock()
		return got
	}
}

// caDataEntry returns the entry for a server's certificate in a kubeconfig.
func caDataEntry(s *httptest.Server) string {
	authority := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: s.Certificate().Raw})
	return ", certificate-authority-data: " + base64.StdEncoding.EncodeToString(authority)
}

// writeKubeconfig writes a kubeconfig with one cluster and two contexts. The first context is the
// current one.
func writeKubeconfig(t *testing.T, server, cluster, user string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "config")
	text := fmt.Sprintf(`apiVersion: v1
kind: Config
current-context: first
clusters: [{name: there, cluster: {server: %q%s}}]
contexts:
- {name: first, context: {cluster: there, user: me, namespace: im}}
- {name: second, context: {cluster: there, user: me, namespace: shop}}
users: [{name: me, user: {%s}}]
`, server, cluster, user)
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// runWhy runs the command why, and returns its output.
func runWhy(t *testing.T, args ...string) string {
	t.Helper()
	var b bytes.Buffer
	run(t.Context(), append([]string{"why", "server-1"}, args...), newPlugin(&b, &b))
	return b.String()
}

func TestKubeconfigsWorkAsWithKubectl(t *testing.T) {
	claims := base64.RawURLEncoding.EncodeToString(fmt.Appendf(nil, `{"exp": %d}`, time.Now().Add(time.Hour).Unix()))
	idToken := "e30." + claims + ".c2ln"
	login := filepath.Join(t.TempDir(), "login")
	script := `#!/bin/sh
echo '{"apiVersion": "client.authentication.k8s.io/v1", "kind": "ExecCredential", "status": {"token": "from-a-plugin"}}'
`
	if err := os.WriteFile(login, []byte(script), 0o700); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		name, user string
		args       []string
		header     string
		want       string
		namespace  string
	}{
		{"a token", `token: secret`, nil, "Authorization", "Bearer secret", "im"},
		{"an auth-provider for OpenID Connect", `auth-provider: {name: oidc, config: {idp-issuer-url: "https://idp.test", client-id: rollcall, id-token: ` + idToken + `}}`, nil, "Authorization", "Bearer " + idToken, "im"},
		{"a credential plugin", `exec: {apiVersion: client.authentication.k8s.io/v1, interactiveMode: Never, command: "` + login + `"}`, nil, "Authorization", "Bearer from-a-plugin", "im"},
		{"another context", `token: secret`, []string{"--context", "second"}, "Authorization", "Bearer secret", "shop"},
		{"another namespace", `token: secret`, []string{"--namespace", "chat"}, "Authorization", "Bearer secret", "chat"},
		{"another user", `token: secret`, []string{"--as", "ann"}, "Impersonate-User", "ann", "im"},
	} {
		t.Run(c.name, func(t *testing.T) {
			s, first := newEmptyAPIServer(t)
			s.StartTLS() // without TLS, no credentials are sent
			output := runWhy(t, append(c.args, "--kubeconfig", writeKubeconfig(t, s.URL, caDataEntry(s), c.user))...)
			r := first()
			if r == nil {
				t.Fatalf("the API server was not asked: %s", output)
			}
			if got := r.Header.Get(c.header); got != c.want {
				t.Errorf("%s is %q, want %q", c.header, got, c.want)
			}
			if !strings.Contains(r.URL.Path, "/namespaces/"+c.namespace+"/") {
				t.Errorf("asked for %s, want namespace %s", r.URL.Path, c.namespace)
			}
		})
	}
}

func TestKubeconfigsAreMerged(t *testing.T) {
	s, first := newEmptyAPIServer(t)
	s.Start()
	context := filepath.Join(t.TempDir(), "context")
	text := "apiVersion: v1\nkind: Config\ncurrent-context: mine\ncontexts: [{name: mine, context: {cluster: there, user: me, namespace: both}}]\n"
	if err := os.WriteFile(context, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	t.Setenv("KUBECONFIG", context+string(filepath.ListSeparator)+writeKubeconfig(t, s.URL, "", "token: secret"))
	output := runWhy(t)
	if r := first(); r == nil || !strings.Contains(r.URL.Path, "/namespaces/both/") {
		t.Errorf("asked for %v: %s", r, output)
	}
}

func TestAProxyOfTheKubeconfigIsUsed(t *testing.T) {
	proxy, first := newEmptyAPIServer(t) // the server answers requests for any host, so it can act as a proxy
	proxy.Start()
	output := runWhy(t, "--kubeconfig", writeKubeconfig(t, "http://api.test", `, proxy-url: "`+proxy.URL+`"`, "token: secret"))
	if r := first(); r == nil || r.Host != "api.test" {
		t.Errorf("the proxy was asked for %v: %s", r, output)
	}
}

func TestConnectionErrorGivesReason(t *testing.T) {
	secure := httptest.NewTLSServer(http.NotFoundHandler())
	defer secure.Close()
	for _, c := range []struct{ name, server, user, wantErr string }{
		{"a certificate that isn't trusted", secure.URL, "token: secret", "certificate of the Kubernetes API at " + secure.URL + " isn't trusted. Check certificate-authority"},
		{"a credential plugin that isn't installed", secure.URL, "exec: {apiVersion: client.authentication.k8s.io/v1, interactiveMode: Never, command: /dev/null/login}", "credential plugin failed"},
		{"an auth-provider that Kubernetes has removed", secure.URL, "auth-provider: {name: gcp}", "The gcp auth plugin has been removed. Please use"},
	} {
		t.Run(c.name, func(t *testing.T) {
			output := runWhy(t, "--kubeconfig", writeKubeconfig(t, c.server, "", c.user))
			if !strings.Contains(output, c.wantErr) || strings.Count(output, "\n") != 1 {
				t.Errorf("%q lacks %q", output, c.wantErr)
			}
		})
	}
}
