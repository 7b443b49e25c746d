apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: proxy
  labels: {"app.kubernetes.io/name":"ferromq"}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: ferromq, app.kubernetes.io/component: proxy}
---
apiVersion: v1
kind: Service
metadata:
  name: proxy
  labels: {"app.kubernetes.io/name":"ferromq"}
spec:
  type: ClusterIP
  selector: {app.kubernetes.io/name: ferromq, app.kubernetes.io/component: proxy}
  ports: [{name: grpc, port: 8081}, {name: remoting, port: 8080}, {name: kafka, port: 9092, targetPort: 8081}]
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: proxy
  labels: {"app.kubernetes.io/name":"ferromq"}
spec:
  replicas: 2
  selector:
    matchLabels: {app.kubernetes.io/name: ferromq, app.kubernetes.io/component: proxy}
  template:
    metadata:
      labels:
        app.kubernetes.io/component: proxy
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
            matchLabels: {app.kubernetes.io/name: ferromq, app.kubernetes.io/component: proxy}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {app.kubernetes.io/name: ferromq, app.kubernetes.io/component: proxy}
      terminationGracePeriodSeconds: 60
      containers:
        - name: proxy
          image: "ferromq:0.6.0"
          args: ["server","proxy","-c","/etc/ferromq/ferromq.toml"]
          envFrom:
            - configMapRef: {name: ferromq-env}
            - secretRef: {name: "ferromq", optional: false}
          env:
            - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: POD_NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
            - {name: NAMESRV_ADDR, value: "nameserver.$(POD_NAMESPACE).svc.cluster.local:9876"}
            - {name: FERROMQ_PROXY__HTTP_HOSTS, value: "proxy,proxy.$(POD_NAMESPACE),proxy.$(POD_NAMESPACE).svc,proxy.$(POD_NAMESPACE).svc.cluster.local"}
            - {name: FERROMQ_PROXY__KAFKA_ADVERTISE, value: "proxy.$(POD_NAMESPACE).svc:9092"}
            - {name: FERROMQ_PROXY__NAMESRV_ADDR, value: "nameserver.$(POD_NAMESPACE).svc.cluster.local:9876"}
            - {name: FERROMQ_PROXY__REMOTING_ACCESS_ADDR, value: "proxy.$(POD_NAMESPACE).svc"}
          resources: {"requests":{"cpu":"250m","memory":"256Mi"}}
          securityContext: {"allowPrivilegeEscalation":false,"capabilities":{"drop":["ALL"]},"readOnlyRootFilesystem":true}
          volumeMounts:
            - {name: secrets, mountPath: /run/secrets/ferromq}
            - {name: config, mountPath: /etc/ferromq}
            - {name: query-files, mountPath: /var/tmp}
          ports:
            - {name: grpc, containerPort: 8081}
            - {name: remoting, containerPort: 8080}
            - {name: http, containerPort: 5558}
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
        - {name: query-files, emptyDir: {}}
