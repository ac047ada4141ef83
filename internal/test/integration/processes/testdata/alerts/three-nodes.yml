# Written by TestRecordAlerts with -store-series. See alerts_series_test.go for the format.
episodes:
- name: healthy
  minutes: 20
  first: 1
  last: 76
- name: switchover
  minutes: 20
  first: 76
  last: 96
- name: restart
  minutes: 20
  first: 96
  last: 115
- name: restart of the agents
  minutes: 20
  first: 115
  last: 149
- name: re-clone
  minutes: 20
  first: 149
  last: 162
- name: restart of the cluster
  minutes: 20
  first: 162
  last: 184
- name: maintenance
  minutes: 55
  first: 184
  last: 195
- name: forgotten maintenance
  minutes: 65
  fires: [PghadMaintenance]
  first: 195
  last: 203
- name: end of maintenance
  minutes: 20
  first: 203
  last: 213
- name: lost primary
  minutes: 20
  fires: [PghadFailover, PghadNodeDown]
  first: 213
  last: 222
- name: lost cluster
  minutes: 20
  fires: [PghadNoPrimary]
  first: 222
  last: 230
series:
  patroni_dcs_last_seen{job="pghad",instance="a",name="a",scope="demo"}: 0*7 -5*1 0*10 -5*3 0*26 -5*1 0*72 _*2 -1.8e+09*3 0*13 -5*1 0*33 -5*2 _*2 0*10 -5*1 0*19 -5*2 0*7 _*16
  patroni_dcs_last_seen{job="pghad",instance="b",name="b",scope="demo"}: 0*7 -5*1 0*4 -5*1 0*5 -5*1 0*3 -5*1 0*39 -5*1 0*34 -5*1 0*45 _*1 0*21 _*11 -1.8e+09*1 0*9 -5*1 0*38 _*6
  patroni_dcs_last_seen{job="pghad",instance="c",name="c",scope="demo"}: 0*7 -5*1 0*10 -5*1 0*48 -5*1 0*4 -5*1 0*54 _*2 -1.8e+09*10 -5*1 0*26 _*10 -1.8e+09*2 0*48 _*5
  patroni_is_paused{job="pghad",instance="a",name="a",scope="demo"}: 0*120 _*2 0*52 _*2 0*15 1*17 0*7 _*16
  patroni_is_paused{job="pghad",instance="b",name="b",scope="demo"}: 0*143 _*1 0*21 _*11 0*15 1*17 0*17 _*6
  patroni_is_paused{job="pghad",instance="c",name="c",scope="demo"}: 0*127 _*2 0*37 _*10 0*15 1*17 0*18 _*5
  patroni_postgres_state{job="pghad",instance="a",name="a",scope="demo"}: 5*87 12*5 5*9 11*1 5*1 12*1 5*16 _*2 -1*3 12*1 5*40 12*8 _*2 12*3 5*36 _*16
  patroni_postgres_state{job="pghad",instance="b",name="b",scope="demo"}: 5*110 12*1 5*32 _*1 12*1 5*11 4*2 5*7 _*11 -1*1 12*1 5*47 _*6
  patroni_postgres_state{job="pghad",instance="c",name="c",scope="demo"}: 5*127 _*2 -1*10 12*1 5*26 _*10 -1*2 12*1 5*47 _*5
  patroni_postgres_streaming{job="pghad",instance="a",name="a",scope="demo"}: 0*92 1*9 0*1 1*1 0*1 1*5 0*2 1*9 _*2 0*4 1*16 0*32 _*2 0*39 _*16
  patroni_postgres_streaming{job="pghad",instance="b",name="b",scope="demo"}: 1*87 0*56 _*1 0*1 1*11 0*2 1*7 _*11 0*3 1*36 0*10 _*6
  patroni_postgres_streaming{job="pghad",instance="c",name="c",scope="demo"}: 1*86 0*5 1*18 0*2 1*16 _*2 0*11 1*2 0*1 1*23 _*10 0*3 1*36 0*6 1*5 _*5
  patroni_primary{job="pghad",instance="a",name="a",scope="demo"}: 1*86 0*34 _*2 0*20 1*24 0*8 _*2 0*3 1*36 _*16
  patroni_primary{job="pghad",instance="b",name="b",scope="demo"}: 0*88 1*18 0*5 1*30 0*2 _*1 0*21 _*11 0*45 1*4 _*6
  patroni_primary{job="pghad",instance="c",name="c",scope="demo"}: 0*127 _*2 0*37 _*10 0*50 _*5
  patroni_replica{job="pghad",instance="a",name="a",scope="demo"}: 0*87 1*33 _*2 1*20 0*24 1*8 _*2 1*3 0*36 _*16
  patroni_replica{job="pghad",instance="b",name="b",scope="demo"}: 1*88 0*22 1*1 0*32 _*1 1*21 _*11 1*45 0*4 _*6
  patroni_replica{job="pghad",instance="c",name="c",scope="demo"}: 1*127 _*2 1*37 _*10 1*50 _*5
  patroni_standby_leader{job="pghad",instance="a",name="a",scope="demo"}: 0*120 _*2 0*52 _*2 0*39 _*16
  patroni_standby_leader{job="pghad",instance="b",name="b",scope="demo"}: 0*143 _*1 0*21 _*11 0*49 _*6
  patroni_standby_leader{job="pghad",instance="c",name="c",scope="demo"}: 0*127 _*2 0*37 _*10 0*50 _*5
  pghad_canceled_commits_protected{job="pghad",instance="a",name="a",scope="demo"}: 1*87 _*5 1*9 _*1 1*1 _*1 1*16 _*6 1*40 _*13 1*36 _*16
  pghad_canceled_commits_protected{job="pghad",instance="b",name="b",scope="demo"}: 1*110 _*1 1*32 _*2 1*11 _*2 1*7 _*13 1*47 _*6
  pghad_canceled_commits_protected{job="pghad",instance="c",name="c",scope="demo"}: 1*127 _*13 1*26 _*13 1*47 _*5
  pghad_certificate_expiry_timestamp_seconds{job="pghad",instance="a",key="api.tls.ca_file",name="a",scope="demo"}: 6.3e+08*120 _*2 6.3e+08*52 _*2 6.3e+08*39 _*16
  pghad_certificate_expiry_timestamp_seconds{job="pghad",instance="a",key="api.tls.cert_file",name="a",scope="demo"}: 3.2e+08*120 _*2 3.2e+08*52 _*2 3.2e+08*39 _*16
  pghad_certificate_expiry_timestamp_seconds{job="pghad",instance="a",key="dcs.tls.ca_file",name="a",scope="demo"}: 6.3e+08*120 _*2 6.3e+08*52 _*2 6.3e+08*39 _*16
  pghad_certificate_expiry_timestamp_seconds{job="pghad",instance="a",key="dcs.tls.cert_file",name="a",scope="demo"}: 3.2e+08*120 _*2 3.2e+08*52 _*2 3.2e+08*39 _*16
  ? pghad_certificate_expiry_timestamp_seconds{job="pghad",instance="a",key="postgres.parameters.ssl_cert_file",name="a",scope="demo"}
  : 3.2e+08*120 _*2 3.2e+08*52 _*2 3.2e+08*39 _*16
  pghad_certificate_expiry_timestamp_seconds{job="pghad",instance="a",key="postgres.replication.sslcert",name="a",scope="demo"}: 3.2e+08*107 _*2 3.2e+08*11 _*2 3.2e+08*52 _*2 3.2e+08*39 _*16
  ? pghad_certificate_expiry_timestamp_seconds{job="pghad",instance="a",key="postgres.replication.sslrootcert",name="a",scope="demo"}
  : 6.3e+08*107 _*2 6.3e+08*11 _*2 6.3e+08*52 _*2 6.3e+08*39 _*16
  pghad_certificate_expiry_timestamp_seconds{job="pghad",instance="b",key="api.tls.ca_file",name="b",scope="demo"}: 6.3e+08*143 _*1 6.3e+08*21 _*11 6.3e+08*49 _*6
  pghad_certificate_expiry_timestamp_seconds{job="pghad",instance="b",key="api.tls.cert_file",name="b",scope="demo"}: 3.2e+08*143 _*1 3.2e+08*21 _*11 3.2e+08*49 _*6
  pghad_certificate_expiry_timestamp_seconds{job="pghad",instance="b",key="dcs.tls.ca_file",name="b",scope="demo"}: 6.3e+08*143 _*1 6.3e+08*21 _*11 6.3e+08*49 _*6
  pghad_certificate_expiry_timestamp_seconds{job="pghad",instance="b",key="dcs.tls.cert_file",name="b",scope="demo"}: 3.2e+08*143 _*1 3.2e+08*21 _*11 3.2e+08*49 _*6
  ? pghad_certificate_expiry_timestamp_seconds{job="pghad",instance="b",key="postgres.parameters.ssl_cert_file",name="b",scope="demo"}
  : 3.2e+08*143 _*1 3.2e+08*21 _*11 3.2e+08*49 _*6
  pghad_certificate_expiry_timestamp_seconds{job="pghad",instance="b",key="postgres.replication.sslcert",name="b",scope="demo"}: 3.2e+08*143 _*1 3.2e+08*21 _*11 3.2e+08*49 _*6
  ? pghad_certificate_expiry_timestamp_seconds{job="pghad",instance="b",key="postgres.replication.sslrootcert",name="b",scope="demo"}
  : 6.3e+08*143 _*1 6.3e+08*21 _*11 6.3e+08*49 _*6
  pghad_certificate_expiry_timestamp_seconds{job="pghad",instance="c",key="api.tls.ca_file",name="c",scope="demo"}: 6.3e+08*127 _*2 6.3e+08*37 _*10 6.3e+08*50 _*5
  pghad_certificate_expiry_timestamp_seconds{job="pghad",instance="c",key="api.tls.cert_file",name="c",scope="demo"}: 3.2e+08*127 _*2 3.2e+08*37 _*10 3.2e+08*50 _*5
  pghad_certificate_expiry_timestamp_seconds{job="pghad",instance="c",key="dcs.tls.ca_file",name="c",scope="demo"}: 6.3e+08*127 _*2 6.3e+08*37 _*10 6.3e+08*50 _*5
  pghad_certificate_expiry_timestamp_seconds{job="pghad",instance="c",key="dcs.tls.cert_file",name="c",scope="demo"}: 3.2e+08*127 _*2 3.2e+08*37 _*10 3.2e+08*50 _*5
  ? pghad_certificate_expiry_timestamp_seconds{job="pghad",instance="c",key="postgres.parameters.ssl_cert_file",name="c",scope="demo"}
  : 3.2e+08*127 _*2 3.2e+08*37 _*10 3.2e+08*50 _*5
  pghad_certificate_expiry_timestamp_seconds{job="pghad",instance="c",key="postgres.replication.sslcert",name="c",scope="demo"}: 3.2e+08*127 _*2 3.2e+08*37 _*10 3.2e+08*50 _*5
  ? pghad_certificate_expiry_timestamp_seconds{job="pghad",instance="c",key="postgres.replication.sslrootcert",name="c",scope="demo"}
  : 6.3e+08*127 _*2 6.3e+08*37 _*10 6.3e+08*50 _*5
  pghad_certificate_warning_timestamp_seconds{job="pghad",instance="a",key="api.tls.ca_file",name="a",scope="demo"}: 6e+08*120 _*2 6e+08*52 _*2 6e+08*39 _*16
  pghad_certificate_warning_timestamp_seconds{job="pghad",instance="a",key="api.tls.cert_file",name="a",scope="demo"}: 3e+08*120 _*2 3e+08*52 _*2 3e+08*39 _*16
  pghad_certificate_warning_timestamp_seconds{job="pghad",instance="a",key="dcs.tls.ca_file",name="a",scope="demo"}: 6e+08*120 _*2 6e+08*52 _*2 6e+08*39 _*16
  pghad_certificate_warning_timestamp_seconds{job="pghad",instance="a",key="dcs.tls.cert_file",name="a",scope="demo"}: 3e+08*120 _*2 3e+08*52 _*2 3e+08*39 _*16
  ? pghad_certificate_warning_timestamp_seconds{job="pghad",instance="a",key="postgres.parameters.ssl_cert_file",name="a",scope="demo"}
  : 3e+08*120 _*2 3e+08*52 _*2 3e+08*39 _*16
  pghad_certificate_warning_timestamp_seconds{job="pghad",instance="a",key="postgres.replication.sslcert",name="a",scope="demo"}: 3e+08*107 _*2 3e+08*11 _*2 3e+08*52 _*2 3e+08*39 _*16
  ? pghad_certificate_warning_timestamp_seconds{job="pghad",instance="a",key="postgres.replication.sslrootcert",name="a",scope="demo"}
  : 6e+08*107 _*2 6e+08*11 _*2 6e+08*52 _*2 6e+08*39 _*16
  pghad_certificate_warning_timestamp_seconds{job="pghad",instance="b",key="api.tls.ca_file",name="b",scope="demo"}: 6e+08*143 _*1 6e+08*21 _*11 6e+08*49 _*6
  pghad_certificate_warning_timestamp_seconds{job="pghad",instance="b",key="api.tls.cert_file",name="b",scope="demo"}: 3e+08*143 _*1 3e+08*21 _*11 3e+08*49 _*6
  pghad_certificate_warning_timestamp_seconds{job="pghad",instance="b",key="dcs.tls.ca_file",name="b",scope="demo"}: 6e+08*143 _*1 6e+08*21 _*11 6e+08*49 _*6
  pghad_certificate_warning_timestamp_seconds{job="pghad",instance="b",key="dcs.tls.cert_file",name="b",scope="demo"}: 3e+08*143 _*1 3e+08*21 _*11 3e+08*49 _*6
  ? pghad_certificate_warning_timestamp_seconds{job="pghad",instance="b",key="postgres.parameters.ssl_cert_file",name="b",scope="demo"}
  : 3e+08*143 _*1 3e+08*21 _*11 3e+08*49 _*6
  pghad_certificate_warning_timestamp_seconds{job="pghad",instance="b",key="postgres.replication.sslcert",name="b",scope="demo"}: 3e+08*143 _*1 3e+08*21 _*11 3e+08*49 _*6
  ? pghad_certificate_warning_timestamp_seconds{job="pghad",instance="b",key="postgres.replication.sslrootcert",name="b",scope="demo"}
  : 6e+08*143 _*1 6e+08*21 _*11 6e+08*49 _*6
  pghad_certificate_warning_timestamp_seconds{job="pghad",instance="c",key="api.tls.ca_file",name="c",scope="demo"}: 6e+08*127 _*2 6e+08*37 _*10 6e+08*50 _*5
  pghad_certificate_warning_timestamp_seconds{job="pghad",instance="c",key="api.tls.cert_file",name="c",scope="demo"}: 3e+08*127 _*2 3e+08*37 _*10 3e+08*50 _*5
  pghad_certificate_warning_timestamp_seconds{job="pghad",instance="c",key="dcs.tls.ca_file",name="c",scope="demo"}: 6e+08*127 _*2 6e+08*37 _*10 6e+08*50 _*5
  pghad_certificate_warning_timestamp_seconds{job="pghad",instance="c",key="dcs.tls.cert_file",name="c",scope="demo"}: 3e+08*127 _*2 3e+08*37 _*10 3e+08*50 _*5
  ? pghad_certificate_warning_timestamp_seconds{job="pghad",instance="c",key="postgres.parameters.ssl_cert_file",name="c",scope="demo"}
  : 3e+08*127 _*2 3e+08*37 _*10 3e+08*50 _*5
  pghad_certificate_warning_timestamp_seconds{job="pghad",instance="c",key="postgres.replication.sslcert",name="c",scope="demo"}: 3e+08*127 _*2 3e+08*37 _*10 3e+08*50 _*5
  ? pghad_certificate_warning_timestamp_seconds{job="pghad",instance="c",key="postgres.replication.sslrootcert",name="c",scope="demo"}
  : 6e+08*127 _*2 6e+08*37 _*10 6e+08*50 _*5
  pghad_disk_full{job="pghad",instance="a",name="a",scope="demo"}: 0*120 _*2 0*52 _*2 0*39 _*16
  pghad_disk_full{job="pghad",instance="b",name="b",scope="demo"}: 0*143 _*1 0*21 _*11 0*49 _*6
  pghad_disk_full{job="pghad",instance="c",name="c",scope="demo"}: 0*127 _*2 0*37 _*10 0*50 _*5
  pghad_health_warnings{job="pghad",instance="a",code="archive",name="a",scope="demo"}: 0*120 _*5 0*49 _*2 0*39 _*16
  pghad_health_warnings{job="pghad",instance="a",code="at_risk",name="a",scope="demo"}: 0*120 _*5 0*49 _*2 0*39 _*16
  pghad_health_warnings{job="pghad",instance="a",code="candidates",name="a",scope="demo"}: 0*120 _*5 0*49 _*2 0*39 _*16
  pghad_health_warnings{job="pghad",instance="a",code="cannot_start",name="a",scope="demo"}: 0*120 _*5 0*49 _*2 0*39 _*16
  pghad_health_warnings{job="pghad",instance="a",code="config_differs",name="a",scope="demo"}: 0*120 _*5 0*49 _*2 0*39 _*16
  pghad_health_warnings{job="pghad",instance="a",code="consumers_stalled",name="a",scope="demo"}: 0*120 _*5 0*49 _*2 0*39 _*16
  pghad_health_warnings{job="pghad",instance="a",code="logical_slot",name="a",scope="demo"}: 0*120 _*5 0*49 _*2 0*39 _*16
  pghad_health_warnings{job="pghad",instance="a",code="logical_slots_lost",name="a",scope="demo"}: 0*120 _*5 0*49 _*2 0*39 _*16
  pghad_health_warnings{job="pghad",instance="a",code="maintenance",name="a",scope="demo"}: 0*120 _*5 0*49 _*2 0*15 1*17 0*7 _*16
  pghad_health_warnings{job="pghad",instance="a",code="no_writes",name="a",scope="demo"}: 0*86 1*6 0*18 1*1 0*9 _*5 0*16 1*2 0*31 _*2 1*4 0*35 _*16
  pghad_health_warnings{job="pghad",instance="a",code="node_down",name="a",scope="demo"}: 0*103 1*2 0*4 1*1 0*10 _*5 1*15 0*2 1*3 0*11 1*3 0*6 1*1 2*8 _*2 2*2 1*1 0*36 _*16
  pghad_health_warnings{job="pghad",instance="a",code="preserved",name="a",scope="demo"}: 0*120 _*5 0*49 _*2 0*39 _*16
  pghad_health_warnings{job="pghad",instance="a",code="replaced_binaries",name="a",scope="demo"}: 0*120 _*5 0*49 _*2 0*39 _*16
  pghad_health_warnings{job="pghad",instance="a",code="replay_lag",name="a",scope="demo"}: 0*120 _*5 0*49 _*2 0*39 _*16
  pghad_health_warnings{job="pghad",instance="a",code="standbys",name="a",scope="demo"}: 0*103 1*2 0*4 1*1 0*10 _*5 1*15 0*3 1*2 0*11 1*3 0*6 1*9 _*2 0*39 _*16
  pghad_health_warnings{job="pghad",instance="a",code="store",name="a",scope="demo"}: 0*120 _*5 0*49 _*2 0*39 _*16
  pghad_health_warnings{job="pghad",instance="a",code="store_member_down",name="a",scope="demo"}: 0*120 _*5 0*49 _*2 0*39 _*16
  pghad_health_warnings{job="pghad",instance="a",code="store_members",name="a",scope="demo"}: 0*120 _*5 0*49 _*2 0*39 _*16
  pghad_health_warnings{job="pghad",instance="a",code="store_read_only",name="a",scope="demo"}: 0*120 _*5 0*49 _*2 0*39 _*16
  pghad_health_warnings{job="pghad",instance="a",code="stray",name="a",scope="demo"}: 0*120 _*5 0*49 _*2 0*39 _*16
  pghad_health_warnings{job="pghad",instance="a",code="strict_off",name="a",scope="demo"}: 0*120 _*5 0*49 _*2 0*39 _*16
  pghad_health_warnings{job="pghad",instance="a",code="subscription",name="a",scope="demo"}: 0*120 _*5 0*49 _*2 0*39 _*16
  pghad_health_warnings{job="pghad",instance="a",code="synchronous_commit",name="a",scope="demo"}: 0*120 _*5 0*49 _*2 0*39 _*16
  pghad_health_warnings{job="pghad",instance="a",code="unfit",name="a",scope="demo"}: 0*120 _*5 0*49 _*2 0*39 _*16
  pghad_health_warnings{job="pghad",instance="a",code="witness_full",name="a",scope="demo"}: 0*120 _*5 0*49 _*2 0*39 _*16
  pghad_health_warnings{job="pghad",instance="a",code="wraparound",name="a",scope="demo"}: 0*120 _*5 0*49 _*2 0*39 _*16
  pghad_health_warnings{job="pghad",instance="a",code="zones",name="a",scope="demo"}: 0*120 _*5 0*49 _*2 0*39 _*16
  pghad_health_warnings{job="pghad",instance="b",code="archive",name="b",scope="demo"}: 0*143 _*1 0*21 _*12 0*48 _*6
  pghad_health_warnings{job="pghad",instance="b",code="at_risk",name="b",scope="demo"}: 0*143 _*1 0*21 _*12 0*48 _*6
  pghad_health_warnings{job="pghad",instance="b",code="candidates",name="b",scope="demo"}: 0*143 _*1 0*21 _*12 0*48 _*6
  pghad_health_warnings{job="pghad",instance="b",code="cannot_start",name="b",scope="demo"}: 0*143 _*1 0*21 _*12 0*48 _*6
  pghad_health_warnings{job="pghad",instance="b",code="config_differs",name="b",scope="demo"}: 0*143 _*1 0*21 _*12 0*48 _*6
  pghad_health_warnings{job="pghad",instance="b",code="consumers_stalled",name="b",scope="demo"}: 0*143 _*1 0*21 _*12 0*48 _*6
  pghad_health_warnings{job="pghad",instance="b",code="logical_slot",name="b",scope="demo"}: 0*143 _*1 0*21 _*12 0*48 _*6
  pghad_health_warnings{job="pghad",instance="b",code="logical_slots_lost",name="b",scope="demo"}: 0*143 _*1 0*21 _*12 0*48 _*6
  pghad_health_warnings{job="pghad",instance="b",code="maintenance",name="b",scope="demo"}: 0*143 _*1 0*21 _*12 0*14 1*17 0*17 _*6
  pghad_health_warnings{job="pghad",instance="b",code="no_writes",name="b",scope="demo"}: 0*86 1*5 0*51 1*1 _*1 0*21 _*12 1*3 0*35 1*6 0*4 _*6
  pghad_health_warnings{job="pghad",instance="b",code="node_down",name="b",scope="demo"}: 0*91 1*2 0*9 1*1 0*1 1*1 0*15 1*6 0*1 1*13 0*3 _*1 1*1 0*11 1*3 0*6 _*12 2*1 0*43 1*4 _*6
  pghad_health_warnings{job="pghad",instance="b",code="preserved",name="b",scope="demo"}: 0*143 _*1 0*21 _*12 0*48 _*6
  pghad_health_warnings{job="pghad",instance="b",code="replaced_binaries",name="b",scope="demo"}: 0*143 _*1 0*21 _*12 0*48 _*6
  pghad_health_warnings{job="pghad",instance="b",code="replay_lag",name="b",scope="demo"}: 0*143 _*1 0*21 _*12 0*48 _*6
  pghad_health_warnings{job="pghad",instance="b",code="standbys",name="b",scope="demo"}: 0*91 1*2 0*9 1*1 0*1 1*1 0*15 1*6 0*1 1*13 0*3 _*1 1*1 0*11 1*3 0*6 _*12 0*44 1*4 _*6
  pghad_health_warnings{job="pghad",instance="b",code="store",name="b",scope="demo"}: 0*143 _*1 0*21 _*12 0*48 _*6
  pghad_health_warnings{job="pghad",instance="b",code="store_member_down",name="b",scope="demo"}: 0*121 1*10 0*12 _*1 0*21 _*12 0*43 1*5 _*6
  pghad_health_warnings{job="pghad",instance="b",code="store_members",name="b",scope="demo"}: 0*143 _*1 0*21 _*12 0*48 _*6
  pghad_health_warnings{job="pghad",instance="b",code="store_read_only",name="b",scope="demo"}: 0*143 _*1 0*21 _*12 0*48 _*6
  pghad_health_warnings{job="pghad",instance="b",code="stray",name="b",scope="demo"}: 0*143 _*1 0*21 _*12 0*48 _*6
  pghad_health_warnings{job="pghad",instance="b",code="strict_off",name="b",scope="demo"}: 0*143 _*1 0*21 _*12 0*48 _*6
  pghad_health_warnings{job="pghad",instance="b",code="subscription",name="b",scope="demo"}: 0*143 _*1 0*21 _*12 0*48 _*6
  pghad_health_warnings{job="pghad",instance="b",code="synchronous_commit",name="b",scope="demo"}: 0*143 _*1 0*21 _*12 0*48 _*6
  pghad_health_warnings{job="pghad",instance="b",code="unfit",name="b",scope="demo"}: 0*143 _*1 0*21 _*12 0*48 _*6
  pghad_health_warnings{job="pghad",instance="b",code="witness_full",name="b",scope="demo"}: 0*143 _*1 0*21 _*12 0*48 _*6
  pghad_health_warnings{job="pghad",instance="b",code="wraparound",name="b",scope="demo"}: 0*143 _*1 0*21 _*12 0*48 _*6
  pghad_health_warnings{job="pghad",instance="b",code="zones",name="b",scope="demo"}: 0*143 _*1 0*21 _*12 0*48 _*6
  pghad_health_warnings{job="pghad",instance="c",code="archive",name="c",scope="demo"}: 0*127 _*12 0*27 _*12 0*48 _*5
  pghad_health_warnings{job="pghad",instance="c",code="at_risk",name="c",scope="demo"}: 0*127 _*12 0*27 _*12 0*48 _*5
  pghad_health_warnings{job="pghad",instance="c",code="candidates",name="c",scope="demo"}: 0*127 _*12 0*27 _*12 0*48 _*5
  pghad_health_warnings{job="pghad",instance="c",code="cannot_start",name="c",scope="demo"}: 0*127 _*12 0*27 _*12 0*48 _*5
  pghad_health_warnings{job="pghad",instance="c",code="config_differs",name="c",scope="demo"}: 0*127 _*12 0*27 _*12 0*48 _*5
  pghad_health_warnings{job="pghad",instance="c",code="consumers_stalled",name="c",scope="demo"}: 0*127 _*12 0*27 _*12 0*48 _*5
  pghad_health_warnings{job="pghad",instance="c",code="logical_slot",name="c",scope="demo"}: 0*127 _*12 0*27 _*12 0*48 _*5
  pghad_health_warnings{job="pghad",instance="c",code="logical_slots_lost",name="c",scope="demo"}: 0*127 _*12 0*27 _*12 0*48 _*5
  pghad_health_warnings{job="pghad",instance="c",code="maintenance",name="c",scope="demo"}: 0*127 _*12 0*27 _*12 0*13 1*17 0*18 _*5
  pghad_health_warnings{job="pghad",instance="c",code="no_writes",name="c",scope="demo"}: 0*86 1*5 0*19 1*1 0*16 _*12 0*3 1*1 0*23 _*12 1*2 0*36 1*5 0*5 _*5
  pghad_health_warnings{job="pghad",instance="c",code="node_down",name="c",scope="demo"}: 0*91 1*3 0*8 1*1 0*17 1*6 0*1 _*12 1*3 0*1 1*2 0*11 1*3 0*6 1*1 _*12 1*1 0*42 1*5 _*5
  pghad_health_warnings{job="pghad",instance="c",code="preserved",name="c",scope="demo"}: 0*127 _*12 0*27 _*12 0*48 _*5
  pghad_health_warnings{job="pghad",instance="c",code="replaced_binaries",name="c",scope="demo"}: 0*127 _*12 0*27 _*12 0*48 _*5
  pghad_health_warnings{job="pghad",instance="c",code="replay_lag",name="c",scope="demo"}: 0*127 _*12 0*27 _*12 0*48 _*5
  pghad_health_warnings{job="pghad",instance="c",code="standbys",name="c",scope="demo"}: 0*91 1*3 0*8 1*1 0*17 1*6 0*1 _*12 1*3 0*1 1*2 0*11 1*3 0*6 1*1 _*12 0*43 1*5 _*5
  pghad_health_warnings{job="pghad",instance="c",code="store",name="c",scope="demo"}: 0*127 _*12 0*27 _*12 0*48 _*5
  pghad_health_warnings{job="pghad",instance="c",code="store_member_down",name="c",scope="demo"}: 0*127 _*12 0*27 _*12 0*43 1*5 _*5
  pghad_health_warnings{job="pghad",instance="c",code="store_members",name="c",scope="demo"}: 0*127 _*12 0*27 _*12 0*48 _*5
  pghad_health_warnings{job="pghad",instance="c",code="store_read_only",name="c",scope="demo"}: 0*127 _*12 0*27 _*12 0*48 _*5
  pghad_health_warnings{job="pghad",instance="c",code="stray",name="c",scope="demo"}: 0*127 _*12 0*27 _*12 0*48 _*5
  pghad_health_warnings{job="pghad",instance="c",code="strict_off",name="c",scope="demo"}: 0*127 _*12 0*27 _*12 0*48 _*5
  pghad_health_warnings{job="pghad",instance="c",code="subscription",name="c",scope="demo"}: 0*127 _*12 0*27 _*12 0*48 _*5
  pghad_health_warnings{job="pghad",instance="c",code="synchronous_commit",name="c",scope="demo"}: 0*127 _*12 0*27 _*12 0*48 _*5
  pghad_health_warnings{job="pghad",instance="c",code="unfit",name="c",scope="demo"}: 0*127 _*12 0*27 _*12 0*48 _*5
  pghad_health_warnings{job="pghad",instance="c",code="witness_full",name="c",scope="demo"}: 0*127 _*12 0*27 _*12 0*48 _*5
  pghad_health_warnings{job="pghad",instance="c",code="wraparound",name="c",scope="demo"}: 0*127 _*12 0*27 _*12 0*48 _*5
  pghad_health_warnings{job="pghad",instance="c",code="zones",name="c",scope="demo"}: 0*127 _*12 0*27 _*12 0*48 _*5
  pghad_hung{job="pghad",instance="a",name="a",scope="demo"}: 0*120 _*2 0*52 _*2 0*39 _*16
  pghad_hung{job="pghad",instance="b",name="b",scope="demo"}: 0*143 _*1 0*21 _*11 0*49 _*6
  pghad_hung{job="pghad",instance="c",name="c",scope="demo"}: 0*127 _*2 0*37 _*10 0*50 _*5
  pghad_member_replay_lag_bytes{job="pghad",instance="a",member="b",name="a",scope="demo"}: 0*86 _*59 0*11 _*2 0*7 _*14 0*36 _*16
  pghad_member_replay_lag_bytes{job="pghad",instance="a",member="c",name="a",scope="demo"}: 0*86 _*56 0*24 _*13 0*36 _*16
  pghad_member_replay_lag_bytes{job="pghad",instance="b",member="a",name="b",scope="demo"}: _*92 0*10 _*1 0*3 _*5 0*9 _*5 0*16 _*90
  pghad_member_replay_lag_bytes{job="pghad",instance="b",member="c",name="b",scope="demo"}: _*88 0*16 _*1 0*1 _*5 0*16 _*13 0*1 _*80 0*4 _*6
  pghad_multixact_age{job="pghad",instance="a",name="a",scope="demo"}: 0*86 _*56 0*24 _*13 0*36 _*16
  pghad_multixact_age{job="pghad",instance="b",name="b",scope="demo"}: _*88 0*18 _*5 0*30 _*80 0*4 _*6
  pghad_outage_duration_seconds_count{job="pghad",instance="a",cause="failover",name="a",scope="demo"}: 0*120 _*2 0*52 _*2 0*39 _*16
  pghad_outage_duration_seconds_count{job="pghad",instance="a",cause="operator",name="a",scope="demo"}: 0*120 _*2 0*52 _*2 0*39 _*16
  pghad_outage_duration_seconds_count{job="pghad",instance="a",cause="promoted",name="a",scope="demo"}: 0*120 _*2 0*52 _*2 0*39 _*16
  pghad_outage_duration_seconds_count{job="pghad",instance="a",cause="restart",name="a",scope="demo"}: 0*120 _*2 0*52 _*2 0*3 1*36 _*16
  pghad_outage_duration_seconds_count{job="pghad",instance="a",cause="stall",name="a",scope="demo"}: 0*120 _*2 0*52 _*2 0*39 _*16
  pghad_outage_duration_seconds_count{job="pghad",instance="a",cause="switchover",name="a",scope="demo"}: 0*120 _*2 0*21 1*31 _*2 0*39 _*16
  pghad_outage_duration_seconds_count{job="pghad",instance="b",cause="failover",name="b",scope="demo"}: 0*143 _*1 0*21 _*11 0*45 1*4 _*6
  pghad_outage_duration_seconds_count{job="pghad",instance="b",cause="operator",name="b",scope="demo"}: 0*143 _*1 0*21 _*11 0*49 _*6
  pghad_outage_duration_seconds_count{job="pghad",instance="b",cause="promoted",name="b",scope="demo"}: 0*143 _*1 0*21 _*11 0*49 _*6
  pghad_outage_duration_seconds_count{job="pghad",instance="b",cause="restart",name="b",scope="demo"}: 0*111 1*32 _*1 0*21 _*11 0*49 _*6
  pghad_outage_duration_seconds_count{job="pghad",instance="b",cause="stall",name="b",scope="demo"}: 0*143 _*1 0*21 _*11 0*49 _*6
  pghad_outage_duration_seconds_count{job="pghad",instance="b",cause="switchover",name="b",scope="demo"}: 0*90 1*53 _*1 0*21 _*11 0*49 _*6
  pghad_outage_duration_seconds_count{job="pghad",instance="c",cause="failover",name="c",scope="demo"}: 0*127 _*2 0*37 _*10 0*50 _*5
  pghad_outage_duration_seconds_count{job="pghad",instance="c",cause="operator",name="c",scope="demo"}: 0*127 _*2 0*37 _*10 0*50 _*5
  pghad_outage_duration_seconds_count{job="pghad",instance="c",cause="promoted",name="c",scope="demo"}: 0*127 _*2 0*37 _*10 0*50 _*5
  pghad_outage_duration_seconds_count{job="pghad",instance="c",cause="restart",name="c",scope="demo"}: 0*127 _*2 0*37 _*10 0*50 _*5
  pghad_outage_duration_seconds_count{job="pghad",instance="c",cause="stall",name="c",scope="demo"}: 0*127 _*2 0*37 _*10 0*50 _*5
  pghad_outage_duration_seconds_count{job="pghad",instance="c",cause="switchover",name="c",scope="demo"}: 0*127 _*2 0*37 _*10 0*50 _*5
  pghad_postgres_starts_total{job="pghad",instance="a",name="a",scope="demo"}: 1*89 2*13 3*18 _*2 0*1 1*51 _*2 0*1 1*38 _*16
  pghad_postgres_starts_total{job="pghad",instance="b",name="b",scope="demo"}: 1*107 2*36 _*1 1*14 2*7 _*11 0*1 1*48 _*6
  pghad_postgres_starts_total{job="pghad",instance="c",name="c",scope="demo"}: 1*104 2*23 _*2 0*2 1*35 _*10 0*1 1*49 _*5
  pghad_quorum_acks_missing{job="pghad",instance="a",name="a",scope="demo"}: 0*86 _*56 1*1 0*23 _*13 0*36 _*16
  pghad_quorum_acks_missing{job="pghad",instance="b",name="b",scope="demo"}: _*88 1*2 0*16 _*5 0*30 _*80 0*4 _*6
  pghad_replay_behind{job="pghad",instance="a",name="a",scope="demo"}: 0*120 _*2 0*52 _*2 0*39 _*16
  pghad_replay_behind{job="pghad",instance="b",name="b",scope="demo"}: 0*143 _*1 0*21 _*11 0*49 _*6
  pghad_replay_behind{job="pghad",instance="c",name="c",scope="demo"}: 0*127 _*2 0*37 _*10 0*50 _*5
  pghad_replay_delayed{job="pghad",instance="a",name="a",scope="demo"}: 0*120 _*2 0*52 _*2 0*39 _*16
  pghad_replay_delayed{job="pghad",instance="b",name="b",scope="demo"}: 0*143 _*1 0*21 _*11 0*49 _*6
  pghad_replay_delayed{job="pghad",instance="c",name="c",scope="demo"}: 0*127 _*2 0*37 _*10 0*50 _*5
  pghad_slot_retained_wal_bytes{job="pghad",instance="a",name="a",scope="demo",slot="pghad_b"}: 0*87 _*5 0*9 _*1 0*1 _*1 0*16 _*6 0*31 1.6e+07*1 0*8 _*13 0*36 _*16
  pghad_slot_retained_wal_bytes{job="pghad",instance="a",name="a",scope="demo",slot="pghad_c"}: 0*87 _*5 0*9 _*1 0*1 _*1 0*16 _*6 0*40 _*13 0*36 _*16
  pghad_slot_retained_wal_bytes{job="pghad",instance="b",name="b",scope="demo",slot="pghad_a"}: 5e+07*5 0*105 _*1 0*32 _*2 0*11 _*2 1.6e+07*6 0*1 _*13 1.6e+07*7 0*40 _*6
  pghad_slot_retained_wal_bytes{job="pghad",instance="b",name="b",scope="demo",slot="pghad_c"}: 5e+07*5 0*105 _*1 0*32 _*2 0*11 _*2 1.6e+07*6 0*1 _*13 1.6e+07*7 0*40 _*6
  pghad_slot_retained_wal_bytes{job="pghad",instance="c",name="c",scope="demo",slot="pghad_a"}: 3.3e+07*5 0*122 _*13 0*17 1.6e+07*1 3.3e+07*3 0*5 _*13 0*47 _*5
  pghad_slot_retained_wal_bytes{job="pghad",instance="c",name="c",scope="demo",slot="pghad_b"}: 3.3e+07*5 0*122 _*13 0*17 1.6e+07*1 3.3e+07*3 0*5 _*13 0*47 _*5
  pghad_warnings{job="pghad",instance="a",name="a",scope="demo"}: 0*120 _*2 0*52 _*2 0*39 _*16
  pghad_warnings{job="pghad",instance="b",name="b",scope="demo"}: 0*143 _*1 0*21 _*11 0*49 _*6
  pghad_warnings{job="pghad",instance="c",name="c",scope="demo"}: 0*127 _*2 0*37 _*10 0*50 _*5
  pghad_writes_refused{job="pghad",instance="a",name="a",scope="demo"}: 0*120 _*2 0*52 _*2 0*39 _*16
  pghad_writes_refused{job="pghad",instance="b",name="b",scope="demo"}: 0*143 _*1 0*21 _*11 0*49 _*6
  pghad_writes_refused{job="pghad",instance="c",name="c",scope="demo"}: 0*127 _*2 0*37 _*10 0*50 _*5
  pghad_xid_age{job="pghad",instance="a",name="a",scope="demo"}: 0*86 _*56 0*24 _*13 0*36 _*16
  pghad_xid_age{job="pghad",instance="b",name="b",scope="demo"}: _*88 0*18 _*5 0*30 _*80 0*4 _*6
  up{job="pghad",instance="a"}: 1*120 0*2 1*52 0*2 1*39 0*16
  up{job="pghad",instance="b"}: 1*143 0*1 1*21 0*11 1*49 0*6
  up{job="pghad",instance="c"}: 1*127 0*2 1*37 0*10 1*50 0*5
