{{- $topic := "ferromq-helm-test" -}}
{{- $proxy := printf "--namesrv=%s:8080" (include "ferromq.name" (list . "proxy")) -}}
{{- $commands := list
  (list "create" "topic" "create" $topic)
  (list "publish" "pub" $topic "hello" $proxy)
  (list "read" "sub" $topic "--since=start" "--limit=1" $proxy)
  (list "delete" "topic" "delete" $topic "--yes")
  (list "doctor" "doctor") -}}
{{- $annotations := dict "helm.sh/hook" "test" "helm.sh/hook-output-log-policy" "hook-failed" -}}
{{- $pod := dict "root" . "role" "jobs" "commands" $commands "annotations" $annotations -}}
# Sends a message through a proxy, reads it again, and checks the cluster.
apiVersion: v1
kind: Pod
metadata:
  name: {{ include "ferromq.name" (list . "ferromq-test") }}
  {{- include "ferromq.podMetadata" $pod | nindent 2 }}
spec:
  activeDeadlineSeconds: 120
  {{- include "ferromq.jobPodSpec" $pod | nindent 2 }}
