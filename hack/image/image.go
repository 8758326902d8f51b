package main

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"os"
	"runtime"
	"strings"
	"time"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	"github.com/google/go-containerregistry/pkg/v1/types"
)

// newRollcallImage builds an image that contains only the binary and the directory /tmp. It has the same user and
// entry point as the Dockerfile.
func newRollcallImage(binary []byte, arch string, created time.Time, labels map[string]string) (v1.Image, error) {
	return newImage(v1.ConfigFile{
		Architecture: arch, Created: v1.Time{Time: created},
		Config: v1.Config{Entrypoint: []string{"/rollcall"}, User: "65532:65532", Env: []string{"PATH=/"}, Labels: labels},
	}, gzip.DefaultCompression, func(w *tar.Writer) error { return addFileToTar(w, "rollcall", binary, 0o755) })
}

// newLabImage builds an image of files, each given as SOURCE=/DESTINATION. It never leaves this machine, so
// compressing it would only cost time.
func newLabImage(entrypoint string, files []string) (v1.Image, error) {
	return newImage(v1.ConfigFile{
		Architecture: runtime.GOARCH,
		Config:       v1.Config{Entrypoint: []string{entrypoint}, Env: []string{"PATH=/usr/local/bin:/usr/bin:/bin:/"}},
	}, gzip.NoCompression, func(w *tar.Writer) error { return copyFilesToTar(w, files) })
}

// copyFilesToTar turns a source that appears again into a link, because busybox has hundreds of names. The container
// runtime creates the missing directories.
func copyFilesToTar(w *tar.Writer, files []string) error {
	var errs []error
	firstNames := map[string]string{}
	for _, file := range files {
		source, name, ok := strings.Cut(file, "=/")
		switch first, isLink := firstNames[source]; {
		case !ok:
			return fmt.Errorf("%q isn't SOURCE=/DESTINATION", file)
		case isLink:
			errs = append(errs, w.WriteHeader(&tar.Header{Name: name, Typeflag: tar.TypeLink, Linkname: first, Mode: 0o755}))
		default:
			content, err := os.ReadFile(source)
			errs = append(errs, err, addFileToTar(w, name, content, 0o755))
			firstNames[source] = name
		}
	}
	return errors.Join(errs...)
}

// newImage builds a Linux image with one layer, which holds /tmp and the files that addFiles writes.
func newImage(config v1.ConfigFile, compression int, addFiles func(*tar.Writer) error) (v1.Image, error) {
	var files bytes.Buffer
	w := tar.NewWriter(&files)
	if err := errors.Join(addFileToTar(w, "tmp/", nil, 0o1777), addFiles(w), w.Close()); err != nil {
		return nil, err
	}
	open := func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(files.Bytes())), nil }
	layer, err := tarball.LayerFromOpener(open, tarball.WithMediaType(types.OCILayer), tarball.WithCompressionLevel(compression), tarball.WithCompressedCaching)
	if err != nil {
		return nil, err
	}
	config.OS, config.RootFS.Type = "linux", "layers"
	base, err := mutate.ConfigFile(mutate.ConfigMediaType(mutate.MediaType(empty.Image, types.OCIManifestSchema1), types.OCIConfigJSON), &config)
	if err != nil {
		return nil, err
	}
	return mutate.AppendLayers(base, layer)
}
