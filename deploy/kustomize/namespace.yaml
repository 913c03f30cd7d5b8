apiVersion: v1
kind: Namespace
metadata:
  name: tollgate
  labels:
    pod-security.kubernetes.io/enforce: restricted
