# A node that runs PostgreSQL through the Debian or Ubuntu service. See pghad.yaml for the other
# keys and for how to create the password files. Run these commands once on each node, as root:
#
#   pg_createcluster 15 main    # if it does not exist; stop it, and empty its data directory on the replicas
#   echo manual > /etc/postgresql/15/main/start.conf
#   echo "include '/var/lib/postgresql/15/main/postgresql.conf'" >> /etc/postgresql/15/main/postgresql.conf
cluster: orders
node: orders-1
bootstrap: true               # on one node only
#bootstrap_from: existing     # keep the service's existing data; stop the service first
#existing:
  #config_file: /etc/postgresql/15/main/postgresql.conf
dcs:
  endpoints: [https://10.0.0.1:2379, https://10.0.0.2:2379, https://10.0.0.3:2379]
  tls: {ca_file: /etc/pghad/dcs-ca.pem, cert_file: /etc/pghad/dcs.pem, key_file: /etc/pghad/dcs.key}
postgres:
  data_dir: /var/lib/postgresql/15/main
  socket_dir: /var/run/postgresql
  log: /var/log/postgresql/postgresql-15-main.log
  replication:
    password_file: /etc/pghad/replication-password
  commands:
    start: systemctl start postgresql@15-main
    stop: systemctl stop postgresql@15-main
    #status: systemctl is-active postgresql@15-main
    #timeout: 1m
  hba:
    - host all all 10.0.0.0/24 scram-sha-256
api:
  username: pghad
  password_file: /etc/pghad/api-password
  tls: {ca_file: /etc/pghad/nodes-ca.pem, cert_file: /etc/pghad/node.pem, key_file: /etc/pghad/node.key}
