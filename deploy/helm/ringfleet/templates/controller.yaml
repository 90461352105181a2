{{- if .Values.controller.enabled }}
{{ include "ringfleet.role" (list . "controller" dict) }}
rules:
  - {apiGroups: [ringfleet.io], resources: [actorsets], verbs: [list, watch, patch]}
  - {apiGroups: [ringfleet.io], resources: [actorsets/status], verbs: [patch]}
  # A stopping controller checks whether its namespace is being deleted.
  - {apiGroups: [""], resources: [namespaces], resourceNames: [{{ quote .Release.Namespace }}], verbs: [get]}
---
{{ include "ringfleet.deployment" (list . "controller") }}
      serviceAccountName: ringfleet-controller
      containers:
        - name: controller
          {{- include "ringfleet.container" (list . .Values.auxiliary) | nindent 10 }}
          command: [ringfleet-operator, controller]
          args:
            - --identity=/etc/ringfleet/tls
            - --coordinators={{ include "ringfleet.coordinators" . }}
            {{- with .Values.tenants }}
            - --tenants={{ join "," . }}
            {{- end }}
          env: {{- include "ringfleet.operatorEnv" . | nindent 12 }}
          volumeMounts:
            - {name: tls, mountPath: /etc/ringfleet/tls, readOnly: true}
      volumes: {{- include "ringfleet.tlsVolume" (list . "operator") | nindent 8 }}
{{- end }}
