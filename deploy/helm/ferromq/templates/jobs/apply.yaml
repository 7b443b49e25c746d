{{- $apply := .Values.apply -}}
{{- $commands := list -}}
{{- /* `cluster broker add` fails until its group has a master, so a cluster file reaches every new group. */ -}}
{{- if and (gt (len .Values.broker.groups) 1) (not .Values.backup.restore) (or .Release.IsUpgrade $apply.resources) -}}
  {{- range (include "ferromq.changes" . | fromJson).added -}}
    {{- $commands = append $commands (list (print "add-" .) "cluster" "broker" "add" . "--skip-ordered") -}}
  {{- end -}}
{{- end -}}
{{- $pod := dict "root" . -}}
{{- if and $apply.resources (not .Values.backup.restore) -}}
  {{- $commands = append $commands (concat (list "apply" "apply" "-f" "/etc/ferromq/cluster.json") $apply.flags) -}}
  {{- $_ := set $pod "mounts" "- {name: resources, mountPath: /etc/ferromq}" -}}
  {{- $_ := set $pod "volumes" (printf "- {name: resources, configMap: {name: %s}}" (include "ferromq.name" (list . "ferromq-resources"))) -}}
  {{- with $apply.secret -}}
    {{- $_ := set $pod "mounts" (print $pod.mounts "\n- {name: apply, mountPath: /run/secrets/apply}") -}}
    {{- $_ := set $pod "volumes" (printf "%s\n- {name: apply, secret: {secretName: %q}}" $pod.volumes .) -}}
  {{- end }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "ferromq.metadata" (list . "ferromq-resources") | nindent 2 }}
data:
  cluster.json: {{ toRawJson $apply.resources | toRawJson }}
{{- end }}
{{- if $commands }}
---
# Gives new broker groups the topics of the cluster, and applies the cluster file.
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "ferromq.metadata" (list . "ferromq-apply") | nindent 2 }}
  annotations:
    helm.sh/hook: post-install,post-upgrade
    helm.sh/hook-output-log-policy: hook-failed
    argocd.argoproj.io/hook: PostSync
spec:
  backoffLimit: 5
  template:
    {{- include "ferromq.jobPod" (merge (dict "commands" $commands) $pod) | nindent 4 }}
{{- end }}
---
# The groups that have the topics of the cluster. Helm writes this list only after the Job.
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "ferromq.metadata" (list . "ferromq-groups") | nindent 2 }}
  annotations:
    helm.sh/hook: post-install,post-upgrade,post-rollback
    helm.sh/hook-weight: "1"
    argocd.argoproj.io/hook: Skip
data:
  groups: {{ join " " .Values.broker.groups | quote }}
