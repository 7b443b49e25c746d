{{- $changes := include "ferromq.changes" . | fromJson -}}
{{- $commands := list (list "settings" "server" "config" "check" "-f" "/etc/ferromq/ferromq.toml") -}}
{{- $commands = append $commands (list "controller-settings" "server" "config" "check" "-f" "/etc/ferromq/controller.toml") -}}
{{- with $changes.removed -}}
  {{- $commands = append $commands (concat (list "removal" "cluster" "broker" "remove" "--prepare") .) -}}
{{- end -}}
{{- /* The ConfigMap changes only after this Job, so the pod carries the new files as annotations. */ -}}
{{- $files := dict "ferromq/ferromq.toml" (include "ferromq.file" .) "ferromq/controller.toml" (include "ferromq.section" (list . "controller")) -}}
{{- $volumes := `
- name: config
  downwardAPI:
    items:
      - {path: ferromq.toml, fieldRef: {fieldPath: "metadata.annotations['ferromq/ferromq.toml']"}}
      - {path: controller.toml, fieldRef: {fieldPath: "metadata.annotations['ferromq/controller.toml']"}}` -}}
{{- $mounts := "- {name: config, mountPath: /etc/ferromq}" -}}
# Stops an upgrade before it changes anything, if a setting is wrong or a removed broker is needed.
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "ferromq.metadata" (list . "ferromq-check") | nindent 2 }}
  annotations:
    helm.sh/hook: pre-install,pre-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  backoffLimit: 0
  template:
    {{- include "ferromq.jobPod" (dict "root" . "commands" $commands "together" true "annotations" $files "mounts" $mounts "volumes" $volumes) | nindent 4 }}
