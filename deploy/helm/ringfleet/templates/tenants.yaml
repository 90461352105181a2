{{- range $tenant := .Values.tenants }}
{{- if eq $tenant $.Release.Namespace }}{{ fail "tenants must not list the release's namespace, which is the tenant default" }}{{ end }}
---
apiVersion: v1
kind: ConfigMap
metadata: {{- include "ringfleet.metadataIn" (list $ "context" $tenant) | nindent 2 }}
{{ include "ringfleet.contextData" $ }}
{{- if $.Values.controller.enabled }}
---
{{ include "ringfleet.tenantRole" (list $ "controller" dict $tenant) }}
rules:
  - {apiGroups: [ringfleet.io], resources: [actorsets], verbs: [list, watch, patch]}
  - {apiGroups: [ringfleet.io], resources: [actorsets/status], verbs: [patch]}
{{- end }}
---
{{- if eq $.Values.tls.provider "chart" }}
# Filled by the issuer.
apiVersion: v1
kind: Secret
metadata: {{- include "ringfleet.metadataIn" (list $ "client-tls" $tenant) | nindent 2 }}
---
{{ include "ringfleet.tenantRole" (list $ "issuer" dict $tenant) }}
rules:
  - {apiGroups: [""], resources: [secrets], resourceNames: [ringfleet-client-tls], verbs: [get, update]}
{{- else }}
{{- if eq $.Values.tls.issuerRef.kind "Issuer" }}{{ fail "tenants need a tls.issuerRef.kind that serves other namespaces, such as ClusterIssuer" }}{{ end }}
{{ include "ringfleet.certificate" (list $ "client" $tenant (print "/tenant/" $tenant)) }}
{{- end }}
{{- end }}
