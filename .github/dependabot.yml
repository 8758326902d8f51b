version: 2
updates:
  - package-ecosystem: gomod
    # Not hack/kube: test/controlplane/assets must name the same version of Kubernetes.
    # Run `make tidy` on the branch of an update, so that all modules get the new version.
    directories: [/, /hack/tools, /hack/helm, /hack/lab/programs, /hack/release/tools, /hack/bench/mochi]
    schedule: {interval: weekly}
    groups:
      kubernetes:
        patterns: [k8s.io/*, sigs.k8s.io/*]
      etcd:
        patterns: [go.etcd.io/*]
      others:
        update-types: [minor, patch]
  - package-ecosystem: npm
    directories: [/plugin/ui, /docs/examples/browser, /test/clients, /test/e2e/programs]
    schedule: {interval: monthly}
    groups:
      npm:
        patterns: ["*"]
  - package-ecosystem: github-actions
    directory: /
    schedule: {interval: monthly}
    groups:
      actions:
        patterns: ["*"]
