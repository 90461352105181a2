{{/* (root). The security context of every pod, as JSON. */}}
{{- define "ringfleet.securityContext" -}}
{{- $context := dict "runAsNonRoot" true "runAsUser" 65532 "runAsGroup" 65532 "fsGroup" 65532
  "fsGroupChangePolicy" "OnRootMismatch" "seccompProfile" (dict "type" "RuntimeDefault") }}
{{- range $key, $value := .Values.securityContext }}{{ $_ := set $context $key $value }}{{ end }}
{{- toJson $context }}
{{- end }}

{{/* (root, component, values). A pod template that ends inside `spec`. */}}
{{- define "ringfleet.pod" -}}
{{- $root := first . }}{{ $values := last . -}}
metadata:
  labels: {{- include "ringfleet.selector" (initial .) | nindent 4 }}
  {{- with $values.podAnnotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  enableServiceLinks: false
  securityContext: {{ include "ringfleet.securityContext" $root }}
  {{- with $root.Values.image.pullSecrets }}
  imagePullSecrets:
    {{- range . }}
    - name: {{ quote . }}
    {{- end }}
  {{- end }}
  {{- range $key, $value := pick $values "nodeSelector" "tolerations" "priorityClassName" "runtimeClassName" }}
  {{- if $value }}
  {{ $key }}: {{ toJson $value }}
  {{- end }}
  {{- end }}
{{- end }}

{{/* (root, values) */}}
{{- define "ringfleet.container" -}}
{{- $root := first . }}{{ $values := last . -}}
image: {{ $values.image | default (include "ringfleet.image" $root) | quote }}
imagePullPolicy: {{ $root.Values.image.pullPolicy }}
terminationMessagePolicy: FallbackToLogsOnError
resources: {{ $values.resources | default dict | toJson }}
securityContext:
  readOnlyRootFilesystem: true
  allowPrivilegeEscalation: false
  capabilities: {drop: [ALL]}
{{- end }}

{{/* (root). Items of the `env` of a container that runs ringfleet-operator. */}}
{{- define "ringfleet.operatorEnv" -}}
- {name: RINGFLEET_LOG_FORMAT, value: {{ quote .Values.log.format }}}
{{- with .Values.log.filter }}
- {name: RINGFLEET_LOG, value: {{ quote . }}}
{{- end }}
{{- end }}

{{/* (root, component). A Deployment of one auxiliary pod that ends inside the pod's `spec`. */}}
{{- define "ringfleet.deployment" -}}
apiVersion: apps/v1
kind: Deployment
metadata: {{- include "ringfleet.metadata" . | nindent 2 }}
spec:
  replicas: 1
  strategy: {type: Recreate}
  selector:
    matchLabels: {{- include "ringfleet.selector" . | nindent 6 }}
  template: {{- include "ringfleet.pod" (append . (first .).Values.auxiliary) | nindent 4 }}
{{- end }}

{{/* (root, role). The volume `tls`. */}}
{{- define "ringfleet.tlsVolume" -}}
{{- $root := first . }}{{ $role := last . }}{{ $tls := $root.Values.tls -}}
- name: tls
{{- if eq $tls.provider "chart" }}
  {{- $secret := printf "ringfleet-%s-tls" (eq $role "operator" | ternary "admin" $role) }}
  projected:
    defaultMode: 288 # 0440
    sources:
      # A required key delays the mount until the issuer has filled the Secret.
      - secret: {name: {{ $secret }}, items: [{key: ca.crt, path: issued}]}
      - secret: {name: {{ $secret }}}
{{- else }}
  csi:
    driver: csi.cert-manager.io
    readOnly: true
    volumeAttributes:
      {{- range $key, $value := $tls.issuerRef }}
      csi.cert-manager.io/issuer-{{ $key }}: {{ quote $value }}
      {{- end }}
      csi.cert-manager.io/common-name: ${POD_NAME}
      csi.cert-manager.io/uri-sans: spiffe://ringfleet/{{ include "ringfleet.cluster" $root }}/{{ $role }}/${POD_NAME}
      csi.cert-manager.io/key-usages: digital signature,client auth{{ if ne $role "operator" }},server auth{{ end }}
      csi.cert-manager.io/duration: {{ mul $tls.days 24 }}h
      csi.cert-manager.io/fs-group: {{ (include "ringfleet.securityContext" $root | fromJson).fsGroup | int64 | quote }}
{{- end }}
{{- end }}

{{/* (root, component, annotations). A service account, its binding, and a Role that ends before `rules`. */}}
{{- define "ringfleet.role" -}}
{{- $metadata := include "ringfleet.metadata" (initial .) | fromYaml }}
{{- with last . }}{{ $_ := set $metadata "annotations" . }}{{ end -}}
apiVersion: v1
kind: ServiceAccount
metadata: {{- toYaml $metadata | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {{- toYaml $metadata | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $metadata.name }}}
subjects:
  - {kind: ServiceAccount, name: {{ $metadata.name }}, namespace: {{ quote $metadata.namespace }}}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {{- toYaml $metadata | nindent 2 }}
{{- end }}
