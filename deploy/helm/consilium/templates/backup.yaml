{{- if .Values.backup.tokenSecret }}
{{- $_ := required (print "backup.tokenSecret needs rpc.tlsSecret in strict mode. " (include "consilium.strictAdvice" .)) (include "consilium.exposesRpc" .) }}
# The node takes the backup itself, so this job needs only its RPC token and not its volume.
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ .Release.Name }}-backup
  labels: {{- include "consilium.labels" . | nindent 4 }}
spec:
  schedule: {{ .Values.backup.schedule | quote }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 2
      template:
        metadata:
          # The node's labels would make its Services select this pod.
          labels:
            app.kubernetes.io/name: consilium-backup
            app.kubernetes.io/instance: {{ .Release.Name }}
        spec:
          restartPolicy: Never
          automountServiceAccountToken: false
          enableServiceLinks: false
          securityContext:
            runAsNonRoot: true
            runAsUser: 10001
            runAsGroup: 10001
            fsGroup: 10001
            seccompProfile: { type: RuntimeDefault }
          {{- with .Values.pullSecrets }}
          imagePullSecrets: {{- toYaml . | nindent 12 }}
          {{- end }}
          {{- with .Values.nodeSelector }}
          nodeSelector: {{- toYaml . | nindent 12 }}
          {{- end }}
          {{- with .Values.tolerations }}
          tolerations: {{- toYaml . | nindent 12 }}
          {{- end }}
          containers:
            - name: backup
              {{- include "consilium.image" . | nindent 14 }}
              args:
                - backup
                - create
                - --verify-weekly
                - --node-token
                - /run/backup/token
                - {{ .Values.backup.nodeUrl | default (printf "%s://%s-rpc:7200" (ternary "https" "http" (ne .Values.rpc.tlsSecret "")) .Release.Name) | quote }}
              {{- with .Values.backup.caConfigMap }}
              env:
                - { name: SSL_CERT_FILE, value: /run/ca/ca.crt }
              {{- end }}
              resources:
                requests: { cpu: 50m, memory: 128Mi }
                limits: { memory: 512Mi }
              volumeMounts:
                - { name: token, mountPath: /run/backup, readOnly: true }
                {{- if .Values.backup.caConfigMap }}
                - { name: ca, mountPath: /run/ca, readOnly: true }
                {{- end }}
          volumes:
            - name: token
              secret: { secretName: {{ .Values.backup.tokenSecret | quote }}, defaultMode: 0400 }
            {{- with .Values.backup.caConfigMap }}
            - name: ca
              configMap: { name: {{ . | quote }} }
            {{- end }}
{{- end }}
