apiVersion: v1
kind: Service
metadata: {name: proxy}
spec:
  # Clients outside the cluster need it as type LoadBalancer: a proxy tells them the address that they dialled.
  type: ClusterIP
  selector: {app.kubernetes.io/name: ferromq, app.kubernetes.io/component: proxy}
  ports: [{name: grpc, port: 8081}, {name: remoting, port: 8080}, {name: kafka, port: 9092, targetPort: 8081}]
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: proxy}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: ferromq, app.kubernetes.io/component: proxy}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: proxy}
spec:
  replicas: 2
  selector:
    matchLabels: {app.kubernetes.io/name: ferromq, app.kubernetes.io/component: proxy}
  template:
    metadata:
      labels: {app.kubernetes.io/name: ferromq, app.kubernetes.io/component: proxy}
    spec:
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 60
      securityContext:
        {runAsNonRoot: true, runAsUser: 65532, seccompProfile: {type: RuntimeDefault}}
      priorityClassName: ""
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
      containers:
        - name: proxy
          image: ferromq:0.5.0
          args: [server, proxy, -c, /etc/ferromq/ferromq.toml]
          envFrom: [{configMapRef: {name: ferromq-env}}, {secretRef: {name: ferromq, optional: true}}]
          env:
            - {name: POD_NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
            # A Kafka request has no host name, so clients outside the cluster need the load balancer's address here.
            - {name: FERROMQ_PROXY__KAFKA_ADVERTISE, value: "proxy.$(POD_NAMESPACE).svc:9092"}
          ports:
            - {name: grpc, containerPort: 8081}
            - {name: remoting, containerPort: 8080}
            - {name: http, containerPort: 5558}
          # New connections still come until everybody knows that this pod ends.
          lifecycle: {preStop: {sleep: {seconds: 5}}}
          startupProbe: {httpGet: {path: /startupz, port: http}, periodSeconds: 1, failureThreshold: 60}
          readinessProbe: {httpGet: {path: /readyz, port: http}, periodSeconds: 5}
          livenessProbe: {httpGet: {path: /livez, port: http}, periodSeconds: 10, failureThreshold: 6}
          resources:
            {requests: {cpu: 250m, memory: 256Mi}}
          securityContext:
            {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
          volumeMounts:
            - {name: config, mountPath: /etc/ferromq}
            - {name: secrets, mountPath: /run/secrets/ferromq}
      volumes:
        - {name: config, configMap: {name: ferromq}}
        - {name: secrets, secret: {secretName: ferromq-files, optional: true}}
