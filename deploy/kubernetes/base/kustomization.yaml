apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: ferromq
resources: [namespace.yaml, config.yaml, network.yaml, nameserver.yaml, controller.yaml, broker.yaml, proxy.yaml, metrics.yaml]
