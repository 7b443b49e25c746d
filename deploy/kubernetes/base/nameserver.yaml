apiVersion: v1
kind: Service
metadata: {name: nameserver}
spec:
  # For clients and proxies: one that has just begun gets none of them before it knows a broker.
  selector: {app.kubernetes.io/name: ferromq, app.kubernetes.io/component: nameserver}
  ports: [{name: remoting, port: 9876}]
---
apiVersion: v1
kind: Service
metadata: {name: nameserver-all}
spec:
  # For brokers: the name has the addresses of all nameservers, and they register with each.
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: ferromq, app.kubernetes.io/component: nameserver}
  ports: [{name: remoting, port: 9876}]
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: nameserver}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: ferromq, app.kubernetes.io/component: nameserver}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: nameserver}
spec:
  replicas: 2
  selector:
    matchLabels: {app.kubernetes.io/name: ferromq, app.kubernetes.io/component: nameserver}
  template:
    metadata:
      labels: {app.kubernetes.io/name: ferromq, app.kubernetes.io/component: nameserver}
    spec:
      automountServiceAccountToken: false
      securityContext:
        {runAsNonRoot: true, runAsUser: 65532, fsGroup: 65532, seccompProfile: {type: RuntimeDefault}}
      priorityClassName: ""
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
          image: ferromq:0.5.0
          args: [server, nameserver, -d, /var/lib/ferromq, -c, /etc/ferromq/ferromq.toml]
          envFrom: [{configMapRef: {name: ferromq-env}}, {secretRef: {name: ferromq, optional: true}}]
          ports: [{name: remoting, containerPort: 9876}, {name: http, containerPort: 5559}]
          startupProbe: {httpGet: {path: /startupz, port: http}, periodSeconds: 1, failureThreshold: 60}
          readinessProbe: {httpGet: {path: /readyz, port: http}, periodSeconds: 5}
          livenessProbe: {httpGet: {path: /livez, port: http}, periodSeconds: 10, failureThreshold: 6}
          resources:
            {requests: {cpu: 50m, memory: 64Mi}}
          securityContext:
            {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
          volumeMounts:
            - {name: data, mountPath: /var/lib/ferromq}
            - {name: config, mountPath: /etc/ferromq}
            - {name: secrets, mountPath: /run/secrets/ferromq}
      volumes:
        # Brokers register again, so that nothing here has to stay.
        - {name: data, emptyDir: {}}
        - {name: config, configMap: {name: ferromq}}
        - {name: secrets, secret: {secretName: ferromq-files, optional: true}}
