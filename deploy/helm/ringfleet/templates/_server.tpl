{{/*
(root, role, values). Service, disruption budget and StatefulSet of coordinators or nodes.
Besides the role's values it reads: args, graceSeconds, readyDelaySeconds, claimRetention.
*/}}
{{- define "ringfleet.server" -}}
{{- $root := first . }}{{ $role := index . 1 }}{{ $values := last . }}
{{- $metadata := include "ringfleet.metadata" (initial .) }}
{{- $selector := dict "matchLabels" (include "ringfleet.selector" (initial .) | fromYaml) }}
{{- $pod := include "ringfleet.serverPod" . }}
{{- include "ringfleet.guardChanges" . }}
{{- $checked := include "ringfleet.guardRollout" (list $root $role $values.replicas (sha256sum $pod)) -}}
apiVersion: v1
kind: Service
metadata: {{- $metadata | nindent 2 }}
spec:
  clusterIP: None
  # Coordinators must find each other to become ready.
  publishNotReadyAddresses: true
  selector: {{ toJson $selector.matchLabels }}
  ports:
    - {name: quic, port: 7400, protocol: UDP}
    - {name: http, port: 7401, protocol: TCP}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {{- $metadata | nindent 2 }}
spec:
  maxUnavailable: 1
  selector: {{ toJson $selector }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {{- $metadata | nindent 2 }}
  annotations:
    ringfleet.io/cluster: {{ include "ringfleet.cluster" $root | quote }}
    ringfleet.io/pod-template: {{ sha256sum $pod | quote }}
    {{- if and (eq $role "coordinator") (include "ringfleet.hadController" $root) }}
    ringfleet.io/had-controller: "true"
    {{- end }}
    {{- with $checked }}
    {{ . }}
    {{- end }}
    {{- if and (eq $role "node") (include "ringfleet.limitsMemory" $root) }}
    ringfleet.io/limit-memory: "true"
    {{- end }}
spec:
  serviceName: ringfleet-{{ $role }}
  replicas: {{ $values.replicas }}
  # Pods start together. Updates still replace one at a time.
  podManagementPolicy: Parallel
  selector: {{ toJson $selector }}
  {{- if dig "enabled" true $values.persistence }}
  persistentVolumeClaimRetentionPolicy: {whenDeleted: {{ $values.claimRetention }}, whenScaled: Retain}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: {{ $values.persistence.size }}}}
        {{- with $values.persistence.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
  {{- end }}
  template: {{- $pod }}
{{- end }}

{{/* (root, role, values). The StatefulSet's pod template, indented for its place. */}}
{{- define "ringfleet.serverPod" -}}
{{- $root := first . }}{{ $role := index . 1 }}{{ $values := last . }}
{{- $selector := dict "matchLabels" (include "ringfleet.selector" (initial .) | fromYaml) }}
{{- $ownIssuer := eq $root.Values.tls.provider "chart" }}
{{- $persistent := dig "enabled" true $values.persistence }}
      {{- include "ringfleet.pod" . | nindent 4 }}
      {{- with and (eq $role "node") (include "ringfleet.nodeAccount" $root) }}
      serviceAccountName: {{ quote . }}
      {{- end }}
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: {{ $values.graceSeconds }}
      affinity:
        podAntiAffinity:
          {{- $term := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" $selector | toJson }}
          {{- if eq $values.antiAffinity "required" }}
          requiredDuringSchedulingIgnoredDuringExecution: [{{ $term }}]
          {{- else }}
          preferredDuringSchedulingIgnoredDuringExecution: [{weight: 100, podAffinityTerm: {{ $term }}}]
          {{- end }}
      {{- if eq $role "coordinator" }}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector: {{ toJson $selector }}
      {{- end }}
      {{- if $ownIssuer }}
      initContainers:
        - name: wait-for-certificate
          {{- include "ringfleet.container" (list $root $values) | nindent 10 }}
          command: [sh, -c, 'trap "exit 1" TERM; until [ -s "/tls/$HOSTNAME.crt" ]; do sleep 1; done']
          volumeMounts:
            - {name: tls, mountPath: /tls, readOnly: true}
      {{- end }}
      containers:
        - name: {{ $role }}
          {{- include "ringfleet.container" (list $root $values) | nindent 10 }}
          args:
            - {{ $role }}
            - --listen=$(POD_IP):7400
            - --http=0.0.0.0:7401
            - --identity=/etc/ringfleet/tls
            {{- if $ownIssuer }}
            - --certificate=/etc/ringfleet/tls/$(POD_NAME).crt
            - --key=/etc/ringfleet/tls/$(POD_NAME).key
            {{- end }}
            - --log-format={{ $root.Values.log.format }}
            {{- with $root.Values.log.filter }}
            - {{ print "--log=" . | quote }}
            {{- end }}
            {{- concat $values.args $values.extraArgs | toYaml | nindent 12 }}
          env:
            - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
            {{- if eq $role "node" }}
            # By reference, so that resizing the coordinators does not restart the nodes.
            - {name: COORDINATORS, valueFrom: {configMapKeyRef: {name: ringfleet-context, key: coordinators}}}
            {{- include "ringfleet.storeEnv" $root | nindent 12 }}
            {{- include "ringfleet.keysEnv" $root | nindent 12 }}
            {{- end }}
            {{- with $values.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          ports:
            - {name: quic, containerPort: 7400, protocol: UDP}
            - {name: http, containerPort: 7401, protocol: TCP}
          # Ten minutes, for a first start that compiles GPU code.
          startupProbe:
            httpGet: {path: /livez, port: http}
            periodSeconds: 2
            failureThreshold: 300
          # Tolerant, because a needless restart can cost a node's actors.
          livenessProbe:
            httpGet: {path: /livez, port: http}
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: http}
            initialDelaySeconds: {{ $values.readyDelaySeconds }}
            periodSeconds: 2
            timeoutSeconds: 2
          volumeMounts:
            - {name: tls, mountPath: /etc/ringfleet/tls, readOnly: true}
            - {name: data, mountPath: /var/lib/ringfleet}
            - {name: tmp, mountPath: /tmp}
            {{- if eq $role "node" }}
            {{- include "ringfleet.storeMounts" (list $root false) | nindent 12 }}
            {{- include "ringfleet.keysMount" $root | nindent 12 }}
            {{- end }}
      volumes:
        {{- include "ringfleet.tlsVolume" (initial .) | nindent 8 }}
        - {name: tmp, emptyDir: {}}
        {{- if eq $role "node" }}
        {{- include "ringfleet.storeVolumes" $root | nindent 8 }}
        {{- include "ringfleet.keysVolume" $root | nindent 8 }}
        {{- end }}
        {{- if not $persistent }}
        - {name: data, emptyDir: {}}
        {{- end }}
{{- end }}
