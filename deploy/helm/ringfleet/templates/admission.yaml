{{- if .Values.admissionPolicy }}
{{- /*
Guards the rollouts that _rollout.tpl does not see: `helm rollback`, `kubectl rollout restart` and tools that use `helm template`.

A policy sees only the StatefulSet's counts, and not which pod is down. So it refuses a new pod template unless the unready pods can
all be those that an unfinished rollout has replaced, or no pod is ready. An override names one generation, and so holds only once.
*/}}
{{- $name := print "ringfleet-rollouts-" .Release.Namespace }}
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: {{ quote $name }}}
spec:
  failurePolicy: Fail
  matchConstraints:
    namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: {{ quote .Release.Namespace }}}}
    resourceRules:
      - apiGroups: [apps]
        apiVersions: [v1]
        resources: [statefulsets]
        resourceNames: [ringfleet-coordinator, ringfleet-node]
        operations: [UPDATE]
  variables:
    - name: ready
      expression: oldObject.status.?readyReplicas.orValue(0)
    - name: replaced
      expression: >-
        oldObject.status.?currentRevision.orValue('') == oldObject.status.?updateRevision.orValue('')
        ? 0 : oldObject.status.?updatedReplicas.orValue(0)
    - name: generation
      expression: string(oldObject.metadata.generation)
  validations:
    - expression: >-
        object.spec.template == oldObject.spec.template
        || variables.ready == 0
        || variables.ready + variables.replaced >= oldObject.spec.replicas
        || ['ringfleet.io/checked-generation', 'ringfleet.io/allow-unready'].exists(name,
          object.metadata.?annotations[name].orValue('') == variables.generation)
      messageExpression: >-
        'a pod of ' + object.metadata.name + ' is not ready, and this change could stop a second one. Repair that pod or wait for it.'
        + ' To go on anyway and risk an outage, first run: kubectl annotate --overwrite statefulset/' + object.metadata.name
        + ' ringfleet.io/allow-unready=' + variables.generation
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: {{ quote $name }}}
spec:
  policyName: {{ quote $name }}
  validationActions: [Deny]
{{- end }}
