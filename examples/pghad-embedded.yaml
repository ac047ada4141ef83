# One node of a three-node cluster that uses the embedded etcd instead of an external store. This
# file explains only the differences from pghad.yaml.
#
# "pghad init" generates a file like this for each node, along with the certificates and passwords.
cluster: orders
node: orders-1
bootstrap: true
#initdb:
  #locale: C.UTF-8
  #arguments: [--wal-segsize=64]
  #database: orders           # created during bootstrap, together with its owner
  #owner: orders
  #password_file: /etc/pghad/database-password

# endpoints and members must be the same on all nodes, and listen is this node's endpoint. All
# connections use certificates from one CA. Each member starts and stops with its node's agent, and
# a failover requires two of the three. On an additional node without a member, use type: etcd with
# the same endpoints and tls, and omit the embedded section.
dcs:
  type: embedded
  endpoints: [https://10.0.0.1:2379, https://10.0.0.2:2379, https://10.0.0.3:2379]
  embedded:
    listen: https://10.0.0.1:2379
    members:
      orders-1: https://10.0.0.1:2380
      orders-2: https://10.0.0.2:2380
      orders-3: https://10.0.0.3:2380
    #data_dir: /var/lib/postgresql/orders.etcd
  tls:
    ca_file: /etc/pghad/dcs-ca.pem
    cert_file: /etc/pghad/dcs.pem
    key_file: /etc/pghad/dcs.key

postgres:
  data_dir: /var/lib/postgresql/orders
  replication:
    password_file: /etc/pghad/replication-password
  hba:
    - host all all 10.0.0.0/24 scram-sha-256

# The nodes use the API to keep the primary writable during a store outage.
api:
  username: pghad
  password_file: /etc/pghad/api-password
  tls:
    cert_file: /etc/pghad/dcs.pem
    key_file: /etc/pghad/dcs.key
    ca_file: /etc/pghad/dcs-ca.pem
