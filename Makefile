# To build and try Rollcall, you need Go, make, git and Bash. `make test` also needs
# Node.js. It writes into this directory, and into the caches of Go, npm and micromamba.
# Only the commands that need root install Debian packages.

ifeq ($(shell command -v go 2>/dev/null),)
$(error Go isn't on the PATH. Install Go 1.27 or newer: https://go.dev/dl)
endif

# hack/go-env explains these settings.
export CGO_ENABLED := 0
export GOFLAGS := $(shell . hack/go-env && echo "$$GOFLAGS")

BIN   := bin
TOOLS := $(BIN)/tools
# Prints the directory with etcd, kube-apiserver and kubectl. hack/assets installs them first
# if they are missing. ASSETS accepts conda-forge's older Kubernetes, unless CI=true.
NEWEST_ASSETS = echo "Looking for etcd and kube-apiserver" >&2 && go run ./hack/assets
ASSETS = $(NEWEST_ASSETS) -conda-forge
# Runs `go test`, and lists the skipped tests. With CI=true, they fail the run. Property tests
# draw the same inputs in every run: `make explore` draws others. nft is in /usr/sbin.
TEST   = dir=$$($(ASSETS)) && KUBEBUILDER_ASSETS="$$dir" RAPID_SEED=1 PATH="$$PATH:/usr/sbin" go run ./hack/testrun
# The container engine of `make image`. auto is docker, podman or buildah, whichever answers. none writes an archive.
ENGINE ?= auto
# The processor architecture of the image, such as arm64. The default is that of this machine.
ARCH   ?=
# The image that the chart installs by default.
IMAGE  ?= ghcr.io/rollcall-dev/rollcall:$(shell sed -n 's/^appVersion: //p' charts/rollcall/Chart.yaml)
# Arguments for `make demo`, `make test`, `make measure` and `make sim`.
ARGS   ?=
# How long `make failstatic` stops each part.
FOR    ?= 5m

.DEFAULT_GOAL := help
.DELETE_ON_ERROR:

.PHONY: help
help: ## Show this list.
	@awk 'BEGIN { FS = ":.*## " } /^[a-z0-9-]+:.*## / { printf "  make %-18s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)

.PHONY: build
build: ## Build bin/rollcall and bin/kubectl-presence.
	@hack/build Rollcall -o $(BIN)/ ./cmd/...

.PHONY: demo
demo: ## Run Rollcall on this machine: a server hangs, and its clients move. ARGS=--once ends by itself.
	@# exec, so that the demo itself receives Ctrl-C and cleans up.
	@dir=$$($(ASSETS)) && \
		hack/build "Rollcall and its demo" -o $(BIN)/ ./cmd/... ./hack/demo ./test/crowd/cmd/crowd && \
		KUBEBUILDER_ASSETS="$$dir" exec $(BIN)/demo $(ARGS)

.PHONY: assets
assets: ## Install etcd, kube-apiserver and kubectl for the demo and the tests, and print their directory.
	@$(ASSETS)

.PHONY: assets-newest
assets-newest: ## The same, but never with conda-forge's older Kubernetes. It may take minutes to build.
	@$(NEWEST_ASSETS)

.PHONY: tidy
tidy: ## Tidy the Go modules, and give them the same versions of their dependencies.
	go run ./hack/align

.PHONY: generate
generate: $(TOOLS)/controller-gen ## Generate code and CRDs from api/v1alpha1, and the tables in docs/.
	hack/generate .
	go run ./hack/docs

.PHONY: verify-generated
verify-generated: $(TOOLS)/controller-gen ## Check that `make generate` changes nothing.
	hack/verify-generated
	go run ./hack/docs -check

.PHONY: chart
chart: $(TOOLS)/helm ## Generate the chart's CRDs, roles and list of values, and config/default.
	HELM=$(TOOLS)/helm go run ./hack/chart

.PHONY: verify-chart
verify-chart: $(TOOLS)/helm ## Check that `make chart` changes nothing.
	HELM=$(TOOLS)/helm go run ./hack/chart -check

.PHONY: verify-api
verify-api: $(TOOLS)/apidiff ## Check that the Go packages, documented names and stored names of the last release still exist.
	go run ./hack/released

.PHONY: page
page: ## Build the web page of kubectl presence ui from its TypeScript. Needs Node.js.
	@hack/page

.PHONY: bpf
bpf: ## Compile the eBPF program that counts requests. Needs clang 19: hack/test-packages installs it.
	hack/bpf

.PHONY: verify-page
verify-page: ## Check that `make page` changes nothing.
	@hack/page -check

.PHONY: browser-example
browser-example: ## Type-check and build the page of docs/browsers.md, into bin/browser-example.
	@hack/browser-example

.PHONY: lint
lint: $(TOOLS)/golangci-lint $(TOOLS)/actionlint ## Run golangci-lint, and actionlint for .github/workflows.
	GOGC=400 GOMEMLIMIT=6GiB $(TOOLS)/golangci-lint run
	cd hack/lab/programs && ../../../$(TOOLS)/golangci-lint run
	$(TOOLS)/actionlint

.PHONY: vulncheck
vulncheck: ## List known vulnerabilities in the code that the programs and the SDK call. Needs vuln.go.dev.
	go run golang.org/x/vuln/cmd/govulncheck@v1.11.0 ./cmd/... ./client

.PHONY: fmt
fmt: $(TOOLS)/golangci-lint ## Format all Go files.
	$(TOOLS)/golangci-lint fmt

.PHONY: vet
vet: ## Run go vet.
	go vet ./...

.PHONY: test-fast
test-fast: ## Run the unit tests, go vet and gofmt. Needs only Go.
	hack/check-format
	go vet ./...
	go test -short ./...

.PHONY: clients
clients: ## Install MQTT.js for the tests, into bin/clients.
	@hack/clients

.PHONY: databases
databases: ## Install the databases that the tests probe, into bin/databases.
	@hack/databases

.PHONY: test-clients
test-clients: clients ## Test a heartbeat server with common MQTT and HTTP clients, and with those in the docs.
	@$(TEST) ./test/clients

.PHONY: verify
verify: lint verify-generated verify-chart verify-api verify-page browser-example ## Run the linters, and check the generated files and the released API.

.PHONY: test
test: build clients browser-example databases $(TOOLS)/helm ## Run the tests, with a real etcd and kube-apiserver. CI adds ARGS='-race -full'.
	@$(TEST) $(ARGS)

.PHONY: test-versions
test-versions: $(TOOLS)/helm ## Install the chart on an API server of each Kubernetes version that it supports.
	@dir=$$($(NEWEST_ASSETS) -older) && set -x && KUBEBUILDER_ASSETS="$$dir" go test ./test/versions -count 1 -v -timeout 20m -args -older

.PHONY: test-kernel
test-kernel: ## Run the tests of cgroups, sockets and processes on Debian's kernel, with cgroups v2 and IPVS. Needs root.
	hack/kernel-tests

.PHONY: explore
explore: ## Run the unit tests with 1,000 times as many inputs for property tests, and new ones.
	RAPID_CHECKS=100000 go test -short -count 1 -timeout 3h ./...

.PHONY: fuzz
fuzz: ## Fuzz each parser for 30 seconds.
	hack/fuzz 30s

.PHONY: failstatic
failstatic: ## Stop each part of an installation for 5 minutes (FOR=20s is quicker).
	@dir=$$($(ASSETS)) && set -x && KUBEBUILDER_ASSETS="$$dir" go test ./test/failstatic -count 1 -v -timeout 2h -args -for $(FOR)

.PHONY: bench
bench: build ## Run all Go benchmarks. Takes 11 minutes.
	@dir=$$($(NEWEST_ASSETS)) && set -x && KUBEBUILDER_ASSETS="$$dir" go test -run '^$$' -bench . -benchmem ./...

.PHONY: measure
measure: ## Run the benchmark NAME, and replace its table in test/results. Without NAME, list them.
	@go run ./hack/measure $(NAME) $(ARGS)

.PHONY: sim
sim: ## Run the simulator's scenarios, and 1,000 random ones.
	go run ./hack/sim $(ARGS)
	go test ./test/sim/heartbeats -count 1 -timeout 1h -run TestProperties -rapid.checks 1000

.PHONY: image
image: ## Build the image with docker, podman or buildah, or else into bin/rollcall-image.tar. Takes ARCH=arm64.
	@go run ./hack/image -engine '$(ENGINE)' -arch '$(ARCH)' -t '$(IMAGE)' -o $(BIN)/rollcall-image.tar \
		-base-build '$(BASE_BUILD)' -base-run '$(BASE_RUN)'

.PHONY: test-image
test-image: ## Build the image with buildah and podman, and run the programs for arm64 under QEMU. Needs root.
	@dir=$$($(ASSETS)) && KUBEBUILDER_ASSETS="$$dir" hack/image-tests

.PHONY: release
release: $(TOOLS)/helm $(TOOLS)/goreleaser $(TOOLS)/cyclonedx-gomod ## Build all files of a release into dist/. PLATFORMS=linux/amd64 is quick.
	hack/release/build $(PLATFORMS)

.PHONY: verify-release
verify-release: $(TOOLS)/helm $(TOOLS)/crane $(TOOLS)/krew ## Install and run the files in dist/ as users do, and check that a second build gives the same.
	@dir=$$($(NEWEST_ASSETS)) && set -x && KUBEBUILDER_ASSETS="$$dir" HELM=$(CURDIR)/$(TOOLS)/helm \
		go test ./test/release -count 1 -v -timeout 1h -args -try

.PHONY: publish
publish: $(TOOLS)/helm $(TOOLS)/crane ## Push the images and the chart in dist/ to REGISTRY, and print their digests.
	@hack/publish $(REGISTRY)

.PHONY: e2e
e2e: ## Check in a real cluster that Rollcall helps, and does no harm. Needs root, takes under 20 minutes.
	hack/e2e quick

.PHONY: e2e-all
e2e-all: ## Run all end-to-end tests, and replace their tables in test/results. Run it again to resume.
	hack/e2e all

.PHONY: clean
clean: ## Remove all that was built, except the tools, etcd and kube-apiserver.
	rm -rf dist
	find $(BIN) -mindepth 1 -maxdepth 1 ! -name k8s ! -name tools -exec rm -rf {} + 2>/dev/null || true

.PHONY: clean-all
clean-all: ## Remove bin/ and dist/.
	rm -rf $(BIN) dist

# Modules of their own pin the tools, which keeps their dependencies out of Rollcall's go.mod.
$(TOOLS)/controller-gen: hack/tools/go.mod hack/tools/go.sum
	@hack/install-tool $@ hack/tools sigs.k8s.io/controller-tools/cmd/controller-gen

$(TOOLS)/apidiff: hack/tools/go.mod hack/tools/go.sum
	@hack/install-tool $@ hack/tools golang.org/x/exp/cmd/apidiff

$(TOOLS)/helm: hack/helm/go.mod hack/helm/go.sum
	@hack/install-tool $@ hack/helm helm.sh/helm/v4/cmd/helm

$(TOOLS)/golangci-lint: hack/tools/go.mod hack/tools/go.sum
	@hack/install-tool $@ hack/tools github.com/golangci/golangci-lint/v2/cmd/golangci-lint

$(TOOLS)/actionlint: hack/tools/go.mod hack/tools/go.sum
	@hack/install-tool $@ hack/tools github.com/rhysd/actionlint/cmd/actionlint

$(TOOLS)/crane: hack/release/tools/go.mod hack/release/tools/go.sum
	@hack/install-tool $@ hack/release/tools github.com/google/go-containerregistry/cmd/crane

$(TOOLS)/krew: hack/release/tools/go.mod hack/release/tools/go.sum
	@hack/install-tool $@ hack/release/tools sigs.k8s.io/krew/cmd/krew

# The tool writes its own checksum into each SBOM, so its build must be reproducible.
$(TOOLS)/cyclonedx-gomod: hack/release/tools/go.mod hack/release/tools/go.sum
	@GOFLAGS=-buildvcs=false hack/build cyclonedx-gomod -C hack/release/tools -o "$(CURDIR)/$@" github.com/CycloneDX/cyclonedx-gomod/cmd/cyclonedx-gomod

$(TOOLS)/goreleaser:
	GOBIN=$(CURDIR)/$(TOOLS) go install -ldflags '-s -w' github.com/goreleaser/goreleaser/v2@v2.20.7
