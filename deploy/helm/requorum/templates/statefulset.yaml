{{- $tls := include "requorum.tlsSecret" . -}}
# The members are not part of the pods' template, so that a change of `replicas` restarts no pod.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name }}-members
  labels: {{- include "requorum.labels" . | nindent 4 }}
data:
  {{- $members := list }}
  {{- range until (int .Values.replicas) }}
  {{- $pod := printf "%s-%d" $.Release.Name . }}
  {{- $members = append $members (printf "%s=%s://%s.%s:2380" $pod (include "requorum.scheme" $) $pod (include "requorum.domain" $)) }}
  {{- end }}
  ETCD_INITIAL_CLUSTER: {{ join "," $members | quote }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ .Release.Name }}
  labels: {{- include "requorum.labels" . | nindent 4 }}
spec:
  replicas: {{ .Values.replicas }}
  serviceName: {{ .Release.Name }}-peers
  # No pod is ready before a quorum runs.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- include "requorum.selector" . | nindent 6 }}
  template:
    metadata:
      labels: {{- include "requorum.selector" . | fromYaml | mergeOverwrite (deepCopy .Values.podLabels) | toYaml | nindent 8 }}
      {{- $annotations := dict "kubectl.kubernetes.io/default-container" "etcd" "cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes" "pod,tmp" }}
      annotations: {{- mergeOverwrite $annotations .Values.podAnnotations | toYaml | nindent 8 }}
    spec:
      serviceAccountName: {{ .Release.Name }}
      # The agent has to see etcd's process, and to stop it.
      shareProcessNamespace: true
      # A Service named `requorum` would add variables that the agent refuses.
      enableServiceLinks: false
      terminationGracePeriodSeconds: {{ .Values.terminationGracePeriodSeconds }}
      securityContext: {{- toYaml .Values.podSecurityContext | nindent 8 }}
      {{- range $key := list "imagePullSecrets" "priorityClassName" "nodeSelector" "tolerations" "affinity" "topologySpreadConstraints" }}
      {{- with get $.Values $key }}
      {{ $key }}: {{ toJson . }}
      {{- end }}
      {{- end }}
      {{- if not .Values.affinity }}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {{- include "requorum.selector" . | nindent 20 }}
      {{- end }}
      initContainers:
        - name: prepare
          {{- include "requorum.image" . | nindent 10 }}
          args: [pod, prepare, data-$(ETCD_NAME)]
          env:
            - { name: ETCD_NAME, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
            - { name: ETCD_DATA_DIR, value: /data/etcd }
            - { name: REQUORUM_STATE_DIR, value: /data/requorum }
            - { name: REQUORUM_POD_DIR, value: /requorum }
          resources: {{ toJson .Values.agent.resources }}
          {{- include "requorum.mounts" . | nindent 10 }}
        # As a sidecar the agent starts before etcd and ends after it, which it needs to sign off.
        - name: agent
          restartPolicy: Always
          {{- include "requorum.image" . | nindent 10 }}
          args: [agent]
          envFrom:
            - configMapRef: { name: {{ .Release.Name }}-members }
            {{- with .Values.existingSecret }}
            - secretRef: { name: {{ . | quote }} }
            {{- end }}
          env:
            {{- include "requorum.etcdEnv" . | nindent 12 }}
            {{- include "requorum.clientEnv" . | indent 12 }}
            - { name: ETCDADM_CLUSTER_SNAPSHOTS_S3_URI, value: {{ .Values.snapshots | quote }} }
            - { name: REQUORUM_STATE_DIR, value: /data/requorum }
            - { name: REQUORUM_POD_DIR, value: /requorum }
            - { name: REQUORUM_ENV_FILE, value: /requorum/environment }
            - { name: REQUORUM_ETCD_DIR, value: /requorum/tools }
            - { name: REQUORUM_LISTEN, value: ":9479" }
            - { name: REQUORUM_MODE, value: {{ .Values.mode | quote }} }
            - { name: REQUORUM_POD_FOUNDING, value: {{ .Values.founding | quote }} }
            - { name: REQUORUM_POD_SIGN_OFF, value: {{ ternary "on" "off" .Values.signOff | quote }} }
            {{- include "requorum.variables" (merge (deepCopy .Values.agent.env) (dict "REQUORUM_LOCK" "s3")) | indent 12 }}
          ports:
            - { name: agent-metrics, containerPort: 9479 }
          # Restarts only an agent that hangs. etcd has no such probe, because a fence or a restore keeps it down.
          livenessProbe: { httpGet: { port: agent-metrics, path: /healthz }, timeoutSeconds: 6, failureThreshold: 30 }
          resources: {{ toJson .Values.agent.resources }}
          {{- include "requorum.mounts" . | nindent 10 }}
      containers:
        - name: etcd
          {{- include "requorum.etcdImage" . | nindent 10 }}
          command: [/requorum/gate/requorum-gate, --sidecar, /requorum, /data/requorum, etcd]
          env:
            {{- include "requorum.etcdEnv" . | nindent 12 }}
            - { name: ETCD_LISTEN_METRICS_URLS, value: "http://0.0.0.0:2381" }
            # The agent reads there why etcd has exited.
            - { name: ETCD_LOG_OUTPUTS, value: "stderr,/requorum/etcd.log" }
            - { name: ETCD_ENABLE_LOG_ROTATION, value: "true" }
            - { name: ETCD_LOG_ROTATION_CONFIG_JSON, value: '{"maxsize": 1, "maxbackups": 1}' }
          ports:
            - { name: client, containerPort: 2379 }
            - { name: peer, containerPort: 2380 }
            - { name: metrics, containerPort: 2381 }
          readinessProbe: { httpGet: { port: metrics, path: /readyz }, periodSeconds: 2, timeoutSeconds: 2 }
          resources: {{ toJson .Values.etcd.resources }}
          {{- include "requorum.mounts" . | nindent 10 }}
      volumes:
        - { name: pod, emptyDir: {} }
        - { name: tmp, emptyDir: {} }
        {{- if $tls }}
        - { name: tls, secret: { secretName: {{ $tls | quote }} } }
        - { name: peer-tls, secret: { secretName: {{ .Values.tls.peerSecret | default $tls | quote }} } }
        {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources: { requests: { storage: {{ .Values.persistence.size | quote }} } }
        {{- with .Values.persistence.storageClass }}
        storageClassName: {{ . | quote }}
        {{- end }}
{{- if and .Values.podDisruptionBudget.enabled (gt (int .Values.replicas) 1) }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ .Release.Name }}
  labels: {{- include "requorum.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "requorum.selector" . | nindent 6 }}
{{- end }}
