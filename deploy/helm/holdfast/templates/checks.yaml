{{- /* Mistakes that the schema cannot express. This file renders nothing. */ -}}
{{- $server := .Values.server }}
{{- $replicas := int $server.replicas }}

{{- if not (regexMatch "^[a-z][a-z0-9-]{0,39}$" .Release.Name) }}
{{- fail "the release name must start with a letter, and have at most 40 letters, digits and hyphens" }}
{{- end }}
{{- if lt $replicas (int $server.quorum) }}
{{- fail "server.replicas must be at least server.quorum; on one node, set server.shareNodes=true instead" }}
{{- end }}

{{- $codes := dict }}
{{- if .Values.s3.enabled }}{{ $_ := set $codes "s3.code" .Values.s3.code }}{{ end }}
{{- $class := .Values.csi.storageClass }}
{{- if and .Values.csi.enabled $class.create }}
{{- $_ := set $codes "csi.storageClass.parameters.code" (($class.parameters).code | default "4+2") }}
{{- range list "metadata" "disks" }}
{{- $chosen := (get $server .).storageClass }}
{{- if or (eq $chosen $class.name) (and $class.default (not $chosen)) }}
{{- fail (printf "the servers cannot store their data in Holdfast itself; set server.%s.storageClass to another class" .) }}
{{- end }}
{{- end }}
{{- end }}

{{- /* With fewer servers than shards, the loss of one server could take several shards of a chunk. */ -}}
{{- range $key, $code := $codes }}
{{- $shards := regexFindAll "[0-9]+" (toString $code) 2 }}
{{- $width := add (first $shards) (last $shards) }}
{{- if lt $replicas $width }}
{{- fail (printf "%s is %v, which needs server.replicas of at least %d" $key $code $width) }}
{{- end }}
{{- end }}

{{- /* "helm template" cannot see the installed release, and skips these. */ -}}
{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace (print .Release.Name "-server") }}
{{- $running := min .spec.replicas (dig "status" "readyReplicas" 0 .) }}
{{- if lt (add1 $replicas) $running }}
{{- fail (printf "%d servers are running; lower server.replicas by one at a time, and drain each pod first" $running) }}
{{- end }}
{{- if lt (int $server.quorum) (int (dig "metadata" "annotations" "holdfast/quorum" 0 .)) }}
{{- fail "server.quorum cannot be lowered" }}
{{- end }}
{{- end }}
{{- $surplus := printf "disk%d-%s-server-0" (int $server.disks.count) .Release.Name }}
{{- if lookup "v1" "PersistentVolumeClaim" .Release.Namespace $surplus }}
{{- fail (printf "the claim %s may hold data; server.disks.count cannot be lowered" $surplus) }}
{{- end }}
