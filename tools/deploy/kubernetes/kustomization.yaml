# Three nodes and two gateways, for Kubernetes 1.28 or later. See docs/operations/containers.md.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - nodes.yaml
  - gateways.yaml
  # - backup.yaml
images:
  # Set newName to the image in your registry.
  - name: skein
    newTag: 0.5.0
configMapGenerator:
  - name: skein-settings
    literals:
      # Remove this once the cluster has formed. Otherwise node 1, after losing its volume, waits to form a new cluster.
      - BOOTSTRAP_NODES=3
      # For probes and Prometheus. No Service exposes it outside the cluster.
      - SKEIN_METRICS_LISTEN=0.0.0.0:7405
