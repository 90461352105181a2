{{- /*
"true" if the chart chooses the nodes' memory limit. A release keeps what it was installed with, which its StatefulSet records:
a limit that an upgrade added could kill nodes that hold more.
*/}}
{{- define "ringfleet.limitsMemory" -}}
{{- $setting := toString .Values.node.limitMemory }}
{{- if and (eq $setting "true") (not .Values.node.gpus) }}true
{{- else if ne $setting "false" }}
  {{- with lookup "apps/v1" "StatefulSet" .Release.Namespace "ringfleet-node" }}
    {{- dig "metadata" "annotations" "ringfleet.io/limit-memory" "" . }}
  {{- else }}
    {{- if .Release.IsInstall }}true{{ end }}
  {{- end }}
{{- end }}
{{- end }}

{{- /* The nodes' memory limit; empty if they have none. */}}
{{- define "ringfleet.memoryLimit" -}}
{{- $node := .Values.node }}
{{- $resources := $node.resources | default dict }}
{{- $limit := dig "memory" "" ($resources.limits | default dict) }}
{{- if and (not $limit) (include "ringfleet.limitsMemory" .) }}
  {{- $limit = dig "memory" "" ($resources.requests | default dict) }}
  {{- $gib := mul (int $node.gpus) (default 128 $node.memoryPerGpuGiB) }}
  {{- if lt (include "ringfleet.gib" $limit | float64) (float64 $gib) }}{{ $limit = print $gib "Gi" }}{{ end }}
{{- end }}
{{- with $limit }}{{ toJson . }}{{ end }}
{{- end }}

{{- /* A Kubernetes quantity in GiB. */}}
{{- define "ringfleet.gib" -}}
{{- $units := dict "" 1 "m" 1e-3 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "Ki" 1024 "Mi" 1048576 "Gi" 1073741824 "Ti" 1099511627776 }}
{{- $unit := regexFind "[A-Za-z]*$" (toString .) }}
{{- divf (mulf (trimSuffix $unit (toString .) | float64) (get $units $unit | default 1e15)) 1073741824 }}
{{- end }}
