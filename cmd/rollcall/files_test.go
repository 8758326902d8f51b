package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/text/encoding/unicode"

	"github.com/rollcall-dev/rollcall/client"
	"github.com/rollcall-dev/rollcall/internal/certificate"
	"github.com/rollcall-dev/rollcall/internal/store/storetest"
	"github.com/rollcall-dev/rollcall/server/auth"
)

// withByteOrderMarks returns a text as editors and shells on Windows save it.
func withByteOrderMarks(t *testing.T, text string) map[string]string {
	t.Helper()
	text = strings.ReplaceAll(text, "\n", "\r\n")
	wide := func(order unicode.Endianness) string {
		s, err := unicode.UTF16(order, unicode.UseBOM).NewEncoder().String(text)
		if err != nil {
			t.Fatal(err)
		}
		return s
	}
	return map[string]string{"UTF-8": "\ufeff" + text, "UTF-16LE": wide(unicode.LittleEndian), "UTF-16BE": wide(unicode.BigEndian)}
}

// PowerShell writes the output of a command to a file in UTF-16.
func TestBackupWithByteOrderMarkIsRestored(t *testing.T) {
	etcdURL := "http://" + strings.Join(storetest.StartEtcd(t), ",http://")
	for encoding, text := range withByteOrderMarks(t, "{\"end\": 0}\n") {
		if _, output, err := runWithStdin(t.Context(), text, "restore", "--etcd", etcdURL); err != nil || !strings.Contains(output, "Restored 0 of 0 clients") {
			t.Errorf("%s: %q, %v", encoding, output, err)
		}
	}
}

// The parsers of these files wouldn't notice the mark: they would change the first token, or skip the first certificate.
func TestCredentialsWithByteOrderMarkAreRefused(t *testing.T) {
	path := filepath.Join(t.TempDir(), "file")
	for encoding, text := range withByteOrderMarks(t, "secret eve connect\n") {
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		errs := map[string]error{}
		_, errs["a server's tokens"] = auth.ReadTokens(path, false)
		_, errs["a server's authorities"] = certificate.NewReloader(certificate.Config{CAFile: path})
		_, errs["a client's token"] = client.TokenFile(path)(t.Context())
		_, errs["a client's authorities"] = client.TrustFile(path)
		for name, err := range errs {
			if err == nil || !strings.Contains(err.Error(), path+" must be UTF-8") {
				t.Errorf("%s in %s: %v", name, encoding, err)
			}
		}
	}
}
