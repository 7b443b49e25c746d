apiVersion: v1
kind: ConfigMap
metadata: {name: ferromq}
data:
  ferromq.toml: |
    [nameserver]
    bindAddress = "0.0.0.0"
    httpAddress = "0.0.0.0"

    [broker]
    brokerClusterName = "DefaultCluster"
    namesrvAddr = "nameserver-all:9876"
    # The controllers say which replica is the master of its group.
    enableControllerMode = true
    controllerAddr = "controller-0.controller:9878;controller-1.controller:9878;controller-2.controller:9878"
    flushDiskType = "ASYNC_FLUSH"
    storePathRootDir = "/var/lib/ferromq/store"
    httpAddress = "0.0.0.0"

    [proxy]
    rocketMQClusterName = "DefaultCluster"
    namesrvAddr = "nameserver:9876"
    bindAddress = "0.0.0.0"
    httpAddress = "0.0.0.0"
---
apiVersion: v1
kind: ConfigMap
metadata: {name: ferromq-env}
data:
  FERROMQ_LOG_FORMAT: json
