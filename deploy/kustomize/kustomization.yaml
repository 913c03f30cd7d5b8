# The Helm chart as a base for patches and overlays. From this directory, with helm on the path:
#
#   (umask 077; for key in cluster master; do [ -s $key.key ] || openssl rand -hex 32 >$key.key; done)
#   (umask 077; [ -s admin.token ] || echo "tg_FirstAdmin00_$(openssl rand -hex 16)" >admin.token)
#   (umask 077; [ -s prometheus.token ] || echo "tg_Prometheus00_$(openssl rand -hex 16)" >prometheus.token)
#   ./apply.sh
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization

resources: [namespace.yaml]

helmGlobals:
  chartHome: ../helm
helmCharts:
  - name: tollgate
    releaseName: tollgate
    # The nodes' DNS names contain the namespace, so change it here and not by a transformer.
    namespace: tollgate
    valuesInline:
      # The chart would generate new keys at every build.
      keys: {existingSecret: tollgate-keys}
      # The Redis protocol on port 6380, and Envoy's rate limit service on 8081 with rules from your ConfigMap:
      # resp: {enabled: true}
      # rls: {enabled: true, existingConfigMap: ratelimit-config}

secretGenerator:
  - name: tollgate-keys
    namespace: tollgate
    files: [cluster.key, master.key, admin.token, prometheus.token]
    # Nodes reload changed keys, and need no restart.
    options: {disableNameSuffixHash: true}

images:
  - {name: tollgate, newName: registry.example.com/tollgate}
