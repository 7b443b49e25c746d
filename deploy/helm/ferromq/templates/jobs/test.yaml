{{- $topic := "ferromq-helm-test" -}}
{{- $commands := list
  (list "create" "topic" "create" $topic)
  (list "publish" "pub" $topic "hello")
  (list "read" "sub" $topic "--since=start" "--limit=1")
  (list "delete" "topic" "delete" $topic "--yes")
  (list "doctor" "doctor") -}}
{{- $annotations := dict "helm.sh/hook" "test" "helm.sh/hook-output-log-policy" "hook-failed" -}}
{{- $pod := dict "root" . "role" "jobs" "commands" $commands "annotations" $annotations -}}
# Sends a message, reads it again, and checks the whole cluster, including its proxies.
apiVersion: v1
kind: Pod
metadata:
  name: {{ include "ferromq.name" (list . "ferromq-test") }}
  namespace: {{ quote .Release.Namespace }}
  {{- include "ferromq.podMetadata" $pod | nindent 2 }}
spec:
  activeDeadlineSeconds: 120
  {{- include "ferromq.jobPodSpec" $pod | nindent 2 }}
