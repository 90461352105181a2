{{- if .Values.networkPolicy.enabled }}
{{- $own := dict "podSelector" (dict "matchLabels" (include "ringfleet.selector" (list . "") | fromYaml)) }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {{- include "ringfleet.metadata" (list . "") | nindent 2 }}
spec: {{- toYaml $own | nindent 2 }}
  policyTypes: [Ingress]
  ingress:
    - ports: [{port: 7400, protocol: UDP}]
      from: {{- prepend .Values.networkPolicy.clients $own | toYaml | nindent 8 }}
        {{- range .Values.tenants }}
        - namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: {{ quote . }}}}
        {{- end }}
    - ports: [{port: 7401, protocol: TCP}]
      from: {{- prepend .Values.networkPolicy.monitoring $own | toYaml | nindent 8 }}
{{- end }}
