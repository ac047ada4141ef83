# The minimum permissions for a cluster's pods. They store the records in a ConfigMap and set the
# role label that Services use to find the primary.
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
    verbs: [get, watch, create, patch]
  - apiGroups: [""]
    resources: [pods]
    verbs: [list, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: pghad}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: pghad}
subjects:
  - {kind: ServiceAccount, name: pghad}
