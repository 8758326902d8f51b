# Lets the Node Healthcheck Operator fence dead nodes: see docs/nodes.md. The namespace is where that operator runs.
apiVersion: remediation.medik8s.io/v1alpha1
kind: NodeHealthCheck
metadata: {name: dead-nodes}
spec:
  selector: {matchExpressions: [{key: node-role.kubernetes.io/control-plane, operator: DoesNotExist}]}
  unhealthyConditions: [{type: rollcall.dev/Dead, status: "True", duration: 30s}]
  remediationTemplate: {apiVersion: self-node-remediation.medik8s.io/v1alpha1, kind: SelfNodeRemediationTemplate, name: self-node-remediation-automatic-strategy-template, namespace: openshift-workload-availability}
