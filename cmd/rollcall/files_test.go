package main

import (
	"encoding/base64"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/spf13/pflag"
	"golang.org/x/text/encoding/unicode"

	"github.com/rollcall-dev/rollcall/internal/store/storetest"
	"github.com/rollcall-dev/rollcall/internal/tls/certificate"
	"github.com/rollcall-dev/rollcall/internal/tls/certificate/certificatetest"
	"github.com/rollcall-dev/rollcall/server/auth"
)

// inAllEncodings returns a text in the encodings of different editors and shells.
func inAllEncodings(t *testing.T, text string) map[string]string {
	t.Helper()
	wide := func(order unicode.Endianness) string {
		s, err := unicode.UTF16(order, unicode.UseBOM).NewEncoder().String(strings.ReplaceAll(text, "\n", "\r\n"))
		if err != nil {
			t.Fatal(err)
		}
		return s
	}
	return map[string]string{
		"unchanged": text, "with a byte-order mark": "\ufeff" + text, "with CRLF": strings.ReplaceAll(text, "\n", "\r\n"),
		"without a last newline": strings.TrimSuffix(text, "\n"),
		"in UTF-16LE":            wide(unicode.LittleEndian), "in UTF-16BE": wide(unicode.BigEndian),
	}
}

func TestFilesInWindowsEncodingsAreRead(t *testing.T) {
	key := base64.StdEncoding.EncodeToString(make([]byte, 32))
	dir := t.TempDir()
	cert, private := filepath.Join(dir, "tls.crt"), filepath.Join(dir, "tls.key")
	certificatetest.New(t, "test").Issue("rollcall", cert, private)
	pem := func(path string) string {
		raw, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		return string(raw)
	}
	for _, c := range []struct {
		name, text string
		read       func(path string) (string, error)
		want       string
	}{
		{"settings", "audience: büro\nanonymous: true\n", func(path string) (string, error) {
			var o authOptions
			flags := pflag.NewFlagSet("", pflag.ContinueOnError)
			flags.String("config", path, "")
			o.addFlags(flags)
			err := setFlagsFromEnvAndConfig(flags, nil)
			return o.serviceAccountAudience, err
		}, "büro"},
		{"tokens", "secret eve connect,watch\nother bob connect\n", func(path string) (string, error) {
			o := authOptions{tokensFile: path}
			a, err := o.staticAuthenticator()
			if err != nil {
				return "", err
			}
			p, err := a.Authenticate(t.Context(), auth.Credentials{Password: []byte("secret")})
			return p.Name + strings.Join(o.tokensFileWarnings, ""), err
		}, "eve"},
		{"gossip keys", key + "\n", func(path string) (string, error) {
			keys, err := readGossipKeys(path)
			return strings.TrimSpace(keys.Format()), err
		}, key},
		{"a certificate", pem(cert), func(path string) (string, error) {
			_, err := certificate.NewReloader(certificate.Config{CertFile: path, KeyFile: private, CAFile: path})
			return "", err
		}, ""},
		{"a key", pem(private), func(path string) (string, error) {
			_, err := certificate.NewReloader(certificate.Config{CertFile: cert, KeyFile: path})
			return "", err
		}, ""},
		{"a kubeconfig", "apiVersion: v1\nkind: Config\nclusters:\n- {name: c, cluster: {server: 'https://127.0.0.1:1'}}\ncontexts:\n- {name: c, context: {cluster: c}}\ncurrent-context: c\n", func(path string) (string, error) {
			config, err := (&kubeOptions{kubeconfig: path}).restConfig()
			if err != nil {
				return "", err
			}
			return config.Host, nil
		}, "https://127.0.0.1:1"},
	} {
		for how, text := range inAllEncodings(t, c.text) {
			t.Run(c.name+" "+how, func(t *testing.T) {
				path := filepath.Join(t.TempDir(), "file")
				if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
					t.Fatal(err)
				}
				if got, err := c.read(path); err != nil || got != c.want {
					t.Errorf("got %q and error %v, want %q", got, err, c.want)
				}
			})
		}
	}
}

// PowerShell writes the output of a command to a file in UTF-16.
func TestBackupInUTF16IsRestored(t *testing.T) {
	etcdURL := "http://" + strings.Join(storetest.StartEtcd(t), ",http://")
	for how, text := range inAllEncodings(t, "{\"end\": 0}\n") {
		if _, output, err := runWithStdin(t.Context(), text, "restore", "--etcd", etcdURL); err != nil || !strings.Contains(output, "Restored 0 of 0 clients") {
			t.Errorf("%s: %q, %v", how, output, err)
		}
	}
}
