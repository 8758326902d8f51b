# Rollcall for Flux. Replace the repository, the tag and the image.
# Flux hasn't run this example. docs/gitops.md says what was checked.
apiVersion: v1
kind: Namespace
metadata:
  name: rollcall-system
  labels: {pod-security.kubernetes.io/enforce: privileged} # for the severer
  # Helm can't create its hook for the cleanup in a namespace that is being deleted.
  annotations: {kustomize.toolkit.fluxcd.io/prune: disabled}
---
apiVersion: source.toolkit.fluxcd.io/v1
kind: GitRepository
metadata: {name: rollcall, namespace: rollcall-system}
spec:
  interval: 10m
  url: https://git.example/platform/rollcall.git
  ref: {tag: my-tag} # the commit of your image
---
apiVersion: helm.toolkit.fluxcd.io/v2
kind: HelmRelease
metadata: {name: rollcall, namespace: rollcall-system}
spec:
  interval: 10m
  timeout: 15m # an upgrade restarts the agents one at a time, so raise it for many nodes
  releaseName: rollcall
  chart:
    spec:
      sourceRef: {kind: GitRepository, name: rollcall}
      chart: charts/rollcall
      reconcileStrategy: Revision # the chart's version changes only with a release
  values:
    image: {repository: registry.example/rollcall, tag: dev}
    # The default of these two is auto, which can depend on objects in the cluster.
    profile: small
    certificates: {provider: job}
