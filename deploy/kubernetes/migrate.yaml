# Installs or upgrades the schema. Let it complete before new runners start.
apiVersion: batch/v1
kind: Job
metadata:
  name: rdq-migrate
spec:
  template:
    spec:
      restartPolicy: Never
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: migrate
          image: myapp:1.0.0
          args: [migrate]
          env:
            - name: RDQ_DSN
              valueFrom:
                secretKeyRef: {name: rdq, key: owner}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
