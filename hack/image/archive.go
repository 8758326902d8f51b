package main

import (
	"archive/tar"
	"encoding/json"
	"errors"
	"io"
	"io/fs"
	"os"
	"strings"

	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/layout"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
)

// writeArchive writes the images, one per architecture, as a tar file with an OCI image layout. The same
// images always give the same bytes.
func writeArchive(to io.Writer, tag name.Tag, images []v1.Image) error {
	dir, err := os.MkdirTemp("", "rollcall-image-")
	if err != nil {
		return err
	}
	defer func() { _ = os.RemoveAll(dir) }()
	var index v1.ImageIndex = empty.Index
	for _, image := range images {
		config, err := image.ConfigFile()
		if err != nil {
			return err
		}
		index = mutate.AppendManifests(index, mutate.IndexAddendum{Add: image, Platform: config.Platform()})
	}
	annotations := map[string]string{"io.containerd.image.name": fullImageName(tag), "org.opencontainers.image.ref.name": tag.TagStr()}
	path, err := layout.Write(dir, mutate.AppendManifests(empty.Index, mutate.IndexAddendum{Add: index, Annotations: annotations}))
	if err != nil {
		return err
	}
	if err := writeDockerManifest(path, tag, images[0]); err != nil {
		return err
	}
	return writeReproducibleTar(to, os.DirFS(dir))
}

// fullImageName returns the name under which a kubelet looks for the image.
func fullImageName(tag name.Tag) string {
	return strings.Replace(tag.Name(), name.DefaultRegistry+"/", "docker.io/", 1)
}

// writeDockerManifest adds the manifest that Docker needs if it doesn't use containerd. That manifest can
// describe only one architecture.
func writeDockerManifest(to layout.Path, tag name.Tag, image v1.Image) error {
	manifest, err := image.Manifest()
	if err != nil {
		return err
	}
	const blobs = "blobs/sha256/"
	text, err := json.Marshal(tarball.Manifest{{
		Config: blobs + manifest.Config.Digest.Hex, Layers: []string{blobs + manifest.Layers[0].Digest.Hex}, RepoTags: []string{fullImageName(tag)},
	}})
	if err != nil {
		return err
	}
	return to.WriteFile("manifest.json", text, 0o644)
}

// writeReproducibleTar writes files as a tar file. Unlike tar.Writer.AddFS, it leaves out their times and owners.
func writeReproducibleTar(to io.Writer, files fs.FS) error {
	w := tar.NewWriter(to)
	err := fs.WalkDir(files, ".", func(path string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		content, err := fs.ReadFile(files, path)
		return errors.Join(err, addFileToTar(w, path, content, 0o644))
	})
	return errors.Join(err, w.Close())
}

// addFileToTar adds a file, or a directory if the path ends in a slash.
func addFileToTar(w *tar.Writer, path string, content []byte, mode int64) error {
	if err := w.WriteHeader(&tar.Header{Name: path, Mode: mode, Size: int64(len(content))}); err != nil {
		return err
	}
	_, err := w.Write(content)
	return err
}
