# A node that uses Kubernetes, Consul, S3 or DynamoDB as its store. This file explains only the
# differences from pghad.yaml. See docs/store.md for how to choose a store.
cluster: orders
node: orders-1
bootstrap: true

dcs:
  type: consul                # kubernetes, consul, s3 or dynamodb
  #endpoints: [https://10.0.0.1:8501]     # consul: defaults to the local agent; s3 and dynamodb: a non-AWS service
  #password_file: /etc/pghad/consul-token # consul: the ACL token
  #register_service: true     # consul: publishes primary.orders.service.consul
  #kubeconfig: /etc/pghad/kubeconfig      # kubernetes: needed only outside a pod
  #bucket: pghad              # s3: versioning must be disabled
  #table: pghad               # dynamodb
  #region: eu-central-1       # s3 and dynamodb

postgres:
  data_dir: /var/lib/postgresql/orders
  connect_address: 10.0.0.1
  replication:
    password_file: /etc/pghad/replication-password
  hba:
    - host all all 10.0.0.0/24 scram-sha-256
