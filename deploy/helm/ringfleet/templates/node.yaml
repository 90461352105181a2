{{- $values := deepCopy .Values.node }}
{{- if dig "resources" "limits" "nvidia.com/gpu" 0 $values }}
  {{- fail "request GPUs with node.gpus, not in node.resources" }}
{{- end }}

{{- /* Without a limit, a node sizes its queues by the host's memory, and the kubelet evicts it without a drain. */}}
{{- with include "ringfleet.memoryLimit" . }}
  {{- $_ := merge $values (dict "resources" (printf `{"limits": {"memory": %s}}` . | fromJson)) }}
{{- end }}

{{- $devices := print "cpu:" $values.cpuWorkers }}
{{- with int $values.gpus }}
  {{- /* Not `auto`, which would fall back to CPU threads when a GPU is unusable. */}}
  {{- $devices = until . | join "," | print "gpu:" }}
  {{- $_ := merge $values (dict "resources" (dict "limits" (dict "nvidia.com/gpu" .))) }}
  {{- $toleration := dict "key" "nvidia.com/gpu" "operator" "Exists" "effect" "NoSchedule" }}
  {{- $_ := set $values "tolerations" (append $values.tolerations $toleration) }}
{{- end }}

{{- $args := list
  "--coordinators=$(COORDINATORS)"
  (print "--devices=" $devices)
  (print "--metrics-detail=" $values.metricsDetail)
  (print "--drain-timeout=" $values.drainSeconds "s")
  "--join-deadline=15m"
  (print "--store=" (include "ringfleet.store" .))
  "--state=/var/lib/ringfleet/state"
  "--cubin-cache=/var/lib/ringfleet/cubin"
}}
{{- if ne (default "vmm" $values.fabric) "vmm" }}{{ $args = append $args (print "--fabric=" $values.fabric) }}{{ end }}
{{- with $values.journalIntervalMs }}{{ $args = append $args (print "--journal-interval=" . "ms") }}{{ end }}
{{- if ne (default "shadow" $values.checkpointMethod) "shadow" }}{{ $args = append $args (print "--checkpoint-method=" $values.checkpointMethod) }}{{ end }}
{{- with $values.actorMemoryMiB }}{{ $args = append $args (print "--actor-memory-mib=" (int64 .)) }}{{ end }}
{{- with $values.actorsPerShard }}{{ $args = append $args (print "--actors-per-shard=" (int64 .)) }}{{ end }}
{{- with $values.keyMemoryMiB }}{{ $args = append $args (print "--key-memory-mib=" (int64 .)) }}{{ end }}
{{- $switches := list }}
{{- range $key, $value := $values.gpuSwitches }}
  {{- /* YAML reads a bare on or off as a boolean. */}}
  {{- if kindIs "bool" $value }}{{ $value = ternary "on" "off" $value }}{{ end }}
  {{- $name := print (ternary "RINGFLEET_" "RINGFLEET_GPU_" (hasPrefix "nvshmem" $key)) (snakecase $key | upper) }}
  {{- range $values.extraEnv }}
    {{- if eq .name $name }}{{ fail (printf "%s is set by both node.gpuSwitches.%s and node.extraEnv" $name $key) }}{{ end }}
  {{- end }}
  {{- $switches = append $switches (dict "name" $name "value" (toString $value)) }}
{{- end }}
{{- $_ := set $values "extraEnv" (concat $switches ($values.extraEnv | default list)) }}
{{- $grace := add $values.drainSeconds 15 }}
{{- $_ := merge $values (dict "args" $args "graceSeconds" $grace "readyDelaySeconds" 1 "claimRetention" "Delete") }}
{{- include "ringfleet.server" (list . "node" $values) }}
{{- if dig "serviceAccount" "create" false $values }}
{{- $metadata := include "ringfleet.metadata" (list . "node") | fromYaml }}
{{- $_ := set $metadata "name" (include "ringfleet.nodeAccount" .) }}
{{- with $values.serviceAccount.annotations }}{{ $_ := set $metadata "annotations" . }}{{ end }}
---
apiVersion: v1
kind: ServiceAccount
metadata: {{- toYaml $metadata | nindent 2 }}
{{- end }}
