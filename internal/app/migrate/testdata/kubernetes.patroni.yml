scope: carts
name: carts-0
kubernetes:
  namespace: shop
  labels: {application: carts}
  role_label: database-role
  use_endpoints: true
  ports: [{name: postgresql, port: 5432}]
restapi: {listen: ':8008', connect_address: '203.0.113.7:8008'}
bootstrap:
  dcs: {synchronous_mode: quorum, maximum_lag_on_failover: 0}
postgresql:
  listen: '*:5432'
  connect_address: 203.0.113.7:5432
  data_dir: /pgdata/data
  authentication: {replication: {username: standby, password: secret-standby}, superuser: {password: secret-super}}
  pg_hba: [local all all peer, host replication standby all scram-sha-256]
