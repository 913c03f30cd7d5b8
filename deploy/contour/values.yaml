# Values of the Tollgate chart for contour.yaml:
#
#   helm install tollgate deploy/helm/tollgate --namespace tollgate --create-namespace -f deploy/contour/values.yaml
config:
  # Contour cannot send a token. The HTTP API keeps its tokens and its TLS.
  rls: {auth: none, plaintext: true}

networkPolicy:
  # Whoever reaches the open port can spend and refund its limits. Add your other clients, and Prometheus.
  clients:
    - namespaceSelector:
        matchLabels: {kubernetes.io/metadata.name: projectcontour}

rls:
  enabled: true
  rules:
    web:
      domain: web
      descriptors:
        - key: remote_address
          rate_limit: {unit: minute, requests_per_unit: 100}
