# Written by TestRecordAlerts with -store-series. See alerts_series_test.go for the format.
episodes:
- name: healthy
  minutes: 20
  first: 1
  last: 76
- name: restart
  minutes: 20
  first: 76
  last: 84
- name: restart of the agent
  minutes: 20
  first: 84
  last: 92
- name: no commit module
  minutes: 20
  fires: [PghadCommitsUnprotected]
  first: 92
  last: 101
- name: certificate before its renewal
  minutes: 20
  fires: [PghadCertificateRenewalDue, PghadWarnings]
  first: 101
  last: 147
- name: certificate before its expiry
  minutes: 20
  fires: [PghadCertificateExpiresSoon]
  first: 147
  last: 207
- name: wraparound
  minutes: 20
  fires: [PghadWraparound, PghadWritesRefused]
  first: 207
  last: 215
series:
  patroni_dcs_last_seen{job="pghad",instance="a",name="a",scope="demo"}: 0*86 _*1 0*129
  patroni_is_paused{job="pghad",instance="a",name="a",scope="demo"}: 0*86 _*1 0*129
  patroni_postgres_state{job="pghad",instance="a",name="a",scope="demo"}: 5*86 _*1 12*1 5*121 12*5 5*2
  patroni_postgres_streaming{job="pghad",instance="a",name="a",scope="demo"}: 0*86 _*1 0*129
  patroni_primary{job="pghad",instance="a",name="a",scope="demo"}: 1*86 _*1 0*1 1*8 0*1 1*111 0*7 1*1
  patroni_replica{job="pghad",instance="a",name="a",scope="demo"}: 0*86 _*1 1*1 0*121 1*5 0*2
  patroni_standby_leader{job="pghad",instance="a",name="a",scope="demo"}: 0*86 _*1 0*129
  pghad_canceled_commits_protected{job="pghad",instance="a",name="a",scope="demo"}: 1*86 _*2 1*9 0*112 _*5 0*2
  ? pghad_certificate_expiry_timestamp_seconds{job="pghad",instance="a",key="postgres.parameters.ssl_cert_file",name="a",scope="demo"}
  : _*147 860000*60 170000*2 2.6e+07*7
  ? pghad_certificate_warning_timestamp_seconds{job="pghad",instance="a",key="postgres.parameters.ssl_cert_file",name="a",scope="demo"}
  : _*147 -760000*60 -1.4e+06*2 2.3e+07*7
  pghad_disk_full{job="pghad",instance="a",name="a",scope="demo"}: 0*86 _*1 0*129
  pghad_health_warnings{job="pghad",instance="a",code="archive",name="a",scope="demo"}: 0*86 _*1 0*129
  pghad_health_warnings{job="pghad",instance="a",code="at_risk",name="a",scope="demo"}: 0*86 _*1 0*129
  pghad_health_warnings{job="pghad",instance="a",code="candidates",name="a",scope="demo"}: 0*86 _*1 0*129
  pghad_health_warnings{job="pghad",instance="a",code="cannot_start",name="a",scope="demo"}: 0*86 _*1 0*129
  pghad_health_warnings{job="pghad",instance="a",code="config_differs",name="a",scope="demo"}: 0*86 _*1 0*129
  pghad_health_warnings{job="pghad",instance="a",code="consumers_stalled",name="a",scope="demo"}: 0*86 _*1 0*129
  pghad_health_warnings{job="pghad",instance="a",code="logical_slot",name="a",scope="demo"}: 0*86 _*1 0*129
  pghad_health_warnings{job="pghad",instance="a",code="logical_slots_lost",name="a",scope="demo"}: 0*86 _*1 0*129
  pghad_health_warnings{job="pghad",instance="a",code="maintenance",name="a",scope="demo"}: 0*86 _*1 0*129
  pghad_health_warnings{job="pghad",instance="a",code="no_writes",name="a",scope="demo"}: 0*86 _*1 1*1 0*121 1*7
  pghad_health_warnings{job="pghad",instance="a",code="node_down",name="a",scope="demo"}: 0*86 _*1 1*1 0*128
  pghad_health_warnings{job="pghad",instance="a",code="preserved",name="a",scope="demo"}: 0*86 _*1 0*129
  pghad_health_warnings{job="pghad",instance="a",code="replaced_binaries",name="a",scope="demo"}: 0*86 _*1 0*129
  pghad_health_warnings{job="pghad",instance="a",code="replay_lag",name="a",scope="demo"}: 0*86 _*1 0*129
  pghad_health_warnings{job="pghad",instance="a",code="standbys",name="a",scope="demo"}: 1*86 _*1 0*1 1*121 0*7
  pghad_health_warnings{job="pghad",instance="a",code="store",name="a",scope="demo"}: 0*86 _*1 0*129
  pghad_health_warnings{job="pghad",instance="a",code="store_member_down",name="a",scope="demo"}: 0*86 _*1 0*129
  pghad_health_warnings{job="pghad",instance="a",code="store_members",name="a",scope="demo"}: 1*86 _*1 0*1 1*121 0*1 1*6
  pghad_health_warnings{job="pghad",instance="a",code="store_read_only",name="a",scope="demo"}: 0*86 _*1 0*129
  pghad_health_warnings{job="pghad",instance="a",code="stray",name="a",scope="demo"}: 0*86 _*1 0*129
  pghad_health_warnings{job="pghad",instance="a",code="strict_off",name="a",scope="demo"}: 0*86 _*1 0*129
  pghad_health_warnings{job="pghad",instance="a",code="subscription",name="a",scope="demo"}: 0*86 _*1 0*129
  pghad_health_warnings{job="pghad",instance="a",code="synchronous_commit",name="a",scope="demo"}: 0*86 _*1 0*129
  pghad_health_warnings{job="pghad",instance="a",code="unfit",name="a",scope="demo"}: 0*86 _*1 0*129
  pghad_health_warnings{job="pghad",instance="a",code="witness_full",name="a",scope="demo"}: 0*86 _*1 0*129
  pghad_health_warnings{job="pghad",instance="a",code="wraparound",name="a",scope="demo"}: 0*86 _*1 0*127 1*2
  pghad_health_warnings{job="pghad",instance="a",code="zones",name="a",scope="demo"}: 0*86 _*1 0*129
  pghad_hung{job="pghad",instance="a",name="a",scope="demo"}: 0*86 _*1 0*129
  pghad_multixact_age{job="pghad",instance="a",name="a",scope="demo"}: 0*86 _*2 0*8 _*1 0*111 _*7 0*1
  pghad_outage_duration_seconds_count{job="pghad",instance="a",cause="failover",name="a",scope="demo"}: 0*86 _*1 0*129
  pghad_outage_duration_seconds_count{job="pghad",instance="a",cause="operator",name="a",scope="demo"}: 0*86 _*1 0*129
  pghad_outage_duration_seconds_count{job="pghad",instance="a",cause="promoted",name="a",scope="demo"}: 0*86 _*1 0*129
  pghad_outage_duration_seconds_count{job="pghad",instance="a",cause="restart",name="a",scope="demo"}: 0*79 1*7 _*1 0*1 1*9 2*112 0*7
  pghad_outage_duration_seconds_count{job="pghad",instance="a",cause="stall",name="a",scope="demo"}: 0*86 _*1 0*129
  pghad_outage_duration_seconds_count{job="pghad",instance="a",cause="switchover",name="a",scope="demo"}: 0*86 _*1 0*129
  pghad_postgres_starts_total{job="pghad",instance="a",name="a",scope="demo"}: 1*79 2*7 _*1 1*9 2*113 0*4 1*3
  pghad_quorum_acks_missing{job="pghad",instance="a",name="a",scope="demo"}: 0*86 _*2 0*8 _*1 0*111 _*7 0*1
  pghad_replay_behind{job="pghad",instance="a",name="a",scope="demo"}: 0*86 _*1 0*129
  pghad_replay_delayed{job="pghad",instance="a",name="a",scope="demo"}: 0*86 _*1 0*129
  pghad_warnings{job="pghad",instance="a",name="a",scope="demo"}: 0*86 _*1 0*60 1*62 0*7
  pghad_writes_refused{job="pghad",instance="a",name="a",scope="demo"}: 0*86 _*1 0*127 1*2
  pghad_xid_age{job="pghad",instance="a",name="a",scope="demo"}: 0*86 _*2 0*8 _*1 0*111 _*7 2.1e+09*1
  up{job="pghad",instance="a"}: 1*86 0*1 1*129
