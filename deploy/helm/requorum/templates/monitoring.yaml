{{- if .Values.monitoring.enabled }}
{{- $labels := include "requorum.labels" . | fromYaml | merge (deepCopy .Values.monitoring.labels) }}
{{- /* The alerts expect one job for each cluster, with `requorum` in its name, and no label that differs by pod. */}}
{{- $job := printf "requorum/%s/%s" .Release.Namespace .Release.Name }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ .Release.Name }}
  labels: {{ toJson $labels }}
spec:
  selector:
    matchLabels: {{- include "requorum.selector" . | nindent 6 }}
  podMetricsEndpoints:
    - port: metrics
    - port: agent-metrics
      relabelings:
        - { targetLabel: job, replacement: {{ $job | quote }} }
        - { targetLabel: instance, sourceLabels: [pod] }
        - { action: labeldrop, regex: pod }
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ .Release.Name }}
  labels: {{ toJson $labels }}
spec: {{- .Files.Get "files/alerts.yaml" | nindent 2 }}
{{- end }}
