{{- $tls := include "requorum.tlsSecret" . -}}
apiVersion: v1
kind: Pod
metadata:
  name: {{ .Release.Name }}-test
  annotations:
    helm.sh/hook: test
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  restartPolicy: Never
  enableServiceLinks: false
  automountServiceAccountToken: false
  securityContext: {{ toJson .Values.podSecurityContext }}
  imagePullSecrets: {{ toJson .Values.imagePullSecrets }}
  containers:
    - name: health
      {{- include "requorum.etcdImage" . | nindent 6 }}
      command: [etcdctl, endpoint, health, --cluster]
      env:
        - { name: ETCDCTL_ENDPOINTS, value: "{{ include "requorum.scheme" . }}://{{ .Release.Name }}:2379" }
        {{- include "requorum.clientEnv" . | indent 8 }}
      {{- if $tls }}
      volumeMounts:
        - { name: tls, mountPath: /tls, readOnly: true }
  volumes:
    - { name: tls, secret: { secretName: {{ $tls | quote }} } }
      {{- end }}
