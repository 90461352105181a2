{{- $gateway := .Values.gateway | default dict }}
{{- if $gateway.enabled }}
{{- if not $gateway.tlsSecret }}{{ fail "gateway.enabled needs gateway.tlsSecret" }}{{ end }}
{{- if not (or $gateway.tokensSecret $gateway.oidcConfigMap $gateway.clientCertificates) }}
{{- fail "gateway.enabled needs gateway.tokensSecret, gateway.oidcConfigMap or gateway.clientCertificates" }}
{{- end }}
{{- $grpc := $gateway.grpc | default dict }}
{{- $metadata := include "ringfleet.metadata" (list . "gateway") }}
{{- $labels := include "ringfleet.selector" (list . "gateway") | fromYaml | toJson }}
apiVersion: v1
kind: Service
metadata: {{- $metadata | nindent 2 }}
spec:
  type: {{ $gateway.serviceType }}
  selector: {{ $labels }}
  ports:
    - {name: https, port: 7480, appProtocol: https}
    {{- if $grpc.enabled }}
    # The gateway ends TLS itself, so a service mesh must pass the bytes through.
    - {name: grpc, port: 7481, appProtocol: tls}
    {{- end }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {{- $metadata | nindent 2 }}
spec:
  maxUnavailable: 1
  selector: {matchLabels: {{ $labels }}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {{- $metadata | nindent 2 }}
spec:
  replicas: {{ $gateway.replicas }}
  selector: {matchLabels: {{ $labels }}}
  template: {{- include "ringfleet.pod" (list . "gateway" $gateway) | nindent 4 }}
      automountServiceAccountToken: false
      containers:
        - name: gateway
          {{- include "ringfleet.container" (list . $gateway) | nindent 10 }}
          args:
            - gateway
            - --listen=0.0.0.0:7480
            - --http=0.0.0.0:7401
            {{- with $gateway.idleTimeoutSeconds }}
            - --idle-timeout={{ int . }}s
            {{- end }}
            {{- if $grpc.enabled }}
            - --grpc=0.0.0.0:7481
            {{- with $grpc.maxFlightMiB }}
            - --max-flight-mib={{ int . }}
            {{- end }}
            {{- end }}
            - --config=/etc/ringfleet/context/config.yaml
            - --tls-cert=/etc/ringfleet/server/tls.crt
            - --tls-key=/etc/ringfleet/server/tls.key
            {{- if $gateway.tokensSecret }}
            - --tokens=/etc/ringfleet/tokens/tokens.yaml
            {{- end }}
            {{- if $gateway.oidcConfigMap }}
            - --oidc=/etc/ringfleet/oidc/oidc.yaml
            {{- end }}
            {{- if $gateway.clientCertificates }}
            - --client-certificates
            {{- end }}
            {{- range $gateway.allowedOrigins }}
            - {{ print "--allow-origin=" . | quote }}
            {{- end }}
            - --log-format={{ .Values.log.format }}
            {{- with .Values.log.filter }}
            - {{ print "--log=" . | quote }}
            {{- end }}
            {{- range $gateway.extraArgs }}
            - {{ quote . }}
            {{- end }}
          {{- with (.Values.tracing).oneIn }}
          env: [{name: RINGFLEET_TRACE_ONE_IN, value: {{ int64 . | quote }}}]
          {{- end }}
          ports:
            - {name: https, containerPort: 7480}
            - {name: http, containerPort: 7401, protocol: TCP}
            {{- if $grpc.enabled }}
            - {name: grpc, containerPort: 7481}
            {{- end }}
          # Keeps serving while the Service stops routing to this pod.
          lifecycle: {preStop: {exec: {command: [sleep, "5"]}}}
          livenessProbe:
            httpGet: {path: /livez, port: http}
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: http}
            periodSeconds: 2
            timeoutSeconds: 2
          volumeMounts:
            - {name: tls, mountPath: /etc/ringfleet/tls, readOnly: true}
            - {name: context, mountPath: /etc/ringfleet/context, readOnly: true}
            - {name: server, mountPath: /etc/ringfleet/server, readOnly: true}
            {{- if $gateway.tokensSecret }}
            - {name: tokens, mountPath: /etc/ringfleet/tokens, readOnly: true}
            {{- end }}
            {{- if $gateway.oidcConfigMap }}
            - {name: oidc, mountPath: /etc/ringfleet/oidc, readOnly: true}
            {{- end }}
      volumes:
        # A required key delays the mount until the issuer has filled the Secret. 288 is 0440.
        - name: tls
          secret:
            secretName: ringfleet-{{ if .Values.tenants }}all-tenants{{ else }}client{{ end }}-tls
            defaultMode: 288
            items: [{key: ca.crt, path: ca.crt}, {key: tls.crt, path: tls.crt}, {key: tls.key, path: tls.key}]
        - {name: context, configMap: {name: ringfleet-context}}
        - {name: server, secret: {secretName: {{ quote $gateway.tlsSecret }}, defaultMode: 288}}
        {{- with $gateway.oidcConfigMap }}
        - {name: oidc, configMap: {name: {{ quote . }}}}
        {{- end }}
        {{- with $gateway.tokensSecret }}
        - {name: tokens, secret: {secretName: {{ quote . }}, defaultMode: 288}}
        {{- end }}
{{- if and .Values.networkPolicy.enabled $gateway.callers }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {{- $metadata | nindent 2 }}
spec:
  podSelector: {matchLabels: {{ $labels }}}
  policyTypes: [Ingress]
  ingress:
    - ports:
        - {port: 7480, protocol: TCP}
        {{- if $grpc.enabled }}
        - {port: 7481, protocol: TCP}
        {{- end }}
      from: {{ toJson $gateway.callers }}
{{- end }}
{{- end }}
