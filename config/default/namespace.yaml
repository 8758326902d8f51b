apiVersion: v1
kind: Namespace
metadata:
  name: rollcall-system
  labels:
    # For the severer.
    pod-security.kubernetes.io/enforce: privileged
