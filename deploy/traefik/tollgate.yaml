# Forward auth for Traefik:
#
#   TOLLGATE_TOKEN=... traefik --entrypoints.web.address=:8000 --providers.file.filename=tollgate.yaml
#
# Behind a load balancer, add:
#
#   --entrypoints.web.forwardedHeaders.trustedIPs=10.0.0.0/24
#
# Visitors get 500 or 503 while Tollgate is unavailable. See docs/guides/gateways.md.
http:
  middlewares:
    tollgate:
      chain: {middlewares: [tollgate-add-token, tollgate-decide, tollgate-remove-token]}
    tollgate-add-token:
      headers:
        customRequestHeaders:
          Tollgate-Token: '{{ env "TOLLGATE_TOKEN" }}'
          # An empty value removes the visitor's header, for the application too.
          X-Forwarded-Host: ""
          X-Forwarded-Method: ""
          X-Forwarded-Uri: ""
          X-Original-Method: ""
          X-Original-URI: ""
          X-Original-URL: ""
          # An upgrade to HTTP/2 needs this header, and would tunnel further requests past the limit.
          HTTP2-Settings: ""
    tollgate-decide:
      forwardAuth:
        address: http://127.0.0.1:8080/v1/forward_auth
        # tls: {ca: /etc/tollgate/ca.crt}  # tls
        # Passes on a trusted balancer's X-Forwarded-For. This is safe only after the headers above are removed.
        trustForwardHeader: true
        maxResponseBodySize: 65536
        # Traefik adds these to the application's request. It sends them to the visitor only with a denial.
        authResponseHeaders: [RateLimit, RateLimit-Policy]
    tollgate-remove-token:
      headers: {customRequestHeaders: {Tollgate-Token: ""}}

  routers:
    application: {rule: "PathPrefix(`/`)", middlewares: [tollgate], service: application}
  services:
    application: {loadBalancer: {servers: [{url: "http://127.0.0.1:3000"}]}}
