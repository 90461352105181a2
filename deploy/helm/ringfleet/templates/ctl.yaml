# How nodes, the ctl pod and applications find the cluster.
apiVersion: v1
kind: ConfigMap
metadata: {{- include "ringfleet.metadata" (list . "context") | nindent 2 }}
{{ include "ringfleet.contextData" . }}
{{- if .Values.ctl.enabled }}
---
{{ include "ringfleet.deployment" (list . "ctl") }}
      {{- with include "ringfleet.nodeAccount" . }}
      serviceAccountName: {{ quote . }}
      {{- end }}
      automountServiceAccountToken: false
      containers:
        - name: ctl
          {{- include "ringfleet.container" (list . (merge (pick .Values.node "image") .Values.auxiliary)) | nindent 10 }}
          command: [sh, -c, 'trap "exit 0" TERM; sleep infinity & wait']
          env:
            - {name: RINGFLEET_CONFIG, value: /etc/ringfleet/context/config.yaml}
            {{- include "ringfleet.storeEnv" . | nindent 12 }}
            {{- include "ringfleet.keysEnv" . | nindent 12 }}
          volumeMounts:
            - {name: tls, mountPath: /etc/ringfleet/tls, readOnly: true}
            - {name: context, mountPath: /etc/ringfleet/context, readOnly: true}
            - {name: tmp, mountPath: /tmp}
            {{- include "ringfleet.storeMounts" (list . (not .Values.store.keysSecret)) | nindent 12 }}
            {{- include "ringfleet.keysMount" . | nindent 12 }}
      volumes: {{- include "ringfleet.tlsVolume" (list . "operator") | nindent 8 }}
        - {name: context, configMap: {name: ringfleet-context}}
        - {name: tmp, emptyDir: {}}
        {{- include "ringfleet.storeVolumes" . | nindent 8 }}
        {{- include "ringfleet.keysVolume" . | nindent 8 }}
{{- end }}
