# A pair with keys. install.md in the manual shows how to create the secret workmanager-keys, and how to upgrade.
apiVersion: v1
kind: Service
metadata:
  name: workmanager
spec:
  selector: {app.kubernetes.io/name: workmanager}
  ports:
    - {name: https, port: 5000, targetPort: https}
---
# Gives each node a name, for its peer and for clients that fail over by themselves.
apiVersion: v1
kind: Service
metadata:
  name: workmanager-nodes
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: workmanager}
  ports:
    - {name: https, port: 5000, targetPort: https}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: workmanager
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: workmanager}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: workmanager
spec:
  serviceName: workmanager-nodes
  replicas: 2
  # Either node must be able to start without the other.
  podManagementPolicy: Parallel
  # A rolling update would stop a node as soon as its peer is ready, which is before it has caught up.
  updateStrategy: {type: OnDelete}
  selector:
    matchLabels: {app.kubernetes.io/name: workmanager}
  template:
    metadata:
      labels: {app.kubernetes.io/name: workmanager}
    spec:
      automountServiceAccountToken: false
      # With --fleet process, running jobs get 25 s to finish, and 5 s more before they are killed.
      terminationGracePeriodSeconds: 45
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        # The volume and the secret belong to root and to this group.
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: DoNotSchedule
          nodeTaintsPolicy: Honor
          labelSelector:
            matchLabels: {app.kubernetes.io/name: workmanager}
        # An existing volume keeps its pod in its zone, so the nodes may stay in one.
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app.kubernetes.io/name: workmanager}
      containers:
        - name: node
          image: workmanager:latest
          imagePullPolicy: IfNotPresent
          args:
            - node
            - --keys=/keys
            - --tls-cert=/keys/$(POD).crt
            - --tls-key=/keys/$(POD).key
            - --advertise=$(POD).workmanager-nodes.$(NAMESPACE).svc:5000
            - --gossip=[$(POD_IP)]:7946
            - --join=workmanager-0.workmanager-nodes.$(NAMESPACE).svc:7946
            - --join=workmanager-1.workmanager-nodes.$(NAMESPACE).svc:7946
            - --workers=1
            # Delete ended jobs and outputs early if space is short, but keep them this long.
            # - --min-retention=24h
          env:
            - {name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
            - {name: POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
          ports:
            - {name: https, containerPort: 5000}
            - {name: gossip-tcp, containerPort: 7946}
            - {name: gossip-udp, containerPort: 7946, protocol: UDP}
          # A node listens only after it has migrated its database.
          startupProbe:
            httpGet: {scheme: HTTPS, port: https, path: /healthz}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 300
          livenessProbe:
            httpGet: {scheme: HTTPS, port: https, path: /healthz}
            timeoutSeconds: 5
          # With ?sync=true, the loss of one node would also take the other out of service.
          readinessProbe:
            httpGet: {scheme: HTTPS, port: https, path: /readyz}
            periodSeconds: 5
            timeoutSeconds: 5
          resources:
            requests: {cpu: 500m, memory: 512Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/workmanager}
            - {name: keys, mountPath: /keys, readOnly: true}
            - {name: tmp, mountPath: /tmp}
      volumes:
        - name: keys
          secret: {secretName: workmanager-keys, defaultMode: 0440}
        - name: tmp
          emptyDir: {}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 20Gi}
