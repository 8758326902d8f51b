package main

import (
	"bytes"
	"context"
	"crypto/sha512"
	_ "embed"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"
)

const (
	// answerTimeout is how long to wait for the download server.
	answerTimeout = 20 * time.Second
	// downloadTimeout cancels a download that would take longer than building the programs.
	downloadTimeout = 4 * time.Minute
	archiveURL      = "https://github.com/kubernetes-sigs/controller-tools/releases/download/envtest-v%[1]s/envtest-v%[1]s-%[2]s.tar.gz"
)

//go:embed archives.txt
var pinnedArchives string

// An archive holds etcd, kube-apiserver and kubectl.
type archive struct{ version, url, sha512 string }

// findArchive returns the newest archive of a series of versions, such as 1 or 1.30. list has the format of archives.txt.
func findArchive(list, series, platform string) (archive, error) {
	var newest archive
	for line := range strings.Lines(list) {
		if f := strings.Fields(line); len(f) == 3 && strings.HasPrefix(f[0], series+".") && f[1] == platform {
			newest = archive{version: f[0], url: fmt.Sprintf(archiveURL, f[0], platform), sha512: f[2]}
		}
	}
	if newest.version == "" {
		return archive{}, fmt.Errorf("hack/assets/archives.txt has no Kubernetes %s.x for %s", series, platform)
	}
	return newest, nil
}

// install replaces dir with the archive's programs. After an error, dir has none of them.
func (a archive) install(ctx context.Context, dir string) error {
	logf("downloading Kubernetes %s", a.version)
	content, err := a.download(ctx)
	if err != nil {
		return err
	}
	if sum := fmt.Sprintf("%x", sha512.Sum512(content)); sum != a.sha512 {
		return fmt.Errorf("%s has the checksum %.16s…, but hack/assets/archives.txt pins %.16s…", a.url, sum, a.sha512)
	}
	unpacked := dir + ".new"
	if err := os.MkdirAll(unpacked, 0o755); err != nil {
		return err
	}
	defer func() { _ = os.RemoveAll(unpacked) }()
	tar := exec.CommandContext(ctx, "tar", "-xzf", "-", "-C", unpacked)
	tar.Stdin, tar.Stderr = bytes.NewReader(content), os.Stderr
	if err := tar.Run(); err != nil {
		return fmt.Errorf("unpacking %s: %w", a.url, err)
	}
	if err := os.RemoveAll(dir); err != nil {
		return err
	}
	return os.Rename(filepath.Join(unpacked, "controller-tools", "envtest"), dir)
}

func (a archive) download(ctx context.Context) ([]byte, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, a.url, nil)
	if err != nil {
		return nil, err
	}
	unanswered := time.AfterFunc(answerTimeout, func() { cancel(fmt.Errorf("no answer within %s", answerTimeout)) })
	resp, err := (&http.Client{Timeout: downloadTimeout}).Do(req)
	unanswered.Stop()
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("%s answers %s", a.url, resp.Status)
	}
	return io.ReadAll(resp.Body)
}
