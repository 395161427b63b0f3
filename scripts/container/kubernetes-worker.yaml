# Workers for the kind mail, which KEDA scales on the kind's demand. install.md in the manual shows how to create the
# secret mail-worker, and how to make KEDA trust the pair. Replace "default" with the pair's namespace.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: mail-worker
spec:
  # Leave out replicas, or each apply would override KEDA.
  selector:
    matchLabels: {app.kubernetes.io/name: mail-worker}
  template:
    metadata:
      labels: {app.kubernetes.io/name: mail-worker}
    spec:
      automountServiceAccountToken: false
      # Scaling down also stops busy pods. Allow 20 s more than --shutdown-timeout, which should exceed a job's duration.
      terminationGracePeriodSeconds: 80
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: worker
          # Your image, with workmanager, a shell and the command.
          image: mail-worker:latest
          imagePullPolicy: IfNotPresent
          command:
            - workmanager
            - worker
            - --node=https://workmanager-0.workmanager-nodes.default.svc:5000
            - --node=https://workmanager-1.workmanager-nodes.default.svc:5000
            - --ca=/keys/ca.crt
            - --token=@/keys/token
            - --kind=mail=send-mail
            - --cores=4
            - --shutdown-timeout=60s
          resources:
            requests: {cpu: 500m, memory: 256Mi}
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: keys, mountPath: /keys, readOnly: true}
      volumes:
        - name: keys
          secret: {secretName: mail-worker, defaultMode: 0440}
---
apiVersion: keda.sh/v1alpha1
kind: TriggerAuthentication
metadata:
  name: mail-worker
spec:
  # KEDA uses the workers' token, so it counts the jobs that they may lease.
  # It accepts a CA here only together with a client certificate, so the CA is mounted in its operator.
  secretTargetRef:
    - {parameter: token, name: mail-worker, key: token}
---
apiVersion: keda.sh/v1alpha1
kind: ScaledObject
metadata:
  name: mail-worker
spec:
  scaleTargetRef: {name: mail-worker}
  minReplicaCount: 0
  maxReplicaCount: 20
  pollingInterval: 10
  triggers:
    - type: metrics-api
      metadata:
        url: https://workmanager.default.svc:5000/v1/kinds?kind=mail
        valueLocation: kinds.0.demand
        # The jobs that one pod runs at once: the worker's --cores.
        targetValue: "4"
        authMode: bearer
      authenticationRef: {name: mail-worker}
