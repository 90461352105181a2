{{/*
(root, role, replicas, hash of the new pod template). Refuses an upgrade that would stop a ready pod while another is down.

A StatefulSet replaces its pods from the highest ordinal down, and waits for each. With the policy Parallel it ignores the pods
below, and no disruption budget holds it back. So an unready pod is safe only if no ready pod has a higher ordinal.
The override names one revision, because `--reuse-values` would keep a plain switch on for all later upgrades.

Prints the annotation by which the policy of admission.yaml knows that this check has allowed a rollout.
*/}}
{{- define "ringfleet.guardRollout" -}}
{{- $root := first . }}{{ $name := print "ringfleet-" (index . 1) }}
{{- $live := lookup "apps/v1" "StatefulSet" $root.Release.Namespace $name }}
{{- $replacesPods := and $live (ne (dig "metadata" "annotations" "ringfleet.io/pod-template" "" $live) (last .)) }}
{{- if and $replacesPods (ne (int $root.Values.allowUnreadyInRevision) $root.Release.Revision) }}
  {{- $ready := dict }}
  {{- range (lookup "v1" "Pod" $root.Release.Namespace "").items }}
    {{- $pod := .metadata }}
    {{- range dig "status" "conditions" list . }}
      {{- if and (eq .type "Ready") (eq .status "True") (not $pod.deletionTimestamp) }}{{ $_ := set $ready $pod.name true }}{{ end }}
    {{- end }}
  {{- end }}
  {{- $down := "" }}
  {{- range until (int (min $live.spec.replicas (index . 2))) }}
    {{- $pod := printf "%s-%d" $name . }}
    {{- if not (hasKey $ready $pod) }}
      {{- $down = $pod }}
    {{- else if $down }}
      {{- fail (printf "%s is not ready, and this upgrade would stop %s too. Nothing has changed. Repair that pod or wait for it, and upgrade again. To upgrade anyway and risk an outage, add --set allowUnreadyInRevision=%d" $down $pod $root.Release.Revision) }}
    {{- end }}
  {{- end }}
{{- end }}
{{- if $replacesPods -}}
ringfleet.io/checked-generation: {{ dig "metadata" "generation" 0 $live | int64 | quote }}
{{- end }}
{{- end }}
