# Builds the programs of a release, their archives and SBOMs, and the manifest for krew. Run it with
# `make release`, which adds the image and the chart.
version: 2
project_name: rollcall
dist: bin/release
snapshot:
  version_template: "{{ .Env.VERSION }}"

builds:
  - &build
    id: rollcall
    binary: rollcall
    main: ./cmd/rollcall
    targets: [linux_amd64, linux_arm64, darwin_amd64, darwin_arm64, windows_amd64, windows_arm64]
    # With these settings, a commit gives the same files on every machine.
    env: [CGO_ENABLED=0, GOFLAGS=-trimpath -gcflags=all=-dwarf=false -buildvcs=auto, GOEXPERIMENT=]
    mod_timestamp: "{{ .CommitTimestamp }}"
    ldflags: -s -w -X github.com/rollcall-dev/rollcall/internal/version.number=v{{ .Version }}
  - {<<: *build, id: plugin, binary: kubectl-presence, main: ./cmd/kubectl-presence}

archives:
  - &archive
    id: rollcall
    ids: [rollcall]
    name_template: "{{ .Binary }}_{{ .Version }}_{{ .Os }}_{{ .Arch }}"
    format_overrides: [{goos: windows, formats: [zip]}]
    builds_info: {owner: root, group: root, mode: 0755}
    files:
      - {src: LICENSE, info: {owner: root, group: root, mode: 0644, mtime: "{{ .CommitDate }}"}}
  - {<<: *archive, id: plugin, ids: [plugin]}

sboms:
  - artifacts: binary
    documents: ["{{ .Binary }}_{{ .Version }}_{{ .Os }}_{{ .Arch }}.cdx.json"]
    cmd: ../tools/cyclonedx-gomod
    args: [bin, -json, -std, -noserial, -notimestamp, -version, "v{{ .Version }}", -output, $document, $artifact]

krews:
  - name: presence
    ids: [plugin]
    skip_upload: true
    repository: {owner: rollcall-dev, name: rollcall}
    url_template: https://github.com/rollcall-dev/rollcall/releases/download/v{{ .Version }}/{{ .ArtifactName }}
    homepage: https://github.com/rollcall-dev/rollcall
    short_description: Move clients off servers that hang
    description: |
      Rollcall moves the clients of a server that hangs to healthy servers.
      This plugin explains the state of servers, finds clients, drains servers,
      prepares Services for failover and pauses Rollcall for single servers.
    caveats: "The plugin needs Rollcall in the cluster: https://github.com/rollcall-dev/rollcall"
