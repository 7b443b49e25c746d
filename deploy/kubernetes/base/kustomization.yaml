apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: ferromq
resources: [namespace.yaml, network.yaml, nameserver.yaml, controller.yaml, broker.yaml, proxy.yaml, metrics.yaml]
# The name of each ConfigMap gets a checksum, so a changed setting replaces the pods.
configMapGenerator:
  - {name: ferromq, files: [ferromq.toml, controller.toml]}
  - {name: ferromq-env, literals: [FERROMQ_LOG_FORMAT=json]}
