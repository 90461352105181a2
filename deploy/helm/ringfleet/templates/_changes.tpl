{{/*
(root, role, values). Refuses a value that the running release cannot take. Without these checks, Kubernetes would refuse the value
after Helm has applied half of the upgrade, or the value would be ignored, or the upgrade would succeed and stop the sets.
*/}}
{{- define "ringfleet.guardChanges" -}}
{{- $root := first . }}{{ $role := index . 1 }}{{ $values := last . }}
{{- with lookup "apps/v1" "StatefulSet" $root.Release.Namespace (print "ringfleet-" $role) }}
  {{- include "ringfleet.guardVolume" (list . $role $values.persistence) }}
  {{- $pod := .spec.template.spec }}
  {{- include (eq $role "node" | ternary "ringfleet.guardStore" "ringfleet.guardCoordinators") (list $root $pod) }}
{{- end }}
{{- end }}

{{/* (live pod, flag). The value of the first such flag of the pod's container. */}}
{{- define "ringfleet.liveFlag" -}}
{{- $prefix := print (last .) "=" }}{{ $found := "" }}
{{- range reverse (first (first .).containers).args }}
  {{- if hasPrefix $prefix . }}{{ $found = trimPrefix $prefix . }}{{ end }}
{{- end }}
{{- $found }}
{{- end }}

{{/* (live StatefulSet, role, persistence). A StatefulSet's claim template is immutable. */}}
{{- define "ringfleet.guardVolume" -}}
{{- $name := print (index . 1) ".persistence" }}{{ $wanted := last . }}
{{- $claim := dig "spec" "volumeClaimTemplates" list (first .) | first }}
{{- if ne (not (empty $claim)) (dig "enabled" true $wanted) }}
  {{- fail (printf "%s.enabled cannot change after the install. Nothing has changed. Set it back to %t" $name (not (empty $claim))) }}
{{- end }}
{{- with $claim }}
  {{- $size := .spec.resources.requests.storage }}{{ $class := .spec.storageClassName | default "" }}
  {{- if ne (include "ringfleet.gib" $size) (include "ringfleet.gib" $wanted.size) }}
    {{- fail (printf "%s.size cannot change after the install. Nothing has changed. Set it back to %v. To grow a volume, raise the size of its claim with `kubectl edit pvc`" $name $size) }}
  {{- end }}
  {{- if ne $class ($wanted.storageClass | default "") }}
    {{- fail (printf "%s.storageClass cannot change after the install. Nothing has changed. Set it back to %q" $name $class) }}
  {{- end }}
{{- end }}
{{- end }}

{{/* (root, live pod of a coordinator) */}}
{{- define "ringfleet.guardCoordinators" -}}
{{- $root := first . }}{{ $tls := $root.Values.tls }}
{{- $lease := include "ringfleet.liveFlag" (list (last .) "--lease-ms") }}
{{- if and $lease (ne (int $lease) (int $root.Values.coordinator.leaseMs)) }}
  {{- fail (printf "coordinator.leaseMs cannot change after the install. Nothing has changed. Set it back to %s" $lease) }}
{{- end }}
{{- $service := printf ".ringfleet-coordinator.%s.svc." $root.Release.Namespace }}
{{- $peers := include "ringfleet.liveFlag" (list (last .) "--peers") }}
{{- $domain := regexFind (print (regexQuoteMeta $service) "[^:]*") $peers | trimPrefix $service | trimSuffix "." }}
{{- if and $domain (ne $domain $root.Values.clusterDomain) }}
  {{- fail (printf "clusterDomain cannot change in an upgrade, because the pods with the old domain would never be replaced. Nothing has changed. Set it back to %s. If that is wrong, run `helm uninstall`, and install again" $domain) }}
{{- end }}
{{- $provider := "chart" }}
{{- range (last .).volumes }}{{ if and (eq .name "tls") .csi }}{{ $provider = "cert-manager" }}{{ end }}{{ end }}
{{- if ne $provider $tls.provider }}
  {{- fail (printf "tls.provider cannot change after the install. Nothing has changed. Set it back to %s" $provider) }}
{{- end }}
{{- if and (eq $provider "chart") (not $tls.caSecret) (ne (int $tls.newCaInRevision) $root.Release.Revision) }}
  {{- if not (lookup "v1" "Secret" $root.Release.Namespace "ringfleet-ca") }}
    {{- fail (printf "the Secret ringfleet-ca is gone, so this upgrade would create a new certificate authority. Until every pod has its new certificate, which takes up to two minutes, connections would be refused. Nothing has changed. Restore that Secret, or add --set tls.newCaInRevision=%d" $root.Release.Revision) }}
  {{- end }}
{{- end }}
{{- end }}

{{/* (root, live pod of a node). Nodes with another store start and become ready, but cannot serve the durable sets. */}}
{{- define "ringfleet.guardStore" -}}
{{- $root := first . }}{{ $pod := last . }}{{ $store := $root.Values.store }}
{{- $before := include "ringfleet.liveFlag" (list $pod "--store") }}{{ $after := include "ringfleet.store" $root }}
{{- if and $before (ne $before "none") (ne (int $store.changeInRevision) $root.Release.Revision) }}
  {{- range $pod.volumes }}{{ if and (eq .name "store") .persistentVolumeClaim (eq $before "/store") }}{{ $before = print "the claim " .persistentVolumeClaim.claimName }}{{ end }}{{ end }}
  {{- with $store.claim }}{{ $after = print "the claim " . }}{{ end }}
  {{- range (first $pod.containers).env }}{{ if eq .name "AWS_ENDPOINT" }}{{ $before = print $before " at " .value }}{{ end }}{{ end }}
  {{- range concat (include "ringfleet.storeEnv" $root | fromYamlArray) ($root.Values.node.extraEnv | default list) }}
    {{- if eq .name "AWS_ENDPOINT" }}{{ $after = print $after " at " .value }}{{ end }}
  {{- end }}
  {{- if ne $before $after }}
    {{- fail (printf "this upgrade would change the nodes' store from %s to %s, and the durable sets in the old store would stop. Nothing has changed. If you did not mean that, add --reuse-values. Otherwise move the sets first with `ringfleet checkpoint create --move-to`, and then add --set store.changeInRevision=%d" $before $after $root.Release.Revision) }}
  {{- end }}
{{- end }}
{{- end }}
