{{- $tracing := .Values.tracing | default dict }}
{{- if $tracing.otlpEndpoint }}
{{- include "ringfleet.deployment" (list . "trace-exporter") }}
      automountServiceAccountToken: false
      containers:
        - name: exporter
          {{- include "ringfleet.container" (list . $tracing) | nindent 10 }}
          args:
            - trace
            - export
            - {{ print "--otlp=" $tracing.otlpEndpoint | quote }}
            {{- if $tracing.fields }}
            - --fields
            {{- end }}
            - --config=/etc/ringfleet/context/config.yaml
            - --log-format={{ .Values.log.format }}
            {{- with .Values.log.filter }}
            - {{ print "--log=" . | quote }}
            {{- end }}
          {{- with $tracing.headersSecret }}
          env:
            - name: OTEL_EXPORTER_OTLP_HEADERS
              valueFrom: {secretKeyRef: {name: {{ quote . }}, key: headers}}
          {{- end }}
          volumeMounts:
            - {name: tls, mountPath: /etc/ringfleet/tls, readOnly: true}
            - {name: context, mountPath: /etc/ringfleet/context, readOnly: true}
      volumes:
        # A required key delays the mount until the issuer has filled the Secret. 288 is 0440.
        - name: tls
          secret:
            secretName: ringfleet-client-tls
            defaultMode: 288
            items: [{key: ca.crt, path: ca.crt}, {key: tls.crt, path: tls.crt}, {key: tls.key, path: tls.key}]
        - {name: context, configMap: {name: ringfleet-context}}
{{- end }}
