{{- if include "operator.preventsDowngrade" . }}
# Older CRDs would prune fields from every resource, and an older operator would ignore them. Helm goes on after an
# error, so this rejects every object of an older chart. Like the CRDs, it outlives the release.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {{- include "operator.downgradeMetadata" . | nindent 2 }}
spec:
  failurePolicy: Fail
  matchConstraints:
    matchPolicy: Equivalent
    namespaceSelector: {}
    objectSelector:
      matchExpressions:
        - {key: app.kubernetes.io/name, operator: In, values: [sybline-operator, sybline-crds]}
    resourceRules:
      - apiGroups: ["*"]
        apiVersions: ["*"]
        operations: [CREATE, UPDATE]
        scope: "*"
        resources: [customresourcedefinitions, deployments, serviceaccounts, services, configmaps, networkpolicies,
          poddisruptionbudgets, roles, rolebindings, clusterroles, clusterrolebindings, podmonitors, prometheusrules]
  variables:
    # The versions of the new and the stored object. A new object is compared with this chart. Of a Deployment, the pod
    # template counts, because `kubectl rollout undo` changes nothing else.
    - name: versions
      expression: >-
        [object, oldObject].map(each, each == null ? '{{ .Chart.AppVersion }}'
        : request.kind.kind == 'CustomResourceDefinition'
        ? string(each.spec.versions[0].schema.openAPIV3Schema.?title.orValue('0.0'))
        : request.kind.kind == 'Deployment'
        ? string(each.spec.template.metadata.?labels[?'app.kubernetes.io/version'].orValue(''))
        : string(each.metadata.?labels[?'app.kubernetes.io/version'].orValue('')))
    # Patch releases have the same fields, so only the major and the minor version count.
    - name: releases
      expression: >-
        variables.versions.map(each, each.find('[0-9]{1,6}[.][0-9]{1,6}')).filter(each, each != '')
        .map(each, int(each.split('.')[0]) * 1000000 + int(each.split('.')[1]))
  validations:
    - expression: size(variables.releases) < 2 || variables.releases[0] >= variables.releases[1]
      reason: Forbidden
      message: >-
        an older release of the Sybline operator would drop fields of your resources; see "Downgrading the operator"
        in docs/operations/upgrade.md
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {{- include "operator.downgradeMetadata" . | nindent 2 }}
spec:
  policyName: sybline-no-downgrade
  validationActions: [Deny]
{{- end }}
