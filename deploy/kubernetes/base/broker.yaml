apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: broker-a
  labels: {"app.kubernetes.io/name":"ferromq"}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/component: broker, ferromq/group: "broker-a"}
---
apiVersion: v1
kind: Service
metadata:
  name: broker
  labels: {"app.kubernetes.io/name":"ferromq"}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: ferromq, app.kubernetes.io/component: broker}
  ports: [{name: remoting, port: 10911}, {name: replication, port: 10912}]
---
apiVersion: v1
kind: Service
metadata:
  name: broker-a-0-internal
  labels: {"app.kubernetes.io/name":"ferromq"}
spec:
  # Peers must find each other before they are ready.
  publishNotReadyAddresses: true
  selector: {statefulset.kubernetes.io/pod-name: broker-a-0}
  ports: [{name: remoting, port: 10911}, {name: replication, port: 10912}]
---
apiVersion: v1
kind: Service
metadata:
  name: broker-a-1-internal
  labels: {"app.kubernetes.io/name":"ferromq"}
spec:
  # Peers must find each other before they are ready.
  publishNotReadyAddresses: true
  selector: {statefulset.kubernetes.io/pod-name: broker-a-1}
  ports: [{name: remoting, port: 10911}, {name: replication, port: 10912}]
---
apiVersion: v1
kind: Service
metadata:
  name: broker-a-2-internal
  labels: {"app.kubernetes.io/name":"ferromq"}
spec:
  # Peers must find each other before they are ready.
  publishNotReadyAddresses: true
  selector: {statefulset.kubernetes.io/pod-name: broker-a-2}
  ports: [{name: remoting, port: 10911}, {name: replication, port: 10912}]
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: broker-a
  labels: {"app.kubernetes.io/name":"ferromq"}
spec:
  serviceName: broker
  replicas: 3
  podManagementPolicy: Parallel
  # A broker is ready when it is in sync, and an upgrade waits for that before it takes the next.
  updateStrategy: {type: RollingUpdate, rollingUpdate: {partition: 0}}
  selector:
    matchLabels: {app.kubernetes.io/component: broker, ferromq/group: "broker-a"}
  persistentVolumeClaimRetentionPolicy: {whenDeleted: Retain, whenScaled: Retain}
  template:
    metadata:
      labels:
        app.kubernetes.io/component: broker
        app.kubernetes.io/name: ferromq
        ferromq/group: broker-a
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext: {"fsGroup":65532,"fsGroupChangePolicy":"OnRootMismatch","runAsNonRoot":true,"runAsUser":65532,"seccompProfile":{"type":"RuntimeDefault"}}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app.kubernetes.io/component: broker, ferromq/group: "broker-a"}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {app.kubernetes.io/component: broker, ferromq/group: "broker-a"}
      # Longer than a broker takes to hand over and to close its store.
      terminationGracePeriodSeconds: 60
      containers:
        - name: broker
          image: "ferromq:0.6.0"
          args: ["server","broker","-c","/etc/ferromq/ferromq.toml"]
          envFrom:
            - configMapRef: {name: ferromq-env}
            - secretRef: {name: "ferromq", optional: false}
          env:
            - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: POD_NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
            - {name: NAMESRV_ADDR, value: "nameserver.$(POD_NAMESPACE).svc.cluster.local:9876"}
            - {name: FERROMQ_BROKER__BROKER_IP1, value: "$(POD_NAME)-internal.$(POD_NAMESPACE).svc.cluster.local"}
            - {name: FERROMQ_BROKER__BROKER_NAME, value: "broker-a"}
            - {name: FERROMQ_BROKER__CONTROLLER_ADDR, value: "controller-0-internal.$(POD_NAMESPACE).svc.cluster.local:9878;controller-1-internal.$(POD_NAMESPACE).svc.cluster.local:9878;controller-2-internal.$(POD_NAMESPACE).svc.cluster.local:9878"}
            - {name: FERROMQ_BROKER__NAMESRV_ADDR, value: "nameserver-all.$(POD_NAMESPACE).svc.cluster.local:9876"}
            - {name: FERROMQ_BROKER__NAMESRV_FALLBACK_ADDR, value: "nameserver-any.$(POD_NAMESPACE).svc.cluster.local:9876"}
          resources: {"limits":{"memory":"4Gi"},"requests":{"cpu":"250m","memory":"1Gi"}}
          securityContext: {"allowPrivilegeEscalation":false,"capabilities":{"drop":["ALL"]},"readOnlyRootFilesystem":true}
          volumeMounts:
            - {name: secrets, mountPath: /run/secrets/ferromq}
            - {name: config, mountPath: /etc/ferromq}
            - {name: store, mountPath: /var/lib/ferromq}
          ports:
            - {name: remoting, containerPort: 10911}
            - {name: replication, containerPort: 10912}
            - {name: http, containerPort: 5557}
          startupProbe: {httpGet: {path: /startupz, port: http}, periodSeconds: 1, failureThreshold: 1800}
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
  volumeClaimTemplates:
    - metadata: {name: store}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: 20Gi}}
