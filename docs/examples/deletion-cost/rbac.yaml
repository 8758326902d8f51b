# The ServiceAccount of the operator, and the permissions that it needs.
apiVersion: v1
kind: ServiceAccount
metadata: {name: deletion-cost, namespace: shop}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: deletion-cost, namespace: shop}
rules:
  - {apiGroups: [rollcall.dev], resources: [failovers], verbs: [get, list, watch]}
  - {apiGroups: [""], resources: [pods], verbs: [patch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: deletion-cost, namespace: shop}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: deletion-cost}
subjects: [{kind: ServiceAccount, name: deletion-cost, namespace: shop}]
