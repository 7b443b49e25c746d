apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: nameserver
  labels: {"app.kubernetes.io/name":"ferromq"}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: ferromq, app.kubernetes.io/component: nameserver}
---
apiVersion: v1
kind: Service
metadata:
  name: nameserver
  labels: {"app.kubernetes.io/name":"ferromq"}
spec:
  # For clients and proxies. A new nameserver gets none of them before it knows a master.
  selector: {app.kubernetes.io/name: ferromq, app.kubernetes.io/component: nameserver}
  ports: [{name: remoting, port: 9876}]
---
apiVersion: v1
kind: Service
metadata:
  name: nameserver-all
  labels: {"app.kubernetes.io/name":"ferromq"}
spec:
  # For brokers. The name has the addresses of all nameservers, and a broker registers with each.
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: ferromq, app.kubernetes.io/component: nameserver}
  ports: [{name: remoting, port: 9876}]
---
apiVersion: v1
kind: Service
metadata:
  name: nameserver-any
  labels: {"app.kubernetes.io/name":"ferromq"}
spec:
  # For brokers, while DNS caches still hold the addresses of nameservers that were all replaced.
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: ferromq, app.kubernetes.io/component: nameserver}
  ports: [{name: remoting, port: 9876}]
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: nameserver
  labels: {"app.kubernetes.io/name":"ferromq"}
spec:
  replicas: 2
  selector:
    matchLabels: {app.kubernetes.io/name: ferromq, app.kubernetes.io/component: nameserver}
  template:
    metadata:
      labels:
        app.kubernetes.io/component: nameserver
        app.kubernetes.io/name: ferromq
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext: {"fsGroup":65532,"fsGroupChangePolicy":"OnRootMismatch","runAsNonRoot":true,"runAsUser":65532,"seccompProfile":{"type":"RuntimeDefault"}}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app.kubernetes.io/name: ferromq, app.kubernetes.io/component: nameserver}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {app.kubernetes.io/name: ferromq, app.kubernetes.io/component: nameserver}
      containers:
        - name: nameserver
          image: "ferromq:0.6.0"
          args: ["server","nameserver","-d","/var/lib/ferromq","-c","/etc/ferromq/ferromq.toml"]
          envFrom:
            - configMapRef: {name: ferromq-env}
            - secretRef: {name: "ferromq", optional: false}
          env:
            - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: POD_NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
            - {name: NAMESRV_ADDR, value: "nameserver.$(POD_NAMESPACE).svc.cluster.local:9876"}
          resources: {"requests":{"cpu":"50m","memory":"64Mi"}}
          securityContext: {"allowPrivilegeEscalation":false,"capabilities":{"drop":["ALL"]},"readOnlyRootFilesystem":true}
          volumeMounts:
            - {name: secrets, mountPath: /run/secrets/ferromq}
            - {name: config, mountPath: /etc/ferromq}
            - {name: data, mountPath: /var/lib/ferromq}
          ports: [{name: remoting, containerPort: 9876}, {name: http, containerPort: 5559}]
          # New connections arrive until every node has dropped this pod from the Service.
          lifecycle: {preStop: {sleep: {seconds: 5}}}
          startupProbe: {httpGet: {path: /startupz, port: http}, periodSeconds: 1, failureThreshold: 60}
          readinessProbe: {httpGet: {path: /readyz, port: http}, initialDelaySeconds: 0, periodSeconds: 2, failureThreshold: 6}
          livenessProbe: {httpGet: {path: /livez, port: http}, periodSeconds: 10, failureThreshold: 6}
      volumes:
        - name: secrets
          projected:
            # A later source replaces the files of an earlier one.
            sources:
              - secret: {name: ferromq-certificate, optional: true}
              - secret: {name: "ferromq-files", optional: true}
        - {name: config, configMap: {name: ferromq}}
        # Brokers register again after a restart, so a nameserver needs no lasting volume.
        - {name: data, emptyDir: {}}
