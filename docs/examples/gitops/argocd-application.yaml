# Rollcall for Argo CD 3. Replace the repository, the revision and the image.
# Argo CD hasn't run this example. docs/gitops.md says what was checked.
apiVersion: argoproj.io/v1alpha1
kind: Application
metadata:
  name: rollcall
  namespace: argocd
  # Deletes Rollcall's pods before their permissions, so that the controllers can clean up.
  finalizers: [resources-finalizer.argocd.argoproj.io]
spec:
  project: default
  source:
    repoURL: https://git.example/platform/rollcall.git
    targetRevision: my-tag # the commit of your image
    path: charts/rollcall
    helm:
      releaseName: rollcall
      valuesObject:
        image: {repository: registry.example/rollcall, tag: dev}
        # The default of these two is auto, and Argo CD can't see what an earlier sync has chosen.
        profile: small
        certificates: {provider: job}
  destination:
    server: https://kubernetes.default.svc
    namespace: rollcall-system
  syncPolicy:
    # prune also deletes the previous Job for certificates.
    automated: {prune: true, selfHeal: true}
    syncOptions: [CreateNamespace=true]
    managedNamespaceMetadata:
      labels: {pod-security.kubernetes.io/enforce: privileged} # for the severer
