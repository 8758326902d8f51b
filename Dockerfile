# The image with the program rollcall. `make image` builds it, and sets the version. You can replace both base images:
#   make image BASE_BUILD=mirror.example/golang:1.27 BASE_RUN=scratch
# They have their full names, because podman and buildah assume no registry.
ARG BASE_BUILD=docker.io/library/golang:1.27
ARG BASE_RUN=gcr.io/distroless/static:nonroot
# buildx sets these platforms. Debian 12's podman and buildah don't, so `make image` passes them. Docker's legacy builder
# needs the value linux for both.
ARG BUILDER_PLATFORM=$BUILDPLATFORM
ARG IMAGE_PLATFORM=$TARGETPLATFORM

# Go cross-compiles, so this stage runs on the builder's own platform, and needs no emulator.
FROM --platform=$BUILDER_PLATFORM ${BASE_BUILD} AS build
WORKDIR /src
# The modules are a layer of their own, which a change of the code leaves alone.
COPY go.mod go.sum ./
RUN go mod download
COPY . .
ARG TARGETARCH
# What `rollcall version` prints: Git isn't part of what is copied.
ARG VERSION
RUN CGO_ENABLED=0 GOARCH=${TARGETARCH} \
    go build -trimpath -gcflags=all=-dwarf=false -ldflags="-s -w -X github.com/rollcall-dev/rollcall/internal/version.number=${VERSION}" \
    -o /out/rollcall ./cmd/rollcall

# Without a platform of its own, buildah would give this stage that of the first.
FROM --platform=$IMAGE_PLATFORM ${BASE_RUN}
COPY --from=build /out/rollcall /rollcall
# With this, `kubectl exec` finds the program by its name.
ENV PATH=/:$PATH
# The number of distroless's "nonroot", so that it means the same on any base,
# and so that runAsNonRoot can be verified.
USER 65532:65532
ENTRYPOINT ["/rollcall"]
