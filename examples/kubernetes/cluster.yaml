# A three-node cluster. See README.md, and rbac.yaml for the required permissions.
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: orders}
spec:
  replicas: 3 # rbac.yaml names each pod
  serviceName: orders-nodes
  podManagementPolicy: Parallel # after an outage, no node can become ready without the others
  selector: {matchLabels: {app: orders}}
  template:
    metadata: {labels: {app: orders}}
    spec:
      serviceAccountName: pghad
      terminationGracePeriodSeconds: 60 # gives a primary time to switch over
      securityContext: {fsGroup: 999, fsGroupChangePolicy: OnRootMismatch} # Always would make the data group-writable, which PostgreSQL rejects
      affinity: # one pod per host, because the cluster does not survive the loss of two pods at once
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - {topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app: orders}}}
      containers:
        - name: pghad
          image: pghad
          command: [sh, -c, '[ $PGHAD_NODE != orders-0 ] || export PGHAD_BOOTSTRAP=true; exec pghad run'] # only the first pod bootstraps the cluster
          env: # any key in docs/configuration.md can be set this way
            - {name: PGHAD_CLUSTER, value: orders}
            - {name: PGHAD_NODE, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: PGHAD_DCS_TYPE, value: kubernetes}
            - {name: PGHAD_INITDB_DATABASE, value: orders}
            - {name: PGHAD_INITDB_PASSWORD_FILE, value: /etc/pghad/database}
            - {name: PGHAD_POSTGRES_DATA_DIR, value: /var/lib/postgresql/orders}
            - {name: PGHAD_POSTGRES_LISTEN, value: '*'}
            - {name: PGHAD_POSTGRES_CONNECT_ADDRESS, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
            - {name: PGHAD_POSTGRES_HBA, value: host orders orders all scram-sha-256}
            - {name: PGHAD_POSTGRES_REPLICATION_PASSWORD_FILE, value: /etc/pghad/replication}
            - {name: PGHAD_TRUSTED_NETWORK, value: "true"} # the API has no TLS; see the NetworkPolicy below
            - {name: PGHAD_API_USERNAME, value: pghad}
            - {name: PGHAD_API_PASSWORD_FILE, value: /etc/pghad/api}
          ports:
            - {name: postgres, containerPort: 5432}
            - {name: api, containerPort: 8008}
          readinessProbe: {httpGet: {path: /readiness, port: api}, periodSeconds: 3}
          livenessProbe: {httpGet: {path: /liveness, port: api}, periodSeconds: 10, failureThreshold: 6}
          volumeMounts:
            - {name: data, mountPath: /var/lib/postgresql}
            - {name: passwords, mountPath: /etc/pghad}
            - {name: shm, mountPath: /dev/shm}
      volumes:
        - {name: passwords, secret: {secretName: orders, defaultMode: 0440}}
        - {name: shm, emptyDir: {medium: Memory}} # parallel queries need more than a container's default of 64 MB
  volumeClaimTemplates:
    - metadata: {name: data}
      spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 10Gi}}}
---
# Service for writes, which selects the pod that pghad has labeled as the primary.
apiVersion: v1
kind: Service
metadata: {name: orders}
spec:
  selector: {app: orders, role: primary}
  ports: [{port: 5432}]
---
# Service for reads.
apiVersion: v1
kind: Service
metadata: {name: orders-replicas}
spec:
  selector: {app: orders, role: replica}
  ports: [{port: 5432}]
---
# Headless Service that gives each node a DNS name for monitoring, such as orders-0.orders-nodes.
apiVersion: v1
kind: Service
metadata: {name: orders-nodes}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app: orders}
  ports: [{name: api, port: 8008}]
---
# Only the nodes may reach the API. Add a rule for your monitoring.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: orders}
spec:
  podSelector: {matchLabels: {app: orders}}
  ingress:
    - ports: [{port: 5432}]
    - from: [{podSelector: {matchLabels: {app: orders}}}]
---
# Allow only one pod to be evicted at a time.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: orders}
spec:
  maxUnavailable: 1
  selector: {matchLabels: {app: orders}}
