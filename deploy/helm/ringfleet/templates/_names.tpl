{{/*
Object names are fixed, so Helm refuses a second release in a namespace: both would claim its ActorSets.
Templates that take a list expect the root context first.
*/}}

{{- define "ringfleet.cluster" -}}
{{ .Values.clusterName | default .Release.Name }}
{{- end }}

{{- define "ringfleet.image" -}}
{{ required "set image.repository to an image built with deploy/Dockerfile" .Values.image.repository }}:
{{- .Values.image.tag | default .Chart.AppVersion | toJson | trimAll "\"" }}
{{- end }}

{{/* (root, component). No version here: a new chart version alone must not restart pods. */}}
{{- define "ringfleet.selector" -}}
app.kubernetes.io/name: ringfleet
app.kubernetes.io/instance: {{ (first .).Release.Name | quote }}
{{- with last . }}
app.kubernetes.io/component: {{ . }}
{{- end }}
{{- end }}

{{/* (root, component). Ends inside `labels`. */}}
{{- define "ringfleet.metadata" -}}
{{- $root := first . -}}
name: ringfleet{{ with last . }}-{{ . }}{{ end }}
namespace: {{ $root.Release.Namespace | quote }}
labels:
  {{- include "ringfleet.selector" . | nindent 2 }}
  app.kubernetes.io/managed-by: {{ $root.Release.Service }}
  helm.sh/chart: {{ $root.Chart.Name }}-{{ $root.Chart.Version | replace "+" "_" }}
{{- end }}

{{/* HOST:PORT,... The trailing dot skips the resolver's search list. */}}
{{- define "ringfleet.coordinators" -}}
{{- range $i := until (int .Values.coordinator.replicas) -}}
{{ if $i }},{{ end }}ringfleet-coordinator-{{ $i }}.ringfleet-coordinator.{{ $.Release.Namespace }}.svc.{{ $.Values.clusterDomain }}.:7400
{{- end }}
{{- end }}

{{/* NAME=HOST:PORT,... */}}
{{- define "ringfleet.peers" -}}
{{- range $i, $address := include "ringfleet.coordinators" . | splitList "," -}}
{{ if $i }},{{ end }}ringfleet-coordinator-{{ $i }}={{ $address }}
{{- end }}
{{- end }}

{{/* (root). "true" if the release has or had a controller, whose finalizers may then be on ActorSets. */}}
{{- define "ringfleet.hadController" -}}
{{- $coordinators := lookup "apps/v1" "StatefulSet" .Release.Namespace "ringfleet-coordinator" }}
{{- $isNoted := dig "metadata" "annotations" "ringfleet.io/had-controller" "" $coordinators }}
{{- if or .Values.controller.enabled $isNoted (lookup "apps/v1" "Deployment" .Release.Namespace "ringfleet-controller") }}true{{ end }}
{{- end }}
