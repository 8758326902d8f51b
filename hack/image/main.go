// Command image builds Rollcall's container image without a container engine. It writes an archive for
// `docker load`, `ctr images import` or `kind load image-archive`:
//
//	go run ./hack/image -o bin/rollcall-image.tar -t registry.example/rollcall:dev -arch amd64
//
// With -entrypoint, it builds an image of other files, for the lab:
//
//	go run ./hack/image -o shell.tar -t shell:1 -entrypoint /bin/sh /bin/busybox=/bin/sh
package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strings"

	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"

	"github.com/rollcall-dev/rollcall/hack/checkout"
)

func main() {
	out := flag.String("o", "bin/rollcall-image.tar", "`file` to write")
	imageName := flag.String("t", "", "`name` of the image. Default: the image that the chart installs")
	archs := flag.String("arch", runtime.GOARCH, "processor `architectures`, separated by commas")
	entrypoint := flag.String("entrypoint", "", "`path` of the program to run, in an image of other files")
	flag.Parse()
	var err error
	if *entrypoint == "" {
		err = writeRollcallImage(context.Background(), *out, *imageName, strings.Split(*archs, ","))
	} else {
		err = writeLabImage(*out, *imageName, *entrypoint, flag.Args())
	}
	if err != nil {
		fmt.Fprintf(os.Stderr, "image: %v\n", err)
		os.Exit(1)
	}
}

func writeRollcallImage(ctx context.Context, out, imageName string, archs []string) error {
	c, err := checkout.Find(ctx)
	if err != nil {
		return err
	}
	tag, err := name.NewTag(cmp.Or(imageName, c.ImageRepository+":"+c.ImageTag))
	if err != nil {
		return fmt.Errorf("-t: %w", err)
	}
	images := make([]v1.Image, len(archs))
	for i, arch := range archs {
		if images[i], err = buildImage(ctx, c, arch); err != nil {
			return err
		}
	}
	if err := writeArchiveFile(out, tag, images...); err != nil {
		return err
	}
	info, err := os.Stat(out)
	if err != nil {
		return err
	}
	fmt.Printf("%s: %s for %s, %.1f MB\n", out, fullImageName(tag), strings.Join(archs, " and "), float64(info.Size())/1e6)
	return nil
}

func writeLabImage(out, imageName, entrypoint string, files []string) error {
	tag, err := name.NewTag(imageName)
	if err != nil {
		return fmt.Errorf("-t: %w", err)
	}
	image, err := newLabImage(entrypoint, files)
	if err != nil {
		return err
	}
	return writeArchiveFile(out, tag, image)
}

func writeArchiveFile(path string, tag name.Tag, images ...v1.Image) error {
	f, err := os.Create(path)
	if err != nil {
		return err
	}
	return errors.Join(writeArchive(f, tag, images), f.Close())
}

func buildImage(ctx context.Context, c checkout.Checkout, arch string) (v1.Image, error) {
	path := filepath.Join(c.Root, "bin", "rollcall-linux-"+arch)
	if err := c.Build(ctx, "rollcall", "linux/"+arch, path); err != nil {
		return nil, err
	}
	binary, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	return newRollcallImage(binary, arch, c.CommitTime, map[string]string{
		"org.opencontainers.image.source":   "https://github.com/rollcall-dev/rollcall",
		"org.opencontainers.image.version":  c.Version,
		"org.opencontainers.image.revision": c.Commit,
		"org.opencontainers.image.licenses": "Apache-2.0",
	})
}
