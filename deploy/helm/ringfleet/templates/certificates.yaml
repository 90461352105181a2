{{- $tls := .Values.tls }}
{{- if eq $tls.provider "chart" }}
{{- if $tls.issuerRef.name }}{{ fail "tls.issuerRef needs tls.provider=cert-manager" }}{{ end }}
{{- /* `ca` stays when caSecret is set, so that a rollback finds the generated CA. */}}
{{- $secrets := list "ca" "coordinator-tls" "node-tls" "admin-tls" "client-tls" }}
{{- if .Values.tenants }}{{ $secrets = append $secrets "all-tenants-tls" }}{{ end }}
{{- range $secrets }}
# Filled by the issuer.
apiVersion: v1
kind: Secret
metadata: {{- include "ringfleet.metadata" (list $ .) | nindent 2 }}
---
{{- end }}
{{ include "ringfleet.role" (list . "issuer" dict) }}
rules:
  - apiGroups: [""]
    resources: [secrets]
    resourceNames:
      {{- range $secrets }}
      - ringfleet-{{ . }}
      {{- end }}
    verbs: [get, update]
  {{- with $tls.caSecret }}
  - {apiGroups: [""], resources: [secrets], resourceNames: [{{ quote . }}], verbs: [get]}
  {{- end }}
  - apiGroups: [apps]
    resources: [statefulsets/scale]
    resourceNames: [ringfleet-coordinator, ringfleet-node]
    verbs: [get]
---
{{ include "ringfleet.deployment" (list . "issuer") }}
      serviceAccountName: ringfleet-issuer
      containers:
        - name: issuer
          {{- include "ringfleet.container" (list . .Values.auxiliary) | nindent 10 }}
          command: [ringfleet-operator, issuer]
          args:
            - --cluster={{ include "ringfleet.cluster" . }}
            - --ca-secret={{ $tls.caSecret | default "ringfleet-ca" }}
            - --days={{ $tls.days }}
            {{- with .Values.tenants }}
            - --tenants={{ join "," . }}
            {{- end }}
          env: {{- include "ringfleet.operatorEnv" . | nindent 12 }}
            {{- with $tls.trustedCa }}
            - {name: RINGFLEET_TRUSTED_CA, value: {{ quote . }}}
            {{- end }}
          volumeMounts:
            - {name: tmp, mountPath: /tmp}
      volumes:
        - {name: tmp, emptyDir: {medium: Memory, sizeLimit: 8Mi}}
{{- else }}
{{- if not $tls.issuerRef.name }}{{ fail "tls.provider=cert-manager needs tls.issuerRef.name" }}{{ end }}
{{- if or $tls.caSecret $tls.trustedCa }}{{ fail "tls.caSecret and tls.trustedCa need tls.provider=chart" }}{{ end }}
{{ include "ringfleet.certificate" (list . "client" .Release.Namespace "") }}
{{- if .Values.tenants }}
---
{{ include "ringfleet.certificate" (list . "all-tenants" .Release.Namespace "/all-tenants") }}
{{- end }}
{{- end }}
