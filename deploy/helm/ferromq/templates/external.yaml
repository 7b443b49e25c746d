{{- $external := .Values.external -}}
{{- if $external.address }}
{{- $port := splitList ":" $external.address | last | int }}
{{- $type := $external.type | default (ternary "NodePort" "LoadBalancer" (and (ge $port 30000) (le $port 32767))) }}
---
# One port serves every protocol, and tells its clients the external address.
apiVersion: v1
kind: Service
metadata:
  {{- include "ferromq.metadata" (list . "proxy-external") | nindent 2 }}
  {{- with $external.annotations }}
  annotations: {{ toJson . }}
  {{- end }}
spec:
  type: {{ $type }}
  {{- with $external.loadBalancerSourceRanges }}
  loadBalancerSourceRanges: {{ toJson . }}
  {{- end }}
  selector: {{ include "ferromq.selector" (list . "proxy") }}
  ports:
    - name: clients
      port: {{ $port }}
      targetPort: external
      {{- if eq $type "NodePort" }}
      nodePort: {{ $port }}
      {{- end }}
{{- end }}

{{- with $domain := .Values.broker.externalDomain }}
---
# 4.x clients that use no proxy ask a nameserver, and then connect to each broker by its own name.
apiVersion: v1
kind: Service
metadata:
  {{- include "ferromq.metadata" (list $ "nameserver-external") | nindent 2 }}
  annotations: {external-dns.alpha.kubernetes.io/hostname: {{ include "ferromq.name" (list $ "nameserver") }}.{{ $domain }}}
spec:
  type: LoadBalancer
  selector: {{ include "ferromq.selector" (list $ "nameserver") }}
  ports: [{name: remoting, port: 9876}]
{{- range $group := $.Values.broker.groups }}
{{- range until (int $.Values.broker.replicas) }}
{{- $pod := list $ (printf "%s-%d" $group .) }}
---
apiVersion: v1
kind: Service
metadata:
  {{- include "ferromq.metadata" $pod | nindent 2 }}
  annotations: {external-dns.alpha.kubernetes.io/hostname: {{ include "ferromq.name" $pod }}.{{ $domain }}}
spec:
  type: LoadBalancer
  # Replicas ask their master by this name before it is ready.
  publishNotReadyAddresses: true
  selector: {statefulset.kubernetes.io/pod-name: {{ include "ferromq.name" $pod }}}
  ports: [{name: remoting, port: 10911}]
{{- end }}
{{- end }}
{{- end }}
