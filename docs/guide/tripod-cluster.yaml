# Three members. It needs the secrets `tripod` and `tripod-tls` of cluster.md, and an image with the program on its PATH.
apiVersion: v1
kind: Service
metadata:
  name: tripod-members
spec:
  clusterIP: None
  # A member is ready only with a majority, which it must find first.
  publishNotReadyAddresses: true
  selector: {app: tripod}
  ports:
    - {name: members, port: 8748}
---
# For clients and workers: leads to the members that are ready.
apiVersion: v1
kind: Service
metadata:
  name: tripod
spec:
  selector: {app: tripod}
  ports:
    - {name: https, port: 8747}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: tripod
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: tripod}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: tripod
spec:
  serviceName: tripod-members
  replicas: 3
  # By default, the second pod would wait for the first to be ready, and the first for the second.
  podManagementPolicy: Parallel
  minReadySeconds: 5
  selector:
    matchLabels: {app: tripod}
  template:
    metadata:
      labels: {app: tripod}
    spec:
      terminationGracePeriodSeconds: 60
      # Commands run in these pods.
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 10000
        runAsGroup: 10000
        fsGroup: 10000
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app: tripod}
      containers:
        - name: tripod
          image: registry.example/tripod:0.1.5
          command: [tripod, serve, /data/tasks]
          args:
            - --peers=tripod-0.tripod-members,tripod-1.tripod-members,tripod-2.tripod-members
            - --secret-file=/secrets/cluster/secret
            - --first-token=admin=/secrets/cluster/admin-token
            - --listen=0.0.0.0:8747
            - --tls-cert=/secrets/tls/tls.crt
            - --tls-key=/secrets/tls/tls.key
            - --log-format=json
          ports:
            - {name: https, containerPort: 8747}
            - {name: members, containerPort: 8748}
          # No liveness probe: this port is closed while a member waits for the others, and a restart would not help.
          readinessProbe:
            httpGet: {path: /readyz, port: https, scheme: HTTPS}
            periodSeconds: 2
          resources:
            requests: {cpu: 500m, memory: 1Gi}
            limits: {memory: 1Gi}
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: cluster, mountPath: /secrets/cluster, readOnly: true}
            - {name: tls, mountPath: /secrets/tls, readOnly: true}
      volumes:
        - name: cluster
          secret: {secretName: tripod, defaultMode: 0440}
        - name: tls
          secret: {secretName: tripod-tls, defaultMode: 0440}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 10Gi}
