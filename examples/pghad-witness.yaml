# The witness of a cluster with two database servers and the embedded etcd. This file explains only
# the differences from pghad-embedded.yaml. "pghad init --witness" generates a file like this.
cluster: orders
node: orders-w
#zone: third                  # set it on every node or on none

# A witness stores only WAL, so its host does not need PostgreSQL.
witness:
  enabled: true
  #dir: /var/lib/postgresql/orders.pghad/witness
  #max_wal_size: 20GB

dcs:
  type: embedded
  endpoints: [https://10.0.0.1:2379, https://10.0.0.2:2379, https://10.0.0.3:2379]
  embedded:
    listen: https://10.0.0.3:2379
    members:
      orders-1: https://10.0.0.1:2380
      orders-2: https://10.0.0.2:2380
      orders-w: https://10.0.0.3:2380
  tls:
    ca_file: /etc/pghad/dcs-ca.pem
    cert_file: /etc/pghad/dcs.pem
    key_file: /etc/pghad/dcs.key

# A failover candidate fetches the WAL that it lacks from the witness's postgres.port.
postgres:
  state_dir: /var/lib/postgresql/orders.pghad
  replication:
    password_file: /etc/pghad/replication-password

api:
  username: pghad
  password_file: /etc/pghad/api-password
  tls:
    cert_file: /etc/pghad/dcs.pem
    key_file: /etc/pghad/dcs.key
    ca_file: /etc/pghad/dcs-ca.pem
