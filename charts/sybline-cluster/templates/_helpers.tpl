{{- define "cluster.name" -}}
{{ .Values.name | default .Release.Name }}
{{- end }}

{{/* A quantity such as 250m or 1Gi, as a number. */}}
{{- define "cluster.amount" -}}
{{- $unit := regexFind "[a-zA-Z]*$" (toString .) }}
{{- $factors := dict "m" 0.001 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "Ki" 1024 "Mi" 1048576 "Gi" 1073741824 "Ti" 1099511627776 }}
{{- mulf (trimSuffix $unit (toString .)) (get $factors $unit | default 1) }}
{{- end }}

{{/* Helm merges the defaults of values.yaml into the resources. Where a request then exceeds its limit, the default yields. */}}
{{- define "cluster.fitResources" -}}
{{- $resources := . | default dict }}
{{- range $name, $default := dict "cpu" "250m" "memory" "256Mi" }}
{{- $request := get ($resources.requests | default dict) $name }}
{{- $limit := get ($resources.limits | default dict) $name }}
{{- if and $request $limit (gt (include "cluster.amount" $request | float64) (include "cluster.amount" $limit | float64)) }}
{{- if eq (toString $request) $default }}{{ $_ := set $resources.requests $name $limit }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
