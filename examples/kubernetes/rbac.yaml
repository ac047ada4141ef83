# The minimum permissions for a cluster's pods. They store the records in a ConfigMap and set the
# role label that Services use to find the primary. If you rename the cluster or add a pod, change
# resourceNames.
apiVersion: v1
kind: ServiceAccount
metadata: {name: pghad}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: pghad}
rules:
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [service.orders] # NAMESPACE.CLUSTER in pghad's configuration, with a dot for each underscore
    verbs: [get, watch, patch]
  - apiGroups: [""]
    resources: [pods]
    resourceNames: [orders-0, orders-1, orders-2]
    verbs: [patch]
  # Kubernetes cannot limit these two verbs by name. Neither changes an existing object.
  - apiGroups: [""]
    resources: [configmaps]
    verbs: [create]
  - apiGroups: [""]
    resources: [pods]
    verbs: [list]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: pghad}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: pghad}
subjects:
  - {kind: ServiceAccount, name: pghad}
