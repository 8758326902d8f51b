name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  test:
    uses: ./.github/workflows/ci.yaml

  publish:
    needs: test
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    permissions:
      contents: write # the release on GitHub
      packages: write # the images and the chart
      id-token: write # signatures without a key
      attestations: write
    env:
      REGISTRY: ghcr.io/${{ github.repository_owner }}
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          fetch-depth: 0 # make verify-release clones this checkout, and installs from the clone
      - uses: actions/setup-go@b7ad1dad31e06c5925ef5d2fc7ad053ef454303e # v7.0.0
        with:
          go-version: "1.27"
          check-latest: true
          cache: false # a release uses nothing that another job has built
      - uses: sigstore/cosign-installer@6f9f17788090df1f26f669e9d70d6ae9567deba6 # v4.1.2

      - name: Take the notes from the changelog
        run: hack/release/notes "$GITHUB_REF_NAME" >"$RUNNER_TEMP/notes.md"
      - run: make release
      - run: make verify-release
      - name: Push the images and the chart, and sign them
        id: push
        env:
          TOKEN: ${{ github.token }}
        run: |
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$TOKEN"
          make publish REGISTRY="$REGISTRY" >digests
          xargs cosign sign --yes <digests
          cosign sign-blob --yes --bundle dist/SHA256SUMS.sigstore.json dist/SHA256SUMS
          sed -n '1s/.*@/image=/p' digests >>"$GITHUB_OUTPUT"

      - uses: actions/attest@1e69f48acb82d1966a394da916b4c1698aa569d6 # v4.2.2
        with:
          subject-checksums: dist/SHA256SUMS
      - uses: actions/attest@1e69f48acb82d1966a394da916b4c1698aa569d6 # v4.2.2
        with:
          subject-name: ${{ env.REGISTRY }}/rollcall
          subject-digest: ${{ steps.push.outputs.image }}
          push-to-registry: true
          create-storage-record: false

      - run: gh release create "$GITHUB_REF_NAME" --verify-tag --notes-file "$RUNNER_TEMP/notes.md" --prerelease=${{ contains(github.ref_name, '-') }} dist/*
        env:
          GH_TOKEN: ${{ github.token }}
