apiVersion: v1
kind: Service
metadata: {name: broker}
spec:
  clusterIP: None
  # Replicas have to find their master before they are ready.
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: ferromq, app.kubernetes.io/component: broker}
  ports: [{name: remoting, port: 10911}, {name: replication, port: 10912}]
{{- range $group := .Values.broker.groups }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: {{ $group }}}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/component: broker, ferromq/group: {{ $group }}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: {{ $group }}}
spec:
  serviceName: broker
  replicas: {{ $.Values.broker.replicas }}
  podManagementPolicy: Parallel
  updateStrategy: {type: RollingUpdate, rollingUpdate: {partition: {{ $.Values.broker.partition }}}}
  selector:
    matchLabels: {app.kubernetes.io/component: broker, ferromq/group: {{ $group }}}
  persistentVolumeClaimRetentionPolicy: {whenDeleted: Retain, whenScaled: Retain}
  template:
    metadata:
      labels:
        app.kubernetes.io/name: ferromq
        app.kubernetes.io/component: broker
        ferromq/group: {{ $group }}
        {{- if $.Values.broker.serviceAccountName }}
        # AKS gives a workload identity only to pods with this label. Other clouds ignore it.
        azure.workload.identity/use: "true"
        {{- end }}
    spec:
      {{- if $.Values.broker.serviceAccountName }}
      serviceAccountName: "{{ $.Values.broker.serviceAccountName }}"
      {{- end }}
      automountServiceAccountToken: false
      # Longer than a broker takes to finish what is in flight and to close its store.
      terminationGracePeriodSeconds: 60
      securityContext:
        {runAsNonRoot: true, runAsUser: 65532, fsGroup: 65532, fsGroupChangePolicy: OnRootMismatch, seccompProfile: {type: RuntimeDefault}}
      priorityClassName: "{{ $.Values.priorityClassName }}"
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app.kubernetes.io/component: broker, ferromq/group: {{ $group }}}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {app.kubernetes.io/component: broker, ferromq/group: {{ $group }}}
      containers:
        - name: broker
          image: {{ $.Values.image }}
          args: [server, broker, -c, /etc/ferromq/ferromq.toml]
          envFrom: [{configMapRef: {name: ferromq-env}}, {secretRef: {name: ferromq, optional: true}}]
          env:
            - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: POD_NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
            - {name: FERROMQ_BROKER__BROKER_NAME, value: {{ $group }}}
            # The name stays when the pod gets another address. The pod knows its own full name from the start.
            {{- if not $.Values.broker.externalDomain }}
            - {name: FERROMQ_BROKER__BROKER_IP1, value: $(POD_NAME).broker.$(POD_NAMESPACE).svc.{{ $.Values.clusterDomain }}}
            {{- end }}
            {{- if $.Values.broker.externalDomain }}
            - {name: FERROMQ_BROKER__BROKER_IP2, value: $(POD_NAME).broker.$(POD_NAMESPACE).svc.{{ $.Values.clusterDomain }}}
            - {name: FERROMQ_BROKER__BROKER_IP1, value: $(POD_NAME).{{ $.Values.broker.externalDomain }}}
            {{- end }}
          ports:
            - {name: remoting, containerPort: 10911}
            - {name: replication, containerPort: 10912}
            - {name: http, containerPort: 5557}
          startupProbe: {httpGet: {path: /startupz, port: http}, periodSeconds: 2, failureThreshold: 900}
          # A replica is ready when it is in sync: an upgrade waits for that before it takes the next.
          readinessProbe: {httpGet: {path: /readyz, port: http}, periodSeconds: 5}
          livenessProbe: {httpGet: {path: /livez, port: http}, periodSeconds: 10, failureThreshold: 6}
          resources:
            requests: {cpu: {{ $.Values.broker.cpu }}, memory: {{ $.Values.broker.memory }}}
            limits: {memory: {{ $.Values.broker.memoryLimit }}}
          securityContext:
            {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
          volumeMounts:
            - {name: store, mountPath: /var/lib/ferromq}
            - {name: config, mountPath: /etc/ferromq}
            - {name: secrets, mountPath: /run/secrets/ferromq}
      volumes:
        - {name: config, configMap: {name: ferromq}}
        - {name: secrets, secret: {secretName: ferromq-files, optional: true}}
  volumeClaimTemplates:
    - metadata: {name: store}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: {{ $.Values.broker.storage }}}}
{{- end }}
