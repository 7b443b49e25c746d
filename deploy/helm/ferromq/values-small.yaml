# A cluster for a laptop. It has one copy of each message, and requests 0.2 cores and 416 MiB.
nameserver:
  replicas: 1
  resources:
    requests: {cpu: 20m, memory: 32Mi}
controller:
  resources:
    requests: {cpu: 10m, memory: 32Mi}
broker:
  replicas: 1
  storage: 5Gi
  settings:
    mappedFileSizeCommitLog: 134217728
  resources:
    requests: {cpu: 100m, memory: 160Mi}
    limits: {memory: 1Gi}
proxy:
  replicas: 1
  resources:
    requests: {cpu: 50m, memory: 128Mi}
