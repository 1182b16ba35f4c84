{{- define "requorum.selector" -}}
app.kubernetes.io/name: requorum
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "requorum.labels" -}}
{{ include "requorum.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- end }}

{{/* The Secret with the certificate, or nothing without TLS. */}}
{{- define "requorum.tlsSecret" -}}
{{- if and .Values.tls.existingSecret .Values.tls.certManager.issuerRef }}
{{- fail "set either tls.existingSecret or tls.certManager.issuerRef" }}
{{- else if .Values.tls.certManager.issuerRef }}{{ .Release.Name }}-tls
{{- else if .Values.tls.existingSecret }}{{ .Values.tls.existingSecret }}
{{- else if .Values.tls.peerSecret }}{{ fail "tls.peerSecret needs tls.existingSecret or tls.certManager.issuerRef" }}
{{- end }}
{{- end }}

{{- define "requorum.scheme" -}}
{{ if include "requorum.tlsSecret" . }}https{{ else }}http{{ end }}
{{- end }}

{{- define "requorum.domain" -}}
{{ .Release.Name }}-peers.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{- define "requorum.image" -}}
image: {{ printf "%s:%s" .Values.image.repository (.Values.image.tag | default .Chart.AppVersion) | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
{{ include "requorum.restricted" . }}
{{- end }}

{{- define "requorum.etcdImage" -}}
image: {{ printf "%s:%s" .Values.etcd.image.repository .Values.etcd.image.tag | quote }}
imagePullPolicy: {{ .Values.etcd.image.pullPolicy }}
{{ include "requorum.restricted" . }}
{{- end }}

{{- define "requorum.restricted" -}}
securityContext: { allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: { drop: [ALL] } }
{{- end }}

{{/* A map as variables. Helm reads a large number as a float, which it would print with an exponent. */}}
{{- define "requorum.variables" -}}
{{- range $name, $value := . }}
- { name: {{ $name | quote }}, value: {{ kindIs "float64" $value | ternary (int64 $value) $value | quote }} }
{{- end }}
{{- end }}

{{/* etcd's settings, which the agent must know too. */}}
{{- define "requorum.etcdEnv" -}}
{{- $scheme := include "requorum.scheme" . -}}
- { name: ETCD_NAME, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
- { name: ETCD_DATA_DIR, value: /data/etcd }
- { name: ETCD_LISTEN_PEER_URLS, value: "{{ $scheme }}://0.0.0.0:2380" }
- { name: ETCD_LISTEN_CLIENT_URLS, value: "{{ $scheme }}://0.0.0.0:2379" }
- { name: ETCD_INITIAL_ADVERTISE_PEER_URLS, value: "{{ $scheme }}://$(ETCD_NAME).{{ include "requorum.domain" . }}:2380" }
- { name: ETCD_ADVERTISE_CLIENT_URLS, value: "{{ $scheme }}://$(ETCD_NAME).{{ include "requorum.domain" . }}:2379" }
{{- if eq $scheme "https" }}
- { name: ETCD_CERT_FILE, value: /tls/tls.crt }
- { name: ETCD_KEY_FILE, value: /tls/tls.key }
{{- if .Values.tls.clientCertAuth }}
- { name: ETCD_TRUSTED_CA_FILE, value: /tls/ca.crt }
- { name: ETCD_CLIENT_CERT_AUTH, value: "true" }
{{- end }}
- { name: ETCD_PEER_CERT_FILE, value: /peer-tls/tls.crt }
- { name: ETCD_PEER_KEY_FILE, value: /peer-tls/tls.key }
- { name: ETCD_PEER_TRUSTED_CA_FILE, value: /peer-tls/ca.crt }
- { name: ETCD_PEER_CLIENT_CERT_AUTH, value: "true" }
{{- end }}
{{- include "requorum.variables" .Values.etcd.env }}
{{- end }}

{{/* How the agent and etcdctl log in. etcd's container must not have it, because etcd logs unknown variables. */}}
{{- define "requorum.clientEnv" -}}
{{- if include "requorum.tlsSecret" . }}
- { name: ETCDCTL_CACERT, value: /tls/ca.crt }
- { name: ETCDCTL_CERT, value: /tls/tls.crt }
- { name: ETCDCTL_KEY, value: /tls/tls.key }
{{- end }}
{{- with .Values.rootPassword }}{{ if .existingSecret }}
- { name: ETCDCTL_USER, value: root }
- { name: ETCDCTL_PASSWORD, valueFrom: { secretKeyRef: { name: {{ .existingSecret | quote }}, key: {{ .key | quote }} } } }
{{- end }}{{ end }}
{{- end }}

{{- define "requorum.mounts" -}}
volumeMounts:
  - { name: data, mountPath: /data }
  - { name: pod, mountPath: /requorum }
  - { name: tmp, mountPath: /tmp }
  {{- if include "requorum.tlsSecret" . }}
  - { name: tls, mountPath: /tls, readOnly: true }
  - { name: peer-tls, mountPath: /peer-tls, readOnly: true }
  {{- end }}
{{- end }}
