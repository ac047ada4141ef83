# Written by TestRecordAlerts with -store-series. See alerts_series_test.go for the format.
episodes:
- name: healthy
  minutes: 20
  first: 2
  last: 6
- name: switchover
  minutes: 20
  first: 6
  last: 14
- name: restart
  minutes: 20
  first: 14
  last: 24
- name: restart of the agents
  minutes: 20
  first: 24
  last: 33
- name: lost replicas
  minutes: 20
  fires: [PghadCommitsWait]
  first: 33
  last: 38
- name: lost majority
  minutes: 20
  fires: [PghadNoPrimary, PghadReplicaAway, PghadProxyBlocked, PghadPgBouncerPaused]
  first: 38
  last: 43
- name: lost agents
  minutes: 20
  fires: [PghadNoPrimary, PghadProxyBlocked, PghadPgBouncerPaused, PghadProxyUnverified, PghadPgBouncerUnmanaged]
  first: 43
  last: 49
- name: lost proxy
  minutes: 20
  fires: [PghadPgBouncerPaused, PghadProxyDown]
  first: 49
  last: 54
series:
  patroni_dcs_last_seen{job="pghad",instance="a",name="a",scope="demo"}: 0*25 -1.8e+09*1 0*13 _*16
  patroni_dcs_last_seen{job="pghad",instance="b",name="b",scope="demo"}: 0*34 _*5 -1.8e+09*1 0*4 _*11
  patroni_dcs_last_seen{job="pghad",instance="c",name="c",scope="demo"}: 0*26 -1.8e+09*1 0*7 _*21
  patroni_is_paused{job="pghad",instance="a",name="a",scope="demo"}: 0*39 _*16
  patroni_is_paused{job="pghad",instance="b",name="b",scope="demo"}: 0*34 _*5 0*5 _*11
  patroni_is_paused{job="pghad",instance="c",name="c",scope="demo"}: 0*34 _*21
  patroni_postgres_state{job="pghad",instance="a",name="a",scope="demo"}: 5*9 12*1 5*15 -1*1 5*13 _*16
  patroni_postgres_state{job="pghad",instance="b",name="b",scope="demo"}: 5*28 12*1 5*5 _*5 -1*1 5*4 _*11
  patroni_postgres_state{job="pghad",instance="c",name="c",scope="demo"}: 5*26 -1*1 5*7 _*21
  patroni_postgres_streaming{job="pghad",instance="a",name="a",scope="demo"}: 0*10 1*9 0*1 1*5 0*1 1*2 0*11 _*16
  patroni_postgres_streaming{job="pghad",instance="b",name="b",scope="demo"}: 1*9 0*20 1*5 _*5 0*5 _*11
  patroni_postgres_streaming{job="pghad",instance="c",name="c",scope="demo"}: 1*19 0*1 1*6 0*1 1*7 _*21
  patroni_primary{job="pghad",instance="a",name="a",scope="demo"}: 1*9 0*19 1*11 _*16
  patroni_primary{job="pghad",instance="b",name="b",scope="demo"}: 0*9 1*10 0*1 1*7 0*7 _*5 0*5 _*11
  patroni_primary{job="pghad",instance="c",name="c",scope="demo"}: 0*34 _*21
  patroni_replica{job="pghad",instance="a",name="a",scope="demo"}: 0*9 1*19 0*11 _*16
  patroni_replica{job="pghad",instance="b",name="b",scope="demo"}: 1*9 0*19 1*6 _*5 1*5 _*11
  patroni_replica{job="pghad",instance="c",name="c",scope="demo"}: 1*34 _*21
  patroni_standby_leader{job="pghad",instance="a",name="a",scope="demo"}: 0*39 _*16
  patroni_standby_leader{job="pghad",instance="b",name="b",scope="demo"}: 0*34 _*5 0*5 _*11
  patroni_standby_leader{job="pghad",instance="c",name="c",scope="demo"}: 0*34 _*21
  pghad_canceled_commits_protected{job="pghad",instance="a",name="a",scope="demo"}: 1*9 _*1 1*15 _*1 1*13 _*16
  pghad_canceled_commits_protected{job="pghad",instance="b",name="b",scope="demo"}: 1*28 _*1 1*5 _*6 1*4 _*11
  pghad_canceled_commits_protected{job="pghad",instance="c",name="c",scope="demo"}: 1*26 _*1 1*7 _*21
  pghad_disk_full{job="pghad",instance="a",name="a",scope="demo"}: 0*39 _*16
  pghad_disk_full{job="pghad",instance="b",name="b",scope="demo"}: 0*34 _*5 0*5 _*11
  pghad_disk_full{job="pghad",instance="c",name="c",scope="demo"}: 0*34 _*21
  pghad_health_warnings{job="pghad",instance="a",code="archive",name="a",scope="demo"}: 0*25 _*1 0*13 _*16
  pghad_health_warnings{job="pghad",instance="a",code="at_risk",name="a",scope="demo"}: 0*25 _*1 0*13 _*16
  pghad_health_warnings{job="pghad",instance="a",code="candidates",name="a",scope="demo"}: 0*25 _*1 0*13 _*16
  pghad_health_warnings{job="pghad",instance="a",code="cannot_start",name="a",scope="demo"}: 0*25 _*1 0*13 _*16
  pghad_health_warnings{job="pghad",instance="a",code="config_differs",name="a",scope="demo"}: 0*25 _*1 0*13 _*16
  pghad_health_warnings{job="pghad",instance="a",code="consumers_stalled",name="a",scope="demo"}: 0*25 _*1 0*13 _*16
  pghad_health_warnings{job="pghad",instance="a",code="logical_slot",name="a",scope="demo"}: 0*25 _*1 0*13 _*16
  pghad_health_warnings{job="pghad",instance="a",code="logical_slots_lost",name="a",scope="demo"}: 0*25 _*1 0*13 _*16
  pghad_health_warnings{job="pghad",instance="a",code="maintenance",name="a",scope="demo"}: 0*25 _*1 0*13 _*16
  pghad_health_warnings{job="pghad",instance="a",code="no_writes",name="a",scope="demo"}: 0*9 1*1 0*9 1*1 0*5 _*1 0*1 1*1 0*6 1*5 _*16
  pghad_health_warnings{job="pghad",instance="a",code="node_down",name="a",scope="demo"}: 0*10 1*1 0*7 1*1 0*6 _*1 1*1 0*1 1*1 0*10 _*16
  pghad_health_warnings{job="pghad",instance="a",code="preserved",name="a",scope="demo"}: 0*25 _*1 0*13 _*16
  pghad_health_warnings{job="pghad",instance="a",code="replaced_binaries",name="a",scope="demo"}: 0*25 _*1 0*13 _*16
  pghad_health_warnings{job="pghad",instance="a",code="replay_lag",name="a",scope="demo"}: 0*25 _*1 0*13 _*16
  pghad_health_warnings{job="pghad",instance="a",code="standbys",name="a",scope="demo"}: 0*10 1*1 0*7 1*1 0*6 _*1 1*1 0*1 1*1 0*10 _*16
  pghad_health_warnings{job="pghad",instance="a",code="store",name="a",scope="demo"}: 0*25 _*1 0*13 _*16
  pghad_health_warnings{job="pghad",instance="a",code="store_member_down",name="a",scope="demo"}: 0*25 _*1 0*13 _*16
  pghad_health_warnings{job="pghad",instance="a",code="store_members",name="a",scope="demo"}: 0*25 _*1 0*13 _*16
  pghad_health_warnings{job="pghad",instance="a",code="store_read_only",name="a",scope="demo"}: 0*25 _*1 0*13 _*16
  pghad_health_warnings{job="pghad",instance="a",code="stray",name="a",scope="demo"}: 0*25 _*1 0*13 _*16
  pghad_health_warnings{job="pghad",instance="a",code="strict_off",name="a",scope="demo"}: 0*25 _*1 0*13 _*16
  pghad_health_warnings{job="pghad",instance="a",code="subscription",name="a",scope="demo"}: 0*25 _*1 0*13 _*16
  pghad_health_warnings{job="pghad",instance="a",code="synchronous_commit",name="a",scope="demo"}: 0*25 _*1 0*13 _*16
  pghad_health_warnings{job="pghad",instance="a",code="unfit",name="a",scope="demo"}: 0*25 _*1 0*13 _*16
  pghad_health_warnings{job="pghad",instance="a",code="witness_full",name="a",scope="demo"}: 0*25 _*1 0*13 _*16
  pghad_health_warnings{job="pghad",instance="a",code="wraparound",name="a",scope="demo"}: 0*25 _*1 0*13 _*16
  pghad_health_warnings{job="pghad",instance="a",code="zones",name="a",scope="demo"}: 0*25 _*1 0*13 _*16
  pghad_health_warnings{job="pghad",instance="b",code="archive",name="b",scope="demo"}: 0*34 _*6 0*4 _*11
  pghad_health_warnings{job="pghad",instance="b",code="at_risk",name="b",scope="demo"}: 0*34 _*6 0*4 _*11
  pghad_health_warnings{job="pghad",instance="b",code="candidates",name="b",scope="demo"}: 0*34 _*6 0*4 _*11
  pghad_health_warnings{job="pghad",instance="b",code="cannot_start",name="b",scope="demo"}: 0*34 _*6 0*4 _*11
  pghad_health_warnings{job="pghad",instance="b",code="config_differs",name="b",scope="demo"}: 0*34 _*6 0*4 _*11
  pghad_health_warnings{job="pghad",instance="b",code="consumers_stalled",name="b",scope="demo"}: 0*34 _*6 0*4 _*11
  pghad_health_warnings{job="pghad",instance="b",code="logical_slot",name="b",scope="demo"}: 0*34 _*6 0*4 _*11
  pghad_health_warnings{job="pghad",instance="b",code="logical_slots_lost",name="b",scope="demo"}: 0*34 _*6 0*4 _*11
  pghad_health_warnings{job="pghad",instance="b",code="maintenance",name="b",scope="demo"}: 0*34 _*6 0*4 _*11
  pghad_health_warnings{job="pghad",instance="b",code="no_writes",name="b",scope="demo"}: 0*28 1*1 0*5 _*6 1*4 _*11
  pghad_health_warnings{job="pghad",instance="b",code="node_down",name="b",scope="demo"}: 0*9 1*1 0*7 1*2 0*6 1*2 0*1 1*1 0*5 _*6 0*4 _*11
  pghad_health_warnings{job="pghad",instance="b",code="preserved",name="b",scope="demo"}: 0*34 _*6 0*4 _*11
  pghad_health_warnings{job="pghad",instance="b",code="replaced_binaries",name="b",scope="demo"}: 0*34 _*6 0*4 _*11
  pghad_health_warnings{job="pghad",instance="b",code="replay_lag",name="b",scope="demo"}: 0*34 _*6 0*4 _*11
  pghad_health_warnings{job="pghad",instance="b",code="standbys",name="b",scope="demo"}: 0*9 1*1 0*7 1*2 0*6 1*2 0*7 _*6 0*4 _*11
  pghad_health_warnings{job="pghad",instance="b",code="store",name="b",scope="demo"}: 0*34 _*6 0*4 _*11
  pghad_health_warnings{job="pghad",instance="b",code="store_member_down",name="b",scope="demo"}: 0*34 _*6 0*4 _*11
  pghad_health_warnings{job="pghad",instance="b",code="store_members",name="b",scope="demo"}: 0*34 _*6 0*4 _*11
  pghad_health_warnings{job="pghad",instance="b",code="store_read_only",name="b",scope="demo"}: 0*34 _*6 0*4 _*11
  pghad_health_warnings{job="pghad",instance="b",code="stray",name="b",scope="demo"}: 0*34 _*6 0*4 _*11
  pghad_health_warnings{job="pghad",instance="b",code="strict_off",name="b",scope="demo"}: 0*34 _*6 0*4 _*11
  pghad_health_warnings{job="pghad",instance="b",code="subscription",name="b",scope="demo"}: 0*34 _*6 0*4 _*11
  pghad_health_warnings{job="pghad",instance="b",code="synchronous_commit",name="b",scope="demo"}: 0*34 _*6 0*4 _*11
  pghad_health_warnings{job="pghad",instance="b",code="unfit",name="b",scope="demo"}: 0*34 _*6 0*4 _*11
  pghad_health_warnings{job="pghad",instance="b",code="witness_full",name="b",scope="demo"}: 0*34 _*6 0*4 _*11
  pghad_health_warnings{job="pghad",instance="b",code="wraparound",name="b",scope="demo"}: 0*34 _*6 0*4 _*11
  pghad_health_warnings{job="pghad",instance="b",code="zones",name="b",scope="demo"}: 0*34 _*6 0*4 _*11
  pghad_health_warnings{job="pghad",instance="c",code="archive",name="c",scope="demo"}: 0*26 _*1 0*7 _*21
  pghad_health_warnings{job="pghad",instance="c",code="at_risk",name="c",scope="demo"}: 0*26 _*1 0*7 _*21
  pghad_health_warnings{job="pghad",instance="c",code="candidates",name="c",scope="demo"}: 0*26 _*1 0*7 _*21
  pghad_health_warnings{job="pghad",instance="c",code="cannot_start",name="c",scope="demo"}: 0*26 _*1 0*7 _*21
  pghad_health_warnings{job="pghad",instance="c",code="config_differs",name="c",scope="demo"}: 0*26 _*1 0*7 _*21
  pghad_health_warnings{job="pghad",instance="c",code="consumers_stalled",name="c",scope="demo"}: 0*26 _*1 0*7 _*21
  pghad_health_warnings{job="pghad",instance="c",code="logical_slot",name="c",scope="demo"}: 0*26 _*1 0*7 _*21
  pghad_health_warnings{job="pghad",instance="c",code="logical_slots_lost",name="c",scope="demo"}: 0*26 _*1 0*7 _*21
  pghad_health_warnings{job="pghad",instance="c",code="maintenance",name="c",scope="demo"}: 0*26 _*1 0*7 _*21
  pghad_health_warnings{job="pghad",instance="c",code="no_writes",name="c",scope="demo"}: 0*19 1*1 0*6 _*1 1*1 0*6 _*21
  pghad_health_warnings{job="pghad",instance="c",code="node_down",name="c",scope="demo"}: 0*9 1*2 0*6 1*2 0*6 1*1 _*1 0*1 1*1 0*5 _*21
  pghad_health_warnings{job="pghad",instance="c",code="preserved",name="c",scope="demo"}: 0*26 _*1 0*7 _*21
  pghad_health_warnings{job="pghad",instance="c",code="replaced_binaries",name="c",scope="demo"}: 0*26 _*1 0*7 _*21
  pghad_health_warnings{job="pghad",instance="c",code="replay_lag",name="c",scope="demo"}: 0*26 _*1 0*7 _*21
  pghad_health_warnings{job="pghad",instance="c",code="standbys",name="c",scope="demo"}: 0*9 1*2 0*6 1*2 0*6 1*1 _*1 0*1 1*1 0*5 _*21
  pghad_health_warnings{job="pghad",instance="c",code="store",name="c",scope="demo"}: 0*26 _*1 0*7 _*21
  pghad_health_warnings{job="pghad",instance="c",code="store_member_down",name="c",scope="demo"}: 0*26 _*1 0*7 _*21
  pghad_health_warnings{job="pghad",instance="c",code="store_members",name="c",scope="demo"}: 0*26 _*1 0*7 _*21
  pghad_health_warnings{job="pghad",instance="c",code="store_read_only",name="c",scope="demo"}: 0*26 _*1 0*7 _*21
  pghad_health_warnings{job="pghad",instance="c",code="stray",name="c",scope="demo"}: 0*26 _*1 0*7 _*21
  pghad_health_warnings{job="pghad",instance="c",code="strict_off",name="c",scope="demo"}: 0*26 _*1 0*7 _*21
  pghad_health_warnings{job="pghad",instance="c",code="subscription",name="c",scope="demo"}: 0*26 _*1 0*7 _*21
  pghad_health_warnings{job="pghad",instance="c",code="synchronous_commit",name="c",scope="demo"}: 0*26 _*1 0*7 _*21
  pghad_health_warnings{job="pghad",instance="c",code="unfit",name="c",scope="demo"}: 0*26 _*1 0*7 _*21
  pghad_health_warnings{job="pghad",instance="c",code="witness_full",name="c",scope="demo"}: 0*26 _*1 0*7 _*21
  pghad_health_warnings{job="pghad",instance="c",code="wraparound",name="c",scope="demo"}: 0*26 _*1 0*7 _*21
  pghad_health_warnings{job="pghad",instance="c",code="zones",name="c",scope="demo"}: 0*26 _*1 0*7 _*21
  pghad_hung{job="pghad",instance="a",name="a",scope="demo"}: 0*39 _*16
  pghad_hung{job="pghad",instance="b",name="b",scope="demo"}: 0*34 _*5 0*5 _*11
  pghad_hung{job="pghad",instance="c",name="c",scope="demo"}: 0*34 _*21
  pghad_member_replay_lag_bytes{job="pghad",instance="a",member="b",name="a",scope="demo"}: 0*9 _*20 0*10 _*16
  pghad_member_replay_lag_bytes{job="pghad",instance="a",member="c",name="a",scope="demo"}: 0*9 _*19 0*11 _*16
  pghad_member_replay_lag_bytes{job="pghad",instance="b",member="a",name="b",scope="demo"}: _*10 0*7 _*1 0*1 _*1 0*5 _*1 0*1 _*28
  pghad_member_replay_lag_bytes{job="pghad",instance="b",member="c",name="b",scope="demo"}: _*9 0*9 _*2 0*6 _*29
  pghad_multixact_age{job="pghad",instance="a",name="a",scope="demo"}: 0*9 _*19 0*11 _*16
  pghad_multixact_age{job="pghad",instance="b",name="b",scope="demo"}: _*9 0*10 _*1 0*7 _*28
  pghad_outage_duration_seconds_count{job="pghad",instance="a",cause="failover",name="a",scope="demo"}: 0*39 _*16
  pghad_outage_duration_seconds_count{job="pghad",instance="a",cause="operator",name="a",scope="demo"}: 0*39 _*16
  pghad_outage_duration_seconds_count{job="pghad",instance="a",cause="promoted",name="a",scope="demo"}: 0*39 _*16
  pghad_outage_duration_seconds_count{job="pghad",instance="a",cause="restart",name="a",scope="demo"}: 0*39 _*16
  pghad_outage_duration_seconds_count{job="pghad",instance="a",cause="stall",name="a",scope="demo"}: 0*39 _*16
  pghad_outage_duration_seconds_count{job="pghad",instance="a",cause="switchover",name="a",scope="demo"}: 0*28 1*11 _*16
  pghad_outage_duration_seconds_count{job="pghad",instance="b",cause="failover",name="b",scope="demo"}: 0*34 _*5 0*5 _*11
  pghad_outage_duration_seconds_count{job="pghad",instance="b",cause="operator",name="b",scope="demo"}: 0*34 _*5 0*5 _*11
  pghad_outage_duration_seconds_count{job="pghad",instance="b",cause="promoted",name="b",scope="demo"}: 0*34 _*5 0*5 _*11
  pghad_outage_duration_seconds_count{job="pghad",instance="b",cause="restart",name="b",scope="demo"}: 0*20 1*8 0*6 _*5 0*5 _*11
  pghad_outage_duration_seconds_count{job="pghad",instance="b",cause="stall",name="b",scope="demo"}: 0*34 _*5 0*5 _*11
  pghad_outage_duration_seconds_count{job="pghad",instance="b",cause="switchover",name="b",scope="demo"}: 0*9 1*19 0*6 _*5 0*5 _*11
  pghad_outage_duration_seconds_count{job="pghad",instance="c",cause="failover",name="c",scope="demo"}: 0*34 _*21
  pghad_outage_duration_seconds_count{job="pghad",instance="c",cause="operator",name="c",scope="demo"}: 0*34 _*21
  pghad_outage_duration_seconds_count{job="pghad",instance="c",cause="promoted",name="c",scope="demo"}: 0*34 _*21
  pghad_outage_duration_seconds_count{job="pghad",instance="c",cause="restart",name="c",scope="demo"}: 0*34 _*21
  pghad_outage_duration_seconds_count{job="pghad",instance="c",cause="stall",name="c",scope="demo"}: 0*34 _*21
  pghad_outage_duration_seconds_count{job="pghad",instance="c",cause="switchover",name="c",scope="demo"}: 0*34 _*21
  pghad_pgbouncer_agents_reachable{job="pghad-pgbouncer",instance="pghad-pgbouncer"}: _*1 1*38 0*1 1*4 0*11
  pghad_pgbouncer_paused_databases{job="pghad-pgbouncer",instance="pghad-pgbouncer"}: _*1 0*18 1*1 0*19 1*16
  pghad_pgbouncer_up_to_date{job="pghad-pgbouncer",instance="pghad-pgbouncer"}: _*1 1*54
  pghad_postgres_starts_total{job="pghad",instance="a",name="a",scope="demo"}: 1*9 2*8 3*8 0*1 1*13 _*16
  pghad_postgres_starts_total{job="pghad",instance="b",name="b",scope="demo"}: 1*19 2*9 1*6 _*5 1*5 _*11
  pghad_postgres_starts_total{job="pghad",instance="c",name="c",scope="demo"}: 1*18 2*8 0*1 1*7 _*21
  pghad_proxy_agents_reachable{job="pghad-proxy",instance="pghad-proxy"}: _*1 1*38 0*1 1*4 0*6 _*5
  pghad_proxy_open_connections{job="pghad-proxy",instance="pghad-proxy"}: _*1 0*49 _*5
  pghad_proxy_primary_open{job="pghad-proxy",instance="pghad-proxy"}: _*1 1*18 0*1 1*7 0*1 1*11 0*11 _*5
  pghad_proxy_primary_unverified{job="pghad-proxy",instance="pghad-proxy"}: _*1 0*49 _*5
  pghad_proxy_rejected_total{job="pghad-proxy",instance="pghad-proxy"}: _*1 0*49 _*5
  pghad_proxy_waiting_connections{job="pghad-proxy",instance="pghad-proxy"}: _*1 0*49 _*5
  pghad_quorum_acks_missing{job="pghad",instance="a",name="a",scope="demo"}: 0*9 _*19 0*6 1*5 _*16
  pghad_quorum_acks_missing{job="pghad",instance="b",name="b",scope="demo"}: _*9 0*10 _*1 0*7 _*28
  pghad_replay_behind{job="pghad",instance="a",name="a",scope="demo"}: 0*39 _*16
  pghad_replay_behind{job="pghad",instance="b",name="b",scope="demo"}: 0*34 _*5 0*5 _*11
  pghad_replay_behind{job="pghad",instance="c",name="c",scope="demo"}: 0*34 _*21
  pghad_replay_delayed{job="pghad",instance="a",name="a",scope="demo"}: 0*39 _*16
  pghad_replay_delayed{job="pghad",instance="b",name="b",scope="demo"}: 0*34 _*5 0*5 _*11
  pghad_replay_delayed{job="pghad",instance="c",name="c",scope="demo"}: 0*34 _*21
  pghad_slot_retained_wal_bytes{job="pghad",instance="a",name="a",scope="demo",slot="pghad_b"}: 0*9 _*1 0*15 _*1 0*13 _*16
  pghad_slot_retained_wal_bytes{job="pghad",instance="a",name="a",scope="demo",slot="pghad_c"}: 0*9 _*1 0*15 _*1 0*13 _*16
  pghad_slot_retained_wal_bytes{job="pghad",instance="b",name="b",scope="demo",slot="pghad_a"}: 5e+07*5 0*23 _*1 0*5 _*6 0*4 _*11
  pghad_slot_retained_wal_bytes{job="pghad",instance="b",name="b",scope="demo",slot="pghad_c"}: 5e+07*5 0*23 _*1 0*5 _*6 0*4 _*11
  pghad_slot_retained_wal_bytes{job="pghad",instance="c",name="c",scope="demo",slot="pghad_a"}: 3.3e+07*5 0*21 _*1 0*7 _*21
  pghad_slot_retained_wal_bytes{job="pghad",instance="c",name="c",scope="demo",slot="pghad_b"}: 3.3e+07*5 0*21 _*1 0*7 _*21
  pghad_warnings{job="pghad",instance="a",name="a",scope="demo"}: 0*39 _*16
  pghad_warnings{job="pghad",instance="b",name="b",scope="demo"}: 0*34 _*5 0*5 _*11
  pghad_warnings{job="pghad",instance="c",name="c",scope="demo"}: 0*34 _*21
  pghad_writes_refused{job="pghad",instance="a",name="a",scope="demo"}: 0*39 _*16
  pghad_writes_refused{job="pghad",instance="b",name="b",scope="demo"}: 0*34 _*5 0*5 _*11
  pghad_writes_refused{job="pghad",instance="c",name="c",scope="demo"}: 0*34 _*21
  pghad_xid_age{job="pghad",instance="a",name="a",scope="demo"}: 0*9 _*19 0*11 _*16
  pghad_xid_age{job="pghad",instance="b",name="b",scope="demo"}: _*9 0*10 _*1 0*7 _*28
  up{job="pghad",instance="a"}: 1*39 0*16
  up{job="pghad",instance="b"}: 1*34 0*5 1*5 0*11
  up{job="pghad",instance="c"}: 1*34 0*21
  up{job="pghad-pgbouncer",instance="pghad-pgbouncer"}: _*1 1*54
  up{job="pghad-proxy",instance="pghad-proxy"}: 0*1 1*49 0*5
