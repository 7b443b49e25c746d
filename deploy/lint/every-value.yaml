# Sets the chart's optional values, for deploy/lint/run.
namePrefix: given-prefix-
imagePullPolicy: Always
imagePullSecrets: [{name: given-registry}]
commonLabels: {team: given-team}
priorityClassName: given-priority
podSecurityContext: {runAsUser: null, fsGroup: null}
auth: {enabled: false}
secrets: {settings: given-settings, files: given-files, certificate: given-certificate}
external:
  address: given-external.example.com:443
  annotations: {note: given-external-note}
  loadBalancerSourceRanges: [192.0.2.0/24]
ingress: {host: given-console.example.com, className: given-class, annotations: {note: given-ingress-note}, tlsSecret: given-tls}
networkPolicy:
  controllerClients: [{namespaceSelector: {matchLabels: {team: given-operators}}}]
monitoring: {otlpEndpoint: "http://given-collector:4318"}
apply: {resources: {topics: [{name: given-topic}]}, secret: given-passwords, flags: [--prune]}
backup: {schedule: 0 3 * * *, location: s3://given-bucket/mq, secret: given-keys}
nameserver:
  settings: {productEnvName: given-environment}
  nodeSelector: {pool: given-pool}
controller:
  storageClass: given-small-disks
  tolerations: [{key: given-taint, operator: Exists}]
  topologySpreadConstraints: [{maxSkew: 1, topologyKey: given-rack, whenUnsatisfiable: DoNotSchedule, labelSelector: {}}]
broker:
  groups: [a, b]
  partition: 2
  storageClass: given-fast-disks
  externalDomain: given-brokers.example.com
  serviceAccountName: given-account
  settings: {brokerIP1: given-name, auth.enabled: false, mappedFileSizeCommitLog: 1073741824}
  podLabels: {tier: given-tier}
  podAnnotations: {note: given-pod-note}
  affinity:
    nodeAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
        nodeSelectorTerms: [{matchExpressions: [{key: given-disk, operator: Exists}]}]
  resources: {requests: {cpu: "1"}, limits: {memory: 8Gi}}
proxy:
  replicasMax: 8
  flowLagSeconds: 30
  serviceAnnotations: {note: given-service-note}
  settings: {httpHosts: given-host.example.com, kafka.advertise: "given-kafka.example.com:9092"}
  env: [{name: REGION, value: given-region}]
  envFrom: [{configMapRef: {name: given-variables}}]
  volumes: [{name: given-volume, emptyDir: {}}]
  volumeMounts: [{name: given-volume, mountPath: /given-path}]
jobs:
  nodeSelector: {pool: given-job-pool}
