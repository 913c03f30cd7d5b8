# Limits each client address by the tier `basic`, over Tollgate's HTTP API: envoy -c envoy.yaml
# Only a 429 stops a request, so requests pass while Tollgate is unavailable.
static_resources:
  listeners:
    - address: {socket_address: {address: 0.0.0.0, port_value: 8000}}
      filter_chains:
        - filters:
            - name: envoy.filters.network.http_connection_manager
              typed_config:
                "@type": type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager
                stat_prefix: web
                route_config:
                  virtual_hosts:
                    - {name: all, domains: ["*"], routes: [{match: {prefix: /}, route: {cluster: application}}]}
                http_filters:
                  - name: envoy.filters.http.lua
                    typed_config:
                      "@type": type.googleapis.com/envoy.extensions.filters.http.lua.v3.Lua
                      default_source_code:
                        inline_string: |
                          function envoy_on_request(request)
                            local user = request:streamInfo():downstreamDirectRemoteAddress():match("(.*):")
                            local body = '{"endpoint":"web","labels":{"user":"' .. user .. '","tier":"basic"}}'
                            local call = {[":method"] = "POST", [":path"] = "/v1/acquire", [":authority"] = "localhost"}
                            local answer, problem = request:httpCall("tollgate", call, body, 2000)
                            if answer[":status"] == "429" then
                              request:respond({[":status"] = "429", ["retry-after"] = answer["retry-after"],
                                               ["content-type"] = answer["content-type"]}, problem)
                            end
                          end
                  - name: envoy.filters.http.router
                    typed_config: {"@type": type.googleapis.com/envoy.extensions.filters.http.router.v3.Router}
  clusters:
    - name: tollgate
      load_assignment:
        cluster_name: tollgate
        endpoints: [{lb_endpoints: [{endpoint: {address: {socket_address: {address: 127.0.0.1, port_value: 8080}}}}]}]
    - name: application
      load_assignment:
        cluster_name: application
        endpoints: [{lb_endpoints: [{endpoint: {address: {socket_address: {address: 127.0.0.1, port_value: 3000}}}}]}]
