{{- $monitoring := .Values.monitoring }}
{{- $job := printf "%s/ringfleet" .Release.Namespace }}
{{- $metadata := include "ringfleet.metadata" (list . "monitoring") }}
{{- if $monitoring.podMonitor.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata: {{- merge (fromYaml $metadata) (pick $monitoring.podMonitor "labels") | toYaml | nindent 2 }}
spec:
  selector:
    matchLabels: {{- include "ringfleet.selector" (list . "") | nindent 6 }}
  podMetricsEndpoints:
    - port: http
      interval: {{ $monitoring.podMonitor.interval }}
      relabelings:
        - {action: replace, targetLabel: job, replacement: {{ quote $job }}}
        - {action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name]}
{{- end }}
{{- if $monitoring.prometheusRule.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata: {{- merge (fromYaml $metadata) (pick $monitoring.prometheusRule "labels") | toYaml | nindent 2 }}
spec: {{- .Files.Get "files/alerts.yaml" | replace `job="ringfleet"` (printf "job=%q" $job) | nindent 2 }}
{{- end }}
{{- if $monitoring.dashboards.enabled }}
---
apiVersion: v1
kind: ConfigMap
metadata: {{- merge (fromYaml $metadata) (pick $monitoring.dashboards "labels") | toYaml | nindent 2 }}
data: {{- (.Files.Glob "files/dashboards/*.json").AsConfig | nindent 2 }}
{{- end }}
