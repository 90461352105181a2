{{- $values := deepCopy .Values.coordinator }}
{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace "ringfleet-coordinator" }}
  {{- $cluster := dig "metadata" "annotations" "ringfleet.io/cluster" "" . }}
  {{- if ne $cluster (include "ringfleet.cluster" $) }}
    {{- fail (printf "this namespace already holds cluster %q; clusterName cannot change, and another cluster needs another namespace" $cluster) }}
  {{- end }}
  {{- if and (ne (int .spec.replicas) (int $values.replicas)) (not $values.allowResize) }}
    {{- fail "coordinator.replicas does not change Raft membership; follow docs/operate/kubernetes.md and set coordinator.allowResize" }}
  {{- end }}
{{- end }}

{{- $args := list
  "--data=/var/lib/ringfleet/coordinator"
  (print "--peers=" (include "ringfleet.peers" .))
  (print "--lease-ms=" (int $values.leaseMs))
}}
{{- /* A stopping coordinator serves until the nodes that stop with it have saved their state. */}}
{{- $grace := max 30 (add .Values.node.drainSeconds 15) }}
{{- $_ := merge $values (dict "args" $args "graceSeconds" $grace "claimRetention" "Retain") }}
{{- include "ringfleet.server" (list . "coordinator" $values) }}
