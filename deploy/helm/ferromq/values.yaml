# Every value is a plain text, a number or a list of texts: deploy/kubernetes/base has the same objects with these values.
image: ferromq:0.5.0
clusterName: DefaultCluster
clusterDomain: cluster.local
flushDiskType: ASYNC_FLUSH
logFormat: json
# A PriorityClass that exists in the cluster.
priorityClassName: ""
monitoring:
  # A collector of OpenTelemetry, as in http://collector:4318.
  otlpEndpoint: ""
nameserver:
  replicas: 2
  memory: 64Mi
controller:
  # There are three, which survive the loss of one.
  storage: 1Gi
  partition: 0
  memory: 64Mi
broker:
  # Each group is a master and the replicas that take its place. More groups take more load.
  groups: [broker-a]
  replicas: 3
  # An upgrade replaces only pods with this number or a higher one: 2 tries it on one replica of each group.
  partition: 0
  # Gives each broker a load balancer of its own, under the name POD.DOMAIN, for 4.x clients that use no proxy.
  externalDomain: ""
  # An existing ServiceAccount whose cloud role may use the bucket of tiered storage.
  serviceAccountName: ""
  storage: 20Gi
  cpu: 500m
  memory: 1Gi
  memoryLimit: 4Gi
proxy:
  replicas: 2
  # Above 0, the number of proxies follows their load, from `replicas` up to this.
  replicasMax: 0
  # Above 0, proxies are also added while a flow lags by more than this many seconds. Needs `replicasMax` and a metrics adapter.
  flowLagSeconds: 0
  serviceType: ClusterIP
  # The `host:port` to which Kafka clients connect. Clients outside the cluster need the address of the load balancer.
  kafkaAdvertise: "proxy.$(POD_NAMESPACE).svc:9092"
  cpu: 250m
  memory: 256Mi
