apiVersion: v1
kind: Service
metadata: {name: controller}
spec:
  clusterIP: None
  # Controllers have to find each other before one of them is ready.
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: ferromq, app.kubernetes.io/component: controller}
  ports: [{name: remoting, port: 9878}]
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: controller}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: ferromq, app.kubernetes.io/component: controller}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: controller}
spec:
  serviceName: controller
  # Their addresses stand below and in the ConfigMap.
  replicas: 3
  podManagementPolicy: Parallel
  updateStrategy: {type: RollingUpdate, rollingUpdate: {partition: {{ $.Values.controller.partition }}}}
  selector:
    matchLabels: {app.kubernetes.io/name: ferromq, app.kubernetes.io/component: controller}
  persistentVolumeClaimRetentionPolicy: {whenDeleted: Retain, whenScaled: Retain}
  template:
    metadata:
      labels: {app.kubernetes.io/name: ferromq, app.kubernetes.io/component: controller}
    spec:
      automountServiceAccountToken: false
      securityContext:
        {runAsNonRoot: true, runAsUser: 65532, fsGroup: 65532, fsGroupChangePolicy: OnRootMismatch, seccompProfile: {type: RuntimeDefault}}
      priorityClassName: "{{ $.Values.priorityClassName }}"
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app.kubernetes.io/name: ferromq, app.kubernetes.io/component: controller}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {app.kubernetes.io/name: ferromq, app.kubernetes.io/component: controller}
      containers:
        - name: controller
          image: {{ .Values.image }}
          args: [server, controller, -d, /var/lib/ferromq, -c, /etc/ferromq/ferromq.toml]
          envFrom: [{configMapRef: {name: ferromq-env}}, {secretRef: {name: ferromq, optional: true}}]
          env:
            - {name: POD_INDEX, valueFrom: {fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}}}
            - {name: FERROMQ_NAMESERVER__CONTROLLER_DLEGER_SELF_ID, value: n$(POD_INDEX)}
            - name: FERROMQ_NAMESERVER__CONTROLLER_DLEGER_PEERS
              value: n0-controller-0.controller:9878;n1-controller-1.controller:9878;n2-controller-2.controller:9878
          ports: [{name: remoting, containerPort: 9878}, {name: http, containerPort: 5560}]
          startupProbe: {httpGet: {path: /startupz, port: http}, periodSeconds: 1, failureThreshold: 300}
          readinessProbe: {httpGet: {path: /readyz, port: http}, periodSeconds: 5}
          livenessProbe: {httpGet: {path: /livez, port: http}, periodSeconds: 10, failureThreshold: 6}
          resources:
            {requests: {cpu: 50m, memory: {{ .Values.controller.memory }}}}
          securityContext:
            {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
          volumeMounts:
            - {name: data, mountPath: /var/lib/ferromq}
            - {name: config, mountPath: /etc/ferromq}
            - {name: secrets, mountPath: /run/secrets/ferromq}
      volumes:
        - {name: config, configMap: {name: ferromq}}
        - {name: secrets, secret: {secretName: ferromq-files, optional: true}}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: {{ .Values.controller.storage }}}}
