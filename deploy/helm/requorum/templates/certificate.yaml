{{- with .Values.tls.certManager.issuerRef }}
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ $.Release.Name }}
  labels: {{- include "requorum.labels" $ | nindent 4 }}
spec:
  secretName: {{ include "requorum.tlsSecret" $ }}
  issuerRef: {{ toJson . }}
  usages: [digital signature, key encipherment, server auth, client auth]
  dnsNames:
    - {{ $.Release.Name }}
    - {{ $.Release.Name }}.{{ $.Release.Namespace }}
    - {{ $.Release.Name }}.{{ $.Release.Namespace }}.svc
    - {{ $.Release.Name }}.{{ $.Release.Namespace }}.svc.{{ $.Values.clusterDomain }}
    - "*.{{ include "requorum.domain" $ }}"
{{- end }}
