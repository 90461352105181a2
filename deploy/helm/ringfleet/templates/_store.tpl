{{/* (root). The value of `node --store`. */}}
{{- define "ringfleet.store" -}}
{{- with .Values.store }}
  {{- if and .url .claim }}{{ fail "set store.url or store.claim, not both" }}{{ end }}
  {{- if and .url (not .secret) }}{{ fail "store.url needs store.secret" }}{{ end }}
  {{- .url | default (empty .claim | ternary "none" "/store") }}
{{- end }}
{{- end }}

{{/* (root). Items of a container's `env` that give access to the bucket. */}}
{{- define "ringfleet.storeEnv" -}}
{{- with .Values.store }}
{{- $secret := .secret }}
{{- if .url }}
{{- range list "AWS_ACCESS_KEY_ID" "AWS_SECRET_ACCESS_KEY" }}
- {name: {{ . }}, valueFrom: {secretKeyRef: {name: {{ quote $secret }}, key: {{ . }}}}}
{{- end }}
{{- with .region }}
- {name: AWS_REGION, value: {{ quote . }}}
{{- end }}
{{- with .endpoint }}
- {name: AWS_ENDPOINT, value: {{ quote . }}}
- {name: AWS_ALLOW_HTTP, value: {{ hasPrefix "http://" . | quote }}}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
