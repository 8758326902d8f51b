// Package image builds the container image with `make image` and real engines, and runs the programs for arm64 under
// QEMU. It makes its own base images, and pulls nothing. Only `make test-image` runs these tests.
package image
