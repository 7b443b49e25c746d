apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: controller
  labels: {"app.kubernetes.io/name":"ferromq"}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: ferromq, app.kubernetes.io/component: controller}
---
apiVersion: v1
kind: Service
metadata:
  name: controller
  labels: {"app.kubernetes.io/name":"ferromq"}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: ferromq, app.kubernetes.io/component: controller}
  ports: [{name: remoting, port: 9878}]
---
apiVersion: v1
kind: Service
metadata:
  name: controller-0-internal
  labels: {"app.kubernetes.io/name":"ferromq"}
spec:
  # Peers must find each other before they are ready.
  publishNotReadyAddresses: true
  selector: {statefulset.kubernetes.io/pod-name: controller-0}
  ports: [{name: remoting, port: 9878}]
---
apiVersion: v1
kind: Service
metadata:
  name: controller-1-internal
  labels: {"app.kubernetes.io/name":"ferromq"}
spec:
  # Peers must find each other before they are ready.
  publishNotReadyAddresses: true
  selector: {statefulset.kubernetes.io/pod-name: controller-1}
  ports: [{name: remoting, port: 9878}]
---
apiVersion: v1
kind: Service
metadata:
  name: controller-2-internal
  labels: {"app.kubernetes.io/name":"ferromq"}
spec:
  # Peers must find each other before they are ready.
  publishNotReadyAddresses: true
  selector: {statefulset.kubernetes.io/pod-name: controller-2}
  ports: [{name: remoting, port: 9878}]
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: controller
  labels: {"app.kubernetes.io/name":"ferromq"}
spec:
  serviceName: controller
  replicas: 3
  podManagementPolicy: Parallel
  updateStrategy: {type: RollingUpdate, rollingUpdate: {partition: 0}}
  selector:
    matchLabels: {app.kubernetes.io/name: ferromq, app.kubernetes.io/component: controller}
  persistentVolumeClaimRetentionPolicy: {whenDeleted: Retain, whenScaled: Retain}
  template:
    metadata:
      labels:
        app.kubernetes.io/component: controller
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
          image: "ferromq:0.6.0"
          args: ["server","controller","-d","/var/lib/ferromq","-c","/etc/ferromq/controller.toml"]
          envFrom:
            - configMapRef: {name: ferromq-env}
            - secretRef: {name: "ferromq", optional: false}
          env:
            - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: POD_NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
            - {name: NAMESRV_ADDR, value: "nameserver.$(POD_NAMESPACE).svc.cluster.local:9876"}
            - {name: POD_INDEX, valueFrom: {fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}}}
            - {name: FERROMQ_NAMESERVER__CONTROLLER_DLEGER_PEERS, value: "n0-controller-0-internal.$(POD_NAMESPACE).svc.cluster.local:9878;n1-controller-1-internal.$(POD_NAMESPACE).svc.cluster.local:9878;n2-controller-2-internal.$(POD_NAMESPACE).svc.cluster.local:9878"}
            - {name: FERROMQ_NAMESERVER__CONTROLLER_DLEGER_SELF_ID, value: "n$(POD_INDEX)"}
          resources: {"requests":{"cpu":"50m","memory":"64Mi"}}
          securityContext: {"allowPrivilegeEscalation":false,"capabilities":{"drop":["ALL"]},"readOnlyRootFilesystem":true}
          volumeMounts:
            - {name: secrets, mountPath: /run/secrets/ferromq}
            - {name: config, mountPath: /etc/ferromq}
            - {name: data, mountPath: /var/lib/ferromq}
          ports: [{name: remoting, containerPort: 9878}, {name: http, containerPort: 5560}]
          # The first broker of an upgrade is told to stop at the same moment, and needs a leader.
          lifecycle: {preStop: {sleep: {seconds: 3}}}
          startupProbe: {httpGet: {path: /startupz, port: http}, periodSeconds: 1, failureThreshold: 300}
          readinessProbe: {httpGet: {path: /readyz, port: http}, initialDelaySeconds: 10, periodSeconds: 2, failureThreshold: 6}
          livenessProbe: {httpGet: {path: /livez, port: http}, periodSeconds: 10, failureThreshold: 6}
      volumes:
        - name: secrets
          projected:
            # A later source replaces the files of an earlier one.
            sources:
              - secret: {name: ferromq-certificate, optional: true}
              - secret: {name: "ferromq-files", optional: true}
        - {name: config, configMap: {name: ferromq}}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: 1Gi}}
