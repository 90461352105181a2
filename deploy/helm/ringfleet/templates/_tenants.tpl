{{/* What the release's namespace and those of tenants have in common. */}}

{{/* (root, component, namespace) */}}
{{- define "ringfleet.metadataIn" -}}
{{ set (include "ringfleet.metadata" (initial .) | fromYaml) "namespace" (last .) | toYaml }}
{{- end }}

{{/* (root, component, annotations, namespace). A role there for the component's service account. Its `rules` must follow. */}}
{{- define "ringfleet.tenantRole" -}}
{{- $root := first . }}
{{- $metadata := include "ringfleet.metadataIn" (list $root (index . 1) (last .)) | fromYaml }}
{{- with index . 2 }}{{ $_ := set $metadata "annotations" . }}{{ end -}}
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {{- toYaml $metadata | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $metadata.name }}}
subjects:
  - {kind: ServiceAccount, name: {{ $metadata.name }}, namespace: {{ quote $root.Release.Namespace }}}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {{- toYaml $metadata | nindent 2 }}
{{- end }}

{{/* (root, name, namespace, what follows the name in the URI). A client's certificate from cert-manager. */}}
{{- define "ringfleet.certificate" -}}
{{- $root := first . }}
{{- $name := print "ringfleet-" (index . 1) -}}
apiVersion: cert-manager.io/v1
kind: Certificate
metadata: {{- include "ringfleet.metadataIn" (initial .) | nindent 2 }}
spec:
  secretName: {{ $name }}-tls
  commonName: {{ $name }}
  uris: ["spiffe://ringfleet/{{ include "ringfleet.cluster" $root }}/client/{{ $name }}{{ last . }}"]
  usages: [digital signature, client auth]
  duration: {{ mul $root.Values.tls.days 24 }}h
  privateKey: {algorithm: ECDSA, size: 256, encoding: PKCS8, rotationPolicy: Always}
  issuerRef: {{ toJson $root.Values.tls.issuerRef }}
{{- end }}

{{- define "ringfleet.contextData" -}}
{{- $cluster := include "ringfleet.cluster" . | quote -}}
data:
  coordinators: {{ include "ringfleet.coordinators" . | quote }}
  config.yaml: |
    currentContext: {{ $cluster }}
    contexts:
      - {name: {{ $cluster }}, cluster: {{ $cluster }}, credentials: pod}
    clusters:
      - name: {{ $cluster }}
        coordinators: {{ include "ringfleet.coordinators" . | splitList "," | toJson }}
        ca: /etc/ringfleet/tls/ca.crt
    credentials:
      - {name: pod, certificate: /etc/ringfleet/tls/tls.crt, key: /etc/ringfleet/tls/tls.key}
{{- end }}
