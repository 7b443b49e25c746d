apiVersion: v1
kind: Service
metadata: {name: proxy}
spec:
  # Clients outside the cluster need it as type LoadBalancer: a proxy tells them the address that they dialled.
  type: {{ .Values.proxy.serviceType }}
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
  {{- if not .Values.proxy.replicasMax }}
  replicas: {{ .Values.proxy.replicas }}
  {{- end }}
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
      priorityClassName: "{{ $.Values.priorityClassName }}"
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
          image: {{ .Values.image }}
          args: [server, proxy, -c, /etc/ferromq/ferromq.toml]
          envFrom: [{configMapRef: {name: ferromq-env}}, {secretRef: {name: ferromq, optional: true}}]
          env:
            - {name: POD_NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
            # A Kafka request has no host name, so clients outside the cluster need the load balancer's address here.
            - {name: FERROMQ_PROXY__KAFKA_ADVERTISE, value: "{{ .Values.proxy.kafkaAdvertise }}"}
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
            {requests: {cpu: {{ .Values.proxy.cpu }}, memory: {{ .Values.proxy.memory }}}}
          securityContext:
            {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
          volumeMounts:
            - {name: config, mountPath: /etc/ferromq}
            - {name: secrets, mountPath: /run/secrets/ferromq}
      volumes:
        - {name: config, configMap: {name: ferromq}}
        - {name: secrets, secret: {secretName: ferromq-files, optional: true}}
{{- if .Values.proxy.replicasMax }}
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata: {name: proxy}
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: proxy}
  minReplicas: {{ .Values.proxy.replicas }}
  maxReplicas: {{ .Values.proxy.replicasMax }}
  metrics:
    - {type: Resource, resource: {name: cpu, target: {type: Utilization, averageUtilization: 80}}}
    {{- if .Values.proxy.flowLagSeconds }}
    - type: External
      external:
        metric: {name: ferromq_flow_lag_seconds}
        target: {type: Value, value: "{{ .Values.proxy.flowLagSeconds }}"}
    {{- end }}
{{- end }}
