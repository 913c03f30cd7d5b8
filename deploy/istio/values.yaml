# Values of the Tollgate chart for envoy-filter.yaml:
#
#   helm install tollgate deploy/helm/tollgate --namespace tollgate --create-namespace -f deploy/istio/values.yaml
rls:
  enabled: true
  rules:
    web:
      domain: web
      descriptors:
        - key: remote_address
          rate_limit: {unit: minute, requests_per_unit: 100}
