package main

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"crypto/sha512"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/rollcall-dev/rollcall/test/controlplane/assets"
)

func TestEachOlderVersionHasAPinnedArchive(t *testing.T) {
	versions, err := assets.OlderVersions("../..")
	if err != nil {
		t.Fatal(err)
	}
	for _, version := range versions {
		for _, platform := range []string{"linux-amd64", "linux-arm64"} {
			if a, err := findArchive(pinnedArchives, version, platform); err != nil || len(a.sha512) != 2*sha512.Size {
				t.Errorf("%s for %s: got %+v and the error %v", version, platform, a, err)
			}
		}
	}
	if a, err := findArchive(pinnedArchives, "1.3", "linux-amd64"); err == nil {
		t.Errorf("got %s for the series 1.3", a.version)
	}
}

func TestOnlyThePinnedArchiveIsInstalled(t *testing.T) {
	var content bytes.Buffer
	zipped := gzip.NewWriter(&content)
	w := tar.NewWriter(zipped)
	for _, name := range assets.ProgramNames() {
		if err := w.WriteHeader(&tar.Header{Name: "controller-tools/envtest/" + name, Mode: 0o755}); err != nil {
			t.Fatal(err)
		}
	}
	if err := errors.Join(w.Close(), zipped.Close()); err != nil {
		t.Fatal(err)
	}
	server := httptest.NewServer(http.FileServerFS(fstest.MapFS{"pinned": {Data: content.Bytes()}, "changed": {Data: append(content.Bytes(), 0)}}))
	defer server.Close()

	for file, wantError := range map[string]string{"pinned": "<nil>", "changed": "checksum", "missing": "404"} {
		dir := filepath.Join(t.TempDir(), "assets")
		err := archive{url: server.URL + "/" + file, sha512: fmt.Sprintf("%x", sha512.Sum512(content.Bytes()))}.install(t.Context(), dir)
		if isInstalled := len(assets.MissingPrograms(dir)) == 0; isInstalled != (err == nil) || !strings.Contains(fmt.Sprint(err), wantError) {
			t.Errorf("%s: got the error %v, want %s. Installed: %t", file, err, wantError, isInstalled)
		}
	}
}
