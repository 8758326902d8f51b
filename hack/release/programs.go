package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/rollcall-dev/rollcall/hack/gobuild"
	"github.com/rollcall-dev/rollcall/hack/oci"
)

const plugin = "kubectl-presence"

// programs builds the programs one at a time, because each build uses all processors.
func (r release) programs(ctx context.Context) error {
	bom, err := r.tool(ctx, "cyclonedx-gomod", "github.com/CycloneDX/cyclonedx-gomod/cmd/cyclonedx-gomod")
	if err != nil {
		return err
	}
	license, err := os.ReadFile(filepath.Join(r.Root, "LICENSE"))
	if err != nil {
		return err
	}
	for _, platform := range r.platforms {
		for _, program := range []string{"rollcall", plugin} {
			if err := r.Build(ctx, program, platform, r.binary(program, platform)); err != nil {
				return err
			}
			content, err := os.ReadFile(r.binary(program, platform))
			if err != nil {
				return err
			}
			files := []file{{filepath.Base(r.binary(program, platform)), content, 0o755}, {"LICENSE", license, 0o644}}
			if err := pack(r.archive(program, platform), r.Time, files); err != nil {
				return err
			}
			// Leave out the serial number and the time, which would differ in each run.
			list := exec.CommandContext(ctx, bom, "bin", "-json", "-std", "-noserial", "-notimestamp", "-version", "v"+r.Version,
				"-output", r.name(program, platform)+".cdx.json", r.binary(program, platform))
			if out, err := list.CombinedOutput(); err != nil {
				return fmt.Errorf("listing the modules in %s for %s: %w\n%s", program, platform, err, out)
			}
		}
	}
	return nil
}

// binary returns the path at which a program is built.
func (r release) binary(program, platform string) string {
	if strings.HasPrefix(platform, "windows/") {
		program += ".exe"
	}
	return filepath.Join(r.Root, "bin", "release", strings.ReplaceAll(platform, "/", "_"), program)
}

// name returns the path of a published file of a program, without its extension.
func (r release) name(program, platform string) string {
	return r.path("%s_%s_%s", program, r.Version, strings.ReplaceAll(platform, "/", "_"))
}

func (r release) archive(program, platform string) string {
	if strings.HasPrefix(platform, "windows/") {
		return r.name(program, platform) + ".zip"
	}
	return r.name(program, platform) + ".tar.gz"
}

// tool builds a program that hack/release/tools pins, and returns its path.
func (r release) tool(ctx context.Context, name, pkg string) (string, error) {
	path := filepath.Join(r.Root, "bin", "release", name)
	return path, gobuild.Run(ctx, gobuild.Build{
		Description: name, Dir: filepath.Join(r.Root, "hack", "release", "tools"), OutputPath: path, Packages: []string{pkg}, LDFlags: "-s -w",
		// The tool writes its own checksum into each list, so its build must be reproducible.
		Env: []string{"GOFLAGS=-trimpath -buildvcs=false"},
	})
}

// image writes one archive with the image for all architectures.
func (r release) image(context.Context) error {
	image := oci.Image{
		Name: r.Repository + ":" + r.Version, Created: r.Time,
		Labels: map[string]string{
			"org.opencontainers.image.source":   "https://" + module,
			"org.opencontainers.image.version":  r.Version,
			"org.opencontainers.image.revision": r.Commit,
			"org.opencontainers.image.licenses": "Apache-2.0",
		},
	}
	for _, platform := range r.platforms {
		arch, ok := strings.CutPrefix(platform, "linux/")
		if !ok {
			continue
		}
		binary, err := os.ReadFile(r.binary("rollcall", platform))
		if err != nil {
			return err
		}
		image.Programs = append(image.Programs, oci.Program{Arch: arch, Binary: binary})
	}
	f, err := os.Create(r.path("rollcall_%s_image.tar", r.Version))
	if err != nil {
		return err
	}
	defer f.Close()
	if err := oci.Write(f, image); err != nil {
		return err
	}
	return f.Close()
}
