{{/* (root). The value of `node --store`. */}}
{{- define "ringfleet.store" -}}
{{- with .Values.store }}
  {{- if and .url .claim }}{{ fail "set store.url or store.claim, not both" }}{{ end }}
  {{- if and .url (not (or .secret .extraEnv (include "ringfleet.nodeAccount" $))) }}
    {{- fail "store.url needs credentials: store.secret, node.serviceAccount or store.extraEnv" }}
  {{- end }}
  {{- .url | default (empty .claim | ternary "none" "/store") }}
{{- end }}
{{- end }}

{{/* (root). Items of a container's `env` that give access to the bucket. */}}
{{- define "ringfleet.storeEnv" -}}
{{- with .Values.store }}
{{- $secret := .secret }}
{{- if .url }}
{{- if $secret }}
{{- range list "AWS_ACCESS_KEY_ID" "AWS_SECRET_ACCESS_KEY" }}
- {name: {{ . }}, valueFrom: {secretKeyRef: {name: {{ quote $secret }}, key: {{ . }}}}}
{{- end }}
{{- end }}
{{- with .region }}
- {name: AWS_REGION, value: {{ quote . }}}
{{- end }}
{{- with .endpoint }}
- {name: AWS_ENDPOINT, value: {{ quote . }}}
- {name: AWS_ALLOW_HTTP, value: {{ hasPrefix "http://" . | quote }}}
{{- end }}
{{- end }}
{{- range .extraEnv }}
- {{ toJson . }}
{{- end }}
{{- end }}
{{- end }}

{{/* (root, readOnly). Items of a container's `volumeMounts`. */}}
{{- define "ringfleet.storeMounts" -}}
{{- $store := (first .).Values.store }}
{{- if $store.claim }}
- {name: store, mountPath: /store{{ if last . }}, readOnly: true{{ end }}}
{{- end }}
{{- range $store.extraVolumeMounts }}
- {{ toJson . }}
{{- end }}
{{- end }}

{{/* (root). Items of a pod's `volumes`. */}}
{{- define "ringfleet.storeVolumes" -}}
{{- with .Values.store.claim }}
- {name: store, persistentVolumeClaim: {claimName: {{ quote . }}}}
{{- end }}
{{- range .Values.store.extraVolumes }}
- {{ toJson . }}
{{- end }}
{{- end }}

{{/* (root). The service account of nodes and the ctl pod; empty for that of the namespace. */}}
{{- define "ringfleet.nodeAccount" -}}
{{- with .Values.node.serviceAccount }}
  {{- if and .annotations (not .create) }}{{ fail "node.serviceAccount.annotations needs node.serviceAccount.create" }}{{ end }}
  {{- .name | default (empty .create | ternary "" "ringfleet-node") }}
{{- end }}
{{- end }}

{{/* (root). The store's key file, as items of `env`, `volumeMounts` and `volumes`. Connectors do not get it. Without a subPath, pods see changes. */}}
{{- define "ringfleet.keysEnv" -}}
{{- if .Values.store.keysSecret }}
- {name: RINGFLEET_STORE_KEYS, value: /store-keys/keys}
{{- end }}
{{- end }}

{{- define "ringfleet.keysMount" -}}
{{- if .Values.store.keysSecret }}
- {name: store-keys, mountPath: /store-keys, readOnly: true}
{{- end }}
{{- end }}

{{- define "ringfleet.keysVolume" -}}
{{- with .Values.store.keysSecret }}
- {name: store-keys, secret: {secretName: {{ quote . }}, defaultMode: 288}}
{{- end }}
{{- end }}
