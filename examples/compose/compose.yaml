# A local cluster for experimenting with failures. See README.md.
name: pghad

x-node: &node
  image: pghad
  init: true              # reaps processes that callbacks leave behind
  stop_grace_period: 60s  # gives a primary time to switch over
  environment: &settings  # any key in docs/configuration.md can be set this way
    PGHAD_CLUSTER: orders
    PGHAD_DCS_ENDPOINTS: http://10.213.77.2:2379
    PGHAD_TRUSTED_NETWORK: "true"  # etcd has no login and no TLS; only these containers and your host reach it
    PGHAD_POSTGRES_DATA_DIR: /var/lib/postgresql/orders
    PGHAD_POSTGRES_REPLICATION_PASSWORD: ${REPLICATION_PASSWORD:?see README.md}
    PGHAD_POSTGRES_HBA: host orders orders all trust
    PGHAD_API_USERNAME: pghad
    PGHAD_API_PASSWORD: ${API_PASSWORD:?see README.md}

services:
  n1:
    <<: *node
    environment:
      <<: *settings
      PGHAD_NODE: n1
      PGHAD_BOOTSTRAP: "true"  # this node creates the cluster, and the others clone it
      PGHAD_INITDB_DATABASE: orders
    volumes: ["n1:/var/lib/postgresql"]
    ports: ["127.0.0.1:8001:8008"]
    networks: {default: {ipv4_address: 10.213.77.11}}

  n2:
    <<: *node
    environment:
      <<: *settings
      PGHAD_NODE: n2
    volumes: ["n2:/var/lib/postgresql"]
    ports: ["127.0.0.1:8002:8008"]
    networks: {default: {ipv4_address: 10.213.77.12}}

  n3:
    <<: *node
    environment:
      <<: *settings
      PGHAD_NODE: n3
    volumes: ["n3:/var/lib/postgresql"]
    ports: ["127.0.0.1:8003:8008"]
    networks: {default: {ipv4_address: 10.213.77.13}}

  store:
    image: quay.io/coreos/etcd:v3.6.12
    command:
      - /usr/local/bin/etcd
      - --data-dir=/data
      - --listen-client-urls=http://0.0.0.0:2379
      - --advertise-client-urls=http://10.213.77.2:2379
      - --auto-compaction-mode=periodic
      - --auto-compaction-retention=1h
    volumes: ["store:/data"]
    networks: {default: {ipv4_address: 10.213.77.2}}

  # Uses the HAProxy example, with its addresses changed to those of these nodes.
  haproxy:
    image: haproxy:3.2
    command: ["sh", "-c", "sed '/check-ssl/d; s/10[.]0[.]0[.]/10.213.77./; s/127.0.0.1:7000/*:7000/' /haproxy.cfg >/tmp/haproxy.cfg && exec haproxy -f /tmp/haproxy.cfg"]
    volumes: ["../haproxy/haproxy.cfg:/haproxy.cfg:ro"]
    ports: ["127.0.0.1:5000:5000", "127.0.0.1:5001:5001", "127.0.0.1:7000:7000"]
    networks: {default: {ipv4_address: 10.213.77.3}}

  traffic:
    image: pghad
    init: true
    entrypoint: ["bash", "/traffic"]
    volumes: ["./traffic:/traffic:ro"]
    environment: {PGHOST: 10.213.77.3, PGUSER: orders, PGDATABASE: orders}
    networks: {default: {ipv4_address: 10.213.77.6}}

  prometheus:
    image: prom/prometheus:v3.5.0
    volumes:
      - ./prometheus.yml:/etc/prometheus/prometheus.yml:ro
      - ../monitoring/alerts.yml:/etc/prometheus/alerts.yml:ro
    ports: ["127.0.0.1:9090:9090"]
    networks: {default: {ipv4_address: 10.213.77.4}}

  grafana:
    image: grafana/grafana:12.0.2
    volumes:
      - ./grafana:/etc/grafana/provisioning:ro
      - ../monitoring/dashboard.json:/dashboards/pghad.json:ro
    environment:
      GF_AUTH_ANONYMOUS_ENABLED: "true"
      GF_DASHBOARDS_DEFAULT_HOME_DASHBOARD_PATH: /dashboards/pghad.json
    ports: ["127.0.0.1:3000:3000"]
    networks: {default: {ipv4_address: 10.213.77.5}}

volumes: {n1: {}, n2: {}, n3: {}, store: {}}

networks:
  default:
    ipam: {config: [{subnet: 10.213.77.0/24}]}
