# A node that uses ZooKeeper as its store. This file explains only the differences from pghad.yaml.
cluster: orders
node: orders-1
bootstrap: true

# chroot is the znode under which all keys are stored, and username uses digest authentication.
# Without acl, only that user can access pghad's znodes. TLS requires the servers' secureClientPort.
# Set autopurge.snapRetainCount=3 and autopurge.purgeInterval=1 in each server's zoo.cfg, or its
# disk will fill up.
dcs:
  type: zookeeper
  endpoints: [10.0.0.1:2281, 10.0.0.2:2281, 10.0.0.3:2281]
  #chroot: /pghad
  username: pghad
  password_file: /etc/pghad/dcs-password
  #acl: ["auth::cdrwa", "world:anyone:r"]
  tls:
    ca_file: /etc/pghad/dcs-ca.pem
    #cert_file: /etc/pghad/dcs.pem
    #key_file: /etc/pghad/dcs.key
    #server_name: zookeeper.example.com

postgres:
  data_dir: /var/lib/postgresql/orders
  replication:
    password_file: /etc/pghad/replication-password
  hba:
    - host all all 10.0.0.0/24 scram-sha-256

# By default, ZooKeeper grants session timeouts from 4 s to 40 s (2 to 20 ticks) and expires
# sessions up to one tick (2 s) late. ttl must not exceed the maximum session timeout.
timing:
  ttl: 10s
