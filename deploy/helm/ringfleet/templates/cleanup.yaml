{{- /* Without this hook, ActorSets left after an uninstall could not be deleted, nor could their namespace. */}}
{{- if include "ringfleet.hadController" . }}
{{- $hook := dict "helm.sh/hook" "post-delete" "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" }}
{{ include "ringfleet.role" (list . "cleanup" $hook) }}
rules:
  - {apiGroups: [ringfleet.io], resources: [actorsets], verbs: [list, patch]}
  - {apiGroups: [ringfleet.io], resources: [actorsets/status], verbs: [patch]}
---
{{- range .Values.tenants }}
{{ include "ringfleet.tenantRole" (list $ "cleanup" $hook .) }}
rules:
  - {apiGroups: [ringfleet.io], resources: [actorsets], verbs: [list, patch]}
  - {apiGroups: [ringfleet.io], resources: [actorsets/status], verbs: [patch]}
---
{{- end }}
apiVersion: batch/v1
kind: Job
metadata: {{- include "ringfleet.metadata" (list . "cleanup") | nindent 2 }}
  annotations: {{- toYaml $hook | nindent 4 }}
    helm.sh/hook-weight: "1"
spec:
  activeDeadlineSeconds: 180
  template: {{- include "ringfleet.pod" (list . "cleanup" .Values.auxiliary) | nindent 4 }}
      serviceAccountName: ringfleet-cleanup
      restartPolicy: OnFailure
      containers:
        - name: cleanup
          {{- include "ringfleet.container" (list . .Values.auxiliary) | nindent 10 }}
          command: [ringfleet-operator, cleanup]
          env: {{- include "ringfleet.operatorEnv" . | nindent 12 }}
          {{- with .Values.tenants }}
          args: ["--tenants={{ join "," . }}"]
          {{- end }}
{{- end }}
