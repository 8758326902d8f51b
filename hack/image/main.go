// Command image builds Rollcall's container image. By default, it needs no container engine, and writes an archive for
// `docker load`, `ctr images import` or `kind load image-archive`:
//
//	go run ./hack/image -o bin/rollcall-image.tar -t registry.example/rollcall:dev -arch amd64
//
// With -engine, as in `make image`, the image ends up in that engine. The engine builds the Dockerfile if it can, and
// otherwise loads the archive.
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
	"maps"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"

	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"

	"github.com/rollcall-dev/rollcall/hack/checkout"
)

// options are the flags for Rollcall's own image.
type options struct {
	out, imageName, archs, engine string
	// baseBuild and baseRun replace the base images of the Dockerfile.
	baseBuild, baseRun string
}

func main() {
	var o options
	flag.StringVar(&o.out, "o", "bin/rollcall-image.tar", "`file` to write")
	flag.StringVar(&o.imageName, "t", "", "`name` of the image. Default: the image that the chart installs")
	flag.StringVar(&o.archs, "arch", "", "processor `architectures`, separated by commas. Default: that of this machine")
	flag.StringVar(&o.engine, "engine", noEngine, "`command` of the container engine that gets the image, or auto")
	flag.StringVar(&o.baseBuild, "base-build", "", "`image` with Go, in which an engine compiles")
	flag.StringVar(&o.baseRun, "base-run", "", "`image` to which an engine adds the program")
	entrypoint := flag.String("entrypoint", "", "`path` of the program to run, in an image of other files")
	flag.Parse()
	var err error
	if *entrypoint == "" {
		err = buildRollcallImage(context.Background(), o)
	} else {
		err = writeLabImage(o.out, o.imageName, *entrypoint, flag.Args())
	}
	if err != nil {
		fmt.Fprintf(os.Stderr, "image: %v\n", err)
		os.Exit(1)
	}
}

func buildRollcallImage(ctx context.Context, o options) error {
	c, err := checkout.Find(ctx)
	if err != nil {
		return err
	}
	tag, err := name.NewTag(cmp.Or(o.imageName, c.ImageRepository+":"+c.ImageTag))
	if err != nil {
		return fmt.Errorf("-t: %w", err)
	}
	e, err := findEngine(ctx, o.engine)
	if err != nil {
		return err
	}
	archs, build := parseArchs(o.archs), e.buildCommand(ctx)
	switch {
	case e != nil && len(archs) > 1:
		return fmt.Errorf("%s gets an image for one architecture. For several, set ENGINE=%s to write an archive", e, noEngine)
	case build != nil:
		return e.run(ctx, append(build, dockerfileArgs(c, o, tag, archs[0])...)...)
	case o.baseRun != "" && o.baseRun != "scratch":
		return errors.New("only Docker with buildx, podman and buildah can build on BASE_RUN. Use one of them, or leave BASE_RUN out")
	}
	if err := writeRollcallArchive(ctx, c, o.out, tag, archs); err != nil || e == nil {
		return err
	}
	return e.run(ctx, "load", "--input", o.out)
}

// parseArchs returns Go's names of the architectures in a list. It also knows those of uname, which many shells have in
// the variable ARCH.
func parseArchs(list string) []string {
	return strings.Split(strings.NewReplacer("x86_64", "amd64", "aarch64", "arm64").Replace(cmp.Or(list, runtime.GOARCH)), ",")
}

// dockerfileArgs returns the arguments of an engine's build. The image gets its full name, because podman and buildah
// would put a short one under localhost, where no kubelet looks for it.
func dockerfileArgs(c checkout.Checkout, o options, tag name.Tag, arch string) []string {
	platform := "linux/" + arch
	args := []string{"--tag=" + fullImageName(tag), "--platform=" + platform, "--build-arg=IMAGE_PLATFORM=" + platform, "--build-arg=VERSION=v" + c.Version}
	if o.baseBuild != "" {
		args = append(args, "--build-arg=BASE_BUILD="+o.baseBuild)
	}
	if o.baseRun != "" {
		args = append(args, "--build-arg=BASE_RUN="+o.baseRun)
	}
	labels := imageLabels(c)
	for _, key := range slices.Sorted(maps.Keys(labels)) {
		args = append(args, "--label="+key+"="+labels[key])
	}
	return append(args, c.Root)
}

func writeRollcallArchive(ctx context.Context, c checkout.Checkout, out string, tag name.Tag, archs []string) (err error) {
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
	return newRollcallImage(binary, arch, c.CommitTime, imageLabels(c))
}

func imageLabels(c checkout.Checkout) map[string]string {
	return map[string]string{
		"org.opencontainers.image.source":   "https://github.com/rollcall-dev/rollcall",
		"org.opencontainers.image.version":  c.Version,
		"org.opencontainers.image.revision": c.Commit,
		"org.opencontainers.image.licenses": "Apache-2.0",
	}
}
