# Limits each visitor of Istio's ingress gateway. Install Tollgate with values.yaml first.
#
# The gateway's pods need a token with the scope `acquire` in the environment variable TOLLGATE_TOKEN.
# Behind a load balancer, set Istio's `gatewayTopology.numTrustedProxies`, or all visitors share one bucket.
apiVersion: networking.istio.io/v1alpha3
kind: EnvoyFilter
metadata:
  name: tollgate
  namespace: istio-system
spec:
  workloadSelector:
    labels: {istio: ingressgateway}
  configPatches:
    - applyTo: HTTP_FILTER
      match:
        context: GATEWAY
        listener:
          filterChain:
            filter:
              name: envoy.filters.network.http_connection_manager
              subFilter: {name: envoy.filters.http.router}
      patch:
        operation: INSERT_BEFORE
        value:
          name: envoy.filters.http.ratelimit
          typed_config:
            "@type": type.googleapis.com/envoy.extensions.filters.http.ratelimit.v3.RateLimit
            domain: web
            timeout: 2s
            failure_mode_deny: true
            status_on_error: {code: ServiceUnavailable}
            enable_x_ratelimit_headers: DRAFT_VERSION_03
            rate_limit_service:
              transport_api_version: V3
              grpc_service:
                envoy_grpc:
                  cluster_name: outbound|8081||tollgate.tollgate.svc.cluster.local
                  # The default is the cluster's name, whose bars are not valid in an HTTP/2 authority.
                  authority: tollgate.tollgate.svc.cluster.local
                initial_metadata: [{key: tollgate-token, value: "%ENVIRONMENT(TOLLGATE_TOKEN)%"}]
    - applyTo: VIRTUAL_HOST
      match: {context: GATEWAY}
      patch:
        operation: MERGE
        value:
          rate_limits:
            - actions: [{remote_address: {}}]
