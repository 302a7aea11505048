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
      # The size of the cluster that node 1 creates, unless the other nodes already run one.
      - BOOTSTRAP_NODES=3
      # For probes and Prometheus. No Service exposes it outside the cluster.
      - SKEIN_METRICS_LISTEN=0.0.0.0:7405
