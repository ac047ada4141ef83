# Written by TestRecordAlerts with -store-series. See alerts_series_test.go for the format.
episodes:
- name: healthy
  minutes: 20
  first: 1
  last: 76
- name: switchover
  minutes: 20
  first: 76
  last: 89
- name: restart of the agents
  minutes: 20
  first: 89
  last: 122
- name: replaced binaries
  minutes: 20
  fires: [PghadHealth]
  first: 122
  last: 135
- name: restart after an update
  minutes: 20
  first: 135
  last: 149
- name: full disk
  minutes: 20
  fires: [PghadDiskFull]
  first: 149
  last: 166
series:
  patroni_dcs_last_seen{job="pghad",instance="a",name="a",scope="demo"}: 0*57 -5*1 0*44 _*3 -1.8e+09*3 0*59
  patroni_dcs_last_seen{job="pghad",instance="b",name="b",scope="demo"}: 0*4 -5*2 0*104 _*2 -1.8e+09*2 0*14 -5*1 0*9 -5*1 0*16 -1.8e+09*2 0*10
  patroni_dcs_last_seen{job="pghad",instance="c",name="c",scope="demo"}: 0*97 _*2 0*30 -5*1 0*8 -5*1 0*28
  patroni_is_paused{job="pghad",instance="a",name="a",scope="demo"}: 0*102 _*3 0*62
  patroni_is_paused{job="pghad",instance="b",name="b",scope="demo"}: 0*110 _*2 0*55
  patroni_is_paused{job="pghad",instance="c",name="c",scope="demo"}: 0*97 _*2 0*68
  patroni_postgres_state{job="pghad",instance="a",name="a",scope="demo"}: 5*84 12*1 5*17 _*3 -1*3 5*59
  patroni_postgres_state{job="pghad",instance="b",name="b",scope="demo"}: 5*110 _*2 -1*2 12*1 5*26 12*1 5*13 -1*2 12*1 5*9
  patroni_postgres_state{job="pghad",instance="c",name="c",scope="demo"}: 5*97 _*2 12*1 5*67
  patroni_postgres_streaming{job="pghad",instance="a",name="a",scope="demo"}: 0*85 1*17 _*3 0*3 1*1 0*58
  patroni_postgres_streaming{job="pghad",instance="b",name="b",scope="demo"}: 1*82 0*28 _*2 0*3 1*26 0*2 1*12 0*3 1*9
  patroni_postgres_streaming{job="pghad",instance="c",name="c",scope="demo"}: 1*82 0*1 1*14 _*2 0*1 1*42 0*2 1*23
  patroni_primary{job="pghad",instance="a",name="a",scope="demo"}: 1*82 0*20 _*3 0*5 1*31 0*3 1*23
  patroni_primary{job="pghad",instance="b",name="b",scope="demo"}: 0*83 1*25 0*2 _*2 0*55
  patroni_primary{job="pghad",instance="c",name="c",scope="demo"}: 0*97 _*2 0*68
  patroni_replica{job="pghad",instance="a",name="a",scope="demo"}: 0*84 1*18 _*3 1*5 0*57
  patroni_replica{job="pghad",instance="b",name="b",scope="demo"}: 1*83 0*27 _*2 1*55
  patroni_replica{job="pghad",instance="c",name="c",scope="demo"}: 0*97 _*2 0*68
  patroni_standby_leader{job="pghad",instance="a",name="a",scope="demo"}: 0*102 _*3 0*62
  patroni_standby_leader{job="pghad",instance="b",name="b",scope="demo"}: 0*110 _*2 0*55
  patroni_standby_leader{job="pghad",instance="c",name="c",scope="demo"}: 0*97 _*2 0*68
  pghad_canceled_commits_protected{job="pghad",instance="a",name="a",scope="demo"}: 1*84 _*1 1*17 _*6 1*59
  pghad_canceled_commits_protected{job="pghad",instance="b",name="b",scope="demo"}: 1*110 _*5 1*26 _*1 1*13 _*3 1*9
  pghad_disk_full{job="pghad",instance="a",name="a",scope="demo"}: 0*102 _*3 0*62
  pghad_disk_full{job="pghad",instance="b",name="b",scope="demo"}: 0*110 _*2 0*50 1*5
  pghad_disk_full{job="pghad",instance="c",name="c",scope="demo"}: 0*97 _*2 0*68
  pghad_health_warnings{job="pghad",instance="a",code="archive",name="a",scope="demo"}: 0*102 _*6 0*59
  pghad_health_warnings{job="pghad",instance="a",code="at_risk",name="a",scope="demo"}: 0*102 _*6 0*2 1*5 0*25 1*1 0*13 1*4 0*9
  pghad_health_warnings{job="pghad",instance="a",code="candidates",name="a",scope="demo"}: 0*102 _*6 0*59
  pghad_health_warnings{job="pghad",instance="a",code="cannot_start",name="a",scope="demo"}: 0*102 _*6 0*59
  pghad_health_warnings{job="pghad",instance="a",code="config_differs",name="a",scope="demo"}: 0*102 _*6 0*59
  pghad_health_warnings{job="pghad",instance="a",code="consumers_stalled",name="a",scope="demo"}: 0*102 _*6 0*59
  pghad_health_warnings{job="pghad",instance="a",code="logical_slot",name="a",scope="demo"}: 0*102 _*6 0*59
  pghad_health_warnings{job="pghad",instance="a",code="logical_slots_lost",name="a",scope="demo"}: 0*102 _*6 0*59
  pghad_health_warnings{job="pghad",instance="a",code="maintenance",name="a",scope="demo"}: 0*102 _*6 0*59
  pghad_health_warnings{job="pghad",instance="a",code="no_writes",name="a",scope="demo"}: 0*82 1*3 0*17 _*6 0*1 1*1 0*33 1*1 0*23
  pghad_health_warnings{job="pghad",instance="a",code="node_down",name="a",scope="demo"}: 0*97 1*3 0*2 _*6 0*2 1*5 0*25 1*1 0*13 1*4 0*9
  pghad_health_warnings{job="pghad",instance="a",code="preserved",name="a",scope="demo"}: 0*102 _*6 0*59
  pghad_health_warnings{job="pghad",instance="a",code="replaced_binaries",name="a",scope="demo"}: 0*102 _*6 0*25 1*11 0*23
  pghad_health_warnings{job="pghad",instance="a",code="replay_lag",name="a",scope="demo"}: 0*102 _*6 0*59
  pghad_health_warnings{job="pghad",instance="a",code="standbys",name="a",scope="demo"}: 0*97 1*3 0*2 _*6 0*2 1*5 0*25 1*1 0*13 1*4 0*5 1*4
  pghad_health_warnings{job="pghad",instance="a",code="store",name="a",scope="demo"}: 0*102 _*6 0*59
  pghad_health_warnings{job="pghad",instance="a",code="store_member_down",name="a",scope="demo"}: 0*102 _*6 0*59
  pghad_health_warnings{job="pghad",instance="a",code="store_members",name="a",scope="demo"}: 0*102 _*6 0*59
  pghad_health_warnings{job="pghad",instance="a",code="store_read_only",name="a",scope="demo"}: 0*102 _*6 0*59
  pghad_health_warnings{job="pghad",instance="a",code="stray",name="a",scope="demo"}: 0*102 _*6 0*59
  pghad_health_warnings{job="pghad",instance="a",code="strict_off",name="a",scope="demo"}: 0*102 _*6 0*59
  pghad_health_warnings{job="pghad",instance="a",code="subscription",name="a",scope="demo"}: 0*102 _*6 0*59
  pghad_health_warnings{job="pghad",instance="a",code="synchronous_commit",name="a",scope="demo"}: 0*102 _*6 0*59
  pghad_health_warnings{job="pghad",instance="a",code="unfit",name="a",scope="demo"}: 0*102 _*6 0*55 1*4
  pghad_health_warnings{job="pghad",instance="a",code="witness_full",name="a",scope="demo"}: 0*102 _*6 0*59
  pghad_health_warnings{job="pghad",instance="a",code="wraparound",name="a",scope="demo"}: 0*102 _*6 0*59
  pghad_health_warnings{job="pghad",instance="a",code="zones",name="a",scope="demo"}: 0*97 1*3 0*2 _*6 0*2 1*5 0*25 1*1 0*13 1*4 0*5 1*4
  pghad_health_warnings{job="pghad",instance="b",code="archive",name="b",scope="demo"}: 0*110 _*4 0*41 _*2 0*10
  pghad_health_warnings{job="pghad",instance="b",code="at_risk",name="b",scope="demo"}: 0*84 1*1 0*16 1*7 0*2 _*4 1*1 0*40 _*2 1*1 0*9
  pghad_health_warnings{job="pghad",instance="b",code="candidates",name="b",scope="demo"}: 0*110 _*4 0*41 _*2 0*10
  pghad_health_warnings{job="pghad",instance="b",code="cannot_start",name="b",scope="demo"}: 0*110 _*4 0*41 _*2 0*10
  pghad_health_warnings{job="pghad",instance="b",code="config_differs",name="b",scope="demo"}: 0*110 _*4 0*41 _*2 0*10
  pghad_health_warnings{job="pghad",instance="b",code="consumers_stalled",name="b",scope="demo"}: 0*110 _*4 0*41 _*2 0*10
  pghad_health_warnings{job="pghad",instance="b",code="logical_slot",name="b",scope="demo"}: 0*110 _*4 0*41 _*2 0*10
  pghad_health_warnings{job="pghad",instance="b",code="logical_slots_lost",name="b",scope="demo"}: 0*110 _*4 0*41 _*2 0*10
  pghad_health_warnings{job="pghad",instance="b",code="maintenance",name="b",scope="demo"}: 0*110 _*4 0*41 _*2 0*10
  pghad_health_warnings{job="pghad",instance="b",code="no_writes",name="b",scope="demo"}: 0*82 1*2 0*25 1*1 _*4 0*28 1*3 0*10 _*2 0*10
  pghad_health_warnings{job="pghad",instance="b",code="node_down",name="b",scope="demo"}: 0*84 1*1 0*12 1*3 0*1 1*7 0*2 _*4 1*1 0*40 _*2 1*1 0*9
  pghad_health_warnings{job="pghad",instance="b",code="preserved",name="b",scope="demo"}: 0*110 _*4 0*41 _*2 0*10
  pghad_health_warnings{job="pghad",instance="b",code="replaced_binaries",name="b",scope="demo"}: 0*110 _*4 0*19 1*12 0*10 _*2 0*10
  pghad_health_warnings{job="pghad",instance="b",code="replay_lag",name="b",scope="demo"}: 0*110 _*4 0*41 _*2 0*10
  pghad_health_warnings{job="pghad",instance="b",code="standbys",name="b",scope="demo"}: 0*84 1*1 0*12 1*3 0*1 1*7 0*2 _*4 1*1 0*40 _*2 1*1 0*5 1*4
  pghad_health_warnings{job="pghad",instance="b",code="store",name="b",scope="demo"}: 0*110 _*4 0*41 _*2 0*10
  pghad_health_warnings{job="pghad",instance="b",code="store_member_down",name="b",scope="demo"}: 0*110 _*4 0*41 _*2 0*10
  pghad_health_warnings{job="pghad",instance="b",code="store_members",name="b",scope="demo"}: 0*110 _*4 0*41 _*2 0*10
  pghad_health_warnings{job="pghad",instance="b",code="store_read_only",name="b",scope="demo"}: 0*110 _*4 0*41 _*2 0*10
  pghad_health_warnings{job="pghad",instance="b",code="stray",name="b",scope="demo"}: 0*110 _*4 0*41 _*2 0*10
  pghad_health_warnings{job="pghad",instance="b",code="strict_off",name="b",scope="demo"}: 0*110 _*4 0*41 _*2 0*10
  pghad_health_warnings{job="pghad",instance="b",code="subscription",name="b",scope="demo"}: 0*110 _*4 0*41 _*2 0*10
  pghad_health_warnings{job="pghad",instance="b",code="synchronous_commit",name="b",scope="demo"}: 0*110 _*4 0*41 _*2 0*10
  pghad_health_warnings{job="pghad",instance="b",code="unfit",name="b",scope="demo"}: 0*110 _*4 0*41 _*2 0*6 1*4
  pghad_health_warnings{job="pghad",instance="b",code="witness_full",name="b",scope="demo"}: 0*110 _*4 0*41 _*2 0*10
  pghad_health_warnings{job="pghad",instance="b",code="wraparound",name="b",scope="demo"}: 0*110 _*4 0*41 _*2 0*10
  pghad_health_warnings{job="pghad",instance="b",code="zones",name="b",scope="demo"}: 0*84 1*1 0*12 1*3 0*1 1*7 0*2 _*4 1*1 0*40 _*2 1*1 0*5 1*4
  pghad_health_warnings{job="pghad",instance="c",code="archive",name="c",scope="demo"}: 0*97 _*2 0*68
  pghad_health_warnings{job="pghad",instance="c",code="at_risk",name="c",scope="demo"}: 0*84 1*1 0*12 _*2 0*2 1*7 0*2 1*5 0*25 1*1 0*13 1*4 0*9
  pghad_health_warnings{job="pghad",instance="c",code="candidates",name="c",scope="demo"}: 0*97 _*2 0*68
  pghad_health_warnings{job="pghad",instance="c",code="cannot_start",name="c",scope="demo"}: 0*97 _*2 0*68
  pghad_health_warnings{job="pghad",instance="c",code="config_differs",name="c",scope="demo"}: 0*97 _*2 0*68
  pghad_health_warnings{job="pghad",instance="c",code="consumers_stalled",name="c",scope="demo"}: 0*97 _*2 0*68
  pghad_health_warnings{job="pghad",instance="c",code="logical_slot",name="c",scope="demo"}: 0*97 _*2 0*68
  pghad_health_warnings{job="pghad",instance="c",code="logical_slots_lost",name="c",scope="demo"}: 0*97 _*2 0*68
  pghad_health_warnings{job="pghad",instance="c",code="maintenance",name="c",scope="demo"}: 0*97 _*2 0*68
  pghad_health_warnings{job="pghad",instance="c",code="no_writes",name="c",scope="demo"}: 0*82 1*2 0*13 _*2 0*10 1*1 0*32 1*1 0*24
  pghad_health_warnings{job="pghad",instance="c",code="node_down",name="c",scope="demo"}: 0*84 1*1 0*12 _*2 1*1 0*1 1*7 0*1 1*6 0*25 1*1 0*2 1*1 0*10 1*4 0*9
  pghad_health_warnings{job="pghad",instance="c",code="preserved",name="c",scope="demo"}: 0*97 _*2 0*68
  pghad_health_warnings{job="pghad",instance="c",code="replaced_binaries",name="c",scope="demo"}: 0*97 _*2 0*34 1*10 0*24
  pghad_health_warnings{job="pghad",instance="c",code="replay_lag",name="c",scope="demo"}: 0*97 _*2 0*68
  pghad_health_warnings{job="pghad",instance="c",code="standbys",name="c",scope="demo"}: 0*84 1*1 0*12 _*2 1*1 0*1 1*7 0*2 1*5 0*25 1*1 0*2 1*1 0*10 1*4 0*4 1*5
  pghad_health_warnings{job="pghad",instance="c",code="store",name="c",scope="demo"}: 0*97 _*2 0*68
  pghad_health_warnings{job="pghad",instance="c",code="store_member_down",name="c",scope="demo"}: 0*97 _*2 0*11 1*10 0*47
  pghad_health_warnings{job="pghad",instance="c",code="store_members",name="c",scope="demo"}: 0*97 _*2 0*68
  pghad_health_warnings{job="pghad",instance="c",code="store_read_only",name="c",scope="demo"}: 0*97 _*2 0*68
  pghad_health_warnings{job="pghad",instance="c",code="stray",name="c",scope="demo"}: 0*97 _*2 0*68
  pghad_health_warnings{job="pghad",instance="c",code="strict_off",name="c",scope="demo"}: 0*97 _*2 0*68
  pghad_health_warnings{job="pghad",instance="c",code="subscription",name="c",scope="demo"}: 0*97 _*2 0*68
  pghad_health_warnings{job="pghad",instance="c",code="synchronous_commit",name="c",scope="demo"}: 0*97 _*2 0*68
  pghad_health_warnings{job="pghad",instance="c",code="unfit",name="c",scope="demo"}: 0*97 _*2 0*63 1*5
  pghad_health_warnings{job="pghad",instance="c",code="witness_full",name="c",scope="demo"}: 0*97 _*2 0*68
  pghad_health_warnings{job="pghad",instance="c",code="wraparound",name="c",scope="demo"}: 0*97 _*2 0*68
  pghad_health_warnings{job="pghad",instance="c",code="zones",name="c",scope="demo"}: 0*84 1*1 0*12 _*2 1*1 0*1 1*7 0*2 1*10 0*20 1*1 0*2 1*1 0*10 1*4 0*4 1*5
  pghad_hung{job="pghad",instance="a",name="a",scope="demo"}: 0*102 _*3 0*62
  pghad_hung{job="pghad",instance="b",name="b",scope="demo"}: 0*110 _*2 0*55
  pghad_hung{job="pghad",instance="c",name="c",scope="demo"}: 0*97 _*2 0*68
  pghad_member_replay_lag_bytes{job="pghad",instance="a",member="b",name="a",scope="demo"}: 0*82 _*33 0*25 _*4 0*10 _*3 0*10
  pghad_member_replay_lag_bytes{job="pghad",instance="a",member="c",name="a",scope="demo"}: 0*82 _*28 0*31 _*3 0*23
  pghad_member_replay_lag_bytes{job="pghad",instance="b",member="a",name="b",scope="demo"}: _*84 0*17 _*66
  pghad_member_replay_lag_bytes{job="pghad",instance="b",member="c",name="b",scope="demo"}: _*83 0*14 _*3 0*8 _*59
  pghad_multixact_age{job="pghad",instance="a",name="a",scope="demo"}: 0*82 _*28 0*31 _*3 0*23
  pghad_multixact_age{job="pghad",instance="b",name="b",scope="demo"}: _*83 0*25 _*59
  pghad_outage_duration_seconds_count{job="pghad",instance="a",cause="failover",name="a",scope="demo"}: 0*102 _*3 0*62
  pghad_outage_duration_seconds_count{job="pghad",instance="a",cause="operator",name="a",scope="demo"}: 0*102 _*3 0*62
  pghad_outage_duration_seconds_count{job="pghad",instance="a",cause="promoted",name="a",scope="demo"}: 0*102 _*3 0*62
  pghad_outage_duration_seconds_count{job="pghad",instance="a",cause="restart",name="a",scope="demo"}: 0*102 _*3 0*39 1*23
  pghad_outage_duration_seconds_count{job="pghad",instance="a",cause="stall",name="a",scope="demo"}: 0*102 _*3 0*62
  pghad_outage_duration_seconds_count{job="pghad",instance="a",cause="switchover",name="a",scope="demo"}: 0*102 _*3 0*5 1*57
  pghad_outage_duration_seconds_count{job="pghad",instance="b",cause="failover",name="b",scope="demo"}: 0*110 _*2 0*55
  pghad_outage_duration_seconds_count{job="pghad",instance="b",cause="operator",name="b",scope="demo"}: 0*110 _*2 0*55
  pghad_outage_duration_seconds_count{job="pghad",instance="b",cause="promoted",name="b",scope="demo"}: 0*110 _*2 0*55
  pghad_outage_duration_seconds_count{job="pghad",instance="b",cause="restart",name="b",scope="demo"}: 0*110 _*2 0*55
  pghad_outage_duration_seconds_count{job="pghad",instance="b",cause="stall",name="b",scope="demo"}: 0*110 _*2 0*55
  pghad_outage_duration_seconds_count{job="pghad",instance="b",cause="switchover",name="b",scope="demo"}: 0*83 1*27 _*2 0*55
  pghad_outage_duration_seconds_count{job="pghad",instance="c",cause="failover",name="c",scope="demo"}: 0*97 _*2 0*68
  pghad_outage_duration_seconds_count{job="pghad",instance="c",cause="operator",name="c",scope="demo"}: 0*97 _*2 0*68
  pghad_outage_duration_seconds_count{job="pghad",instance="c",cause="promoted",name="c",scope="demo"}: 0*97 _*2 0*68
  pghad_outage_duration_seconds_count{job="pghad",instance="c",cause="restart",name="c",scope="demo"}: 0*97 _*2 0*68
  pghad_outage_duration_seconds_count{job="pghad",instance="c",cause="stall",name="c",scope="demo"}: 0*97 _*2 0*68
  pghad_outage_duration_seconds_count{job="pghad",instance="c",cause="switchover",name="c",scope="demo"}: 0*97 _*2 0*68
  pghad_postgres_starts_total{job="pghad",instance="a",name="a",scope="demo"}: 1*83 2*19 _*3 1*37 2*25
  pghad_postgres_starts_total{job="pghad",instance="b",name="b",scope="demo"}: 1*110 _*2 0*1 1*27 2*15 0*1 1*11
  pghad_postgres_starts_total{job="pghad",instance="c",name="c",scope="demo"}: 1*97 _*2 1*68
  pghad_quorum_acks_missing{job="pghad",instance="a",name="a",scope="demo"}: 0*82 _*28 0*31 _*3 0*23
  pghad_quorum_acks_missing{job="pghad",instance="b",name="b",scope="demo"}: _*83 0*25 _*59
  pghad_replay_behind{job="pghad",instance="a",name="a",scope="demo"}: 0*102 _*3 0*62
  pghad_replay_behind{job="pghad",instance="b",name="b",scope="demo"}: 0*110 _*2 0*55
  pghad_replay_behind{job="pghad",instance="c",name="c",scope="demo"}: 0*97 _*2 0*68
  pghad_replay_delayed{job="pghad",instance="a",name="a",scope="demo"}: 0*102 _*3 0*62
  pghad_replay_delayed{job="pghad",instance="b",name="b",scope="demo"}: 0*110 _*2 0*55
  pghad_replay_delayed{job="pghad",instance="c",name="c",scope="demo"}: 0*97 _*2 0*68
  pghad_slot_retained_wal_bytes{job="pghad",instance="a",name="a",scope="demo",slot="pghad_b"}: 0*84 _*1 0*17 _*6 0*59
  pghad_slot_retained_wal_bytes{job="pghad",instance="a",name="a",scope="demo",slot="pghad_c"}: 0*84 _*1 0*17 _*6 0*59
  pghad_slot_retained_wal_bytes{job="pghad",instance="b",name="b",scope="demo",slot="pghad_a"}: 1.6e+07*3 0*107 _*5 0*26 _*1 0*13 _*3 0*9
  pghad_slot_retained_wal_bytes{job="pghad",instance="b",name="b",scope="demo",slot="pghad_c"}: 1.6e+07*3 0*107 _*5 0*26 _*1 0*13 _*3 0*9
  pghad_warnings{job="pghad",instance="a",name="a",scope="demo"}: 0*102 _*3 0*62
  pghad_warnings{job="pghad",instance="b",name="b",scope="demo"}: 0*110 _*2 0*55
  pghad_warnings{job="pghad",instance="c",name="c",scope="demo"}: 0*97 _*2 0*68
  pghad_writes_refused{job="pghad",instance="a",name="a",scope="demo"}: 0*102 _*3 0*62
  pghad_writes_refused{job="pghad",instance="b",name="b",scope="demo"}: 0*110 _*2 0*55
  pghad_writes_refused{job="pghad",instance="c",name="c",scope="demo"}: 0*97 _*2 0*68
  pghad_xid_age{job="pghad",instance="a",name="a",scope="demo"}: 0*82 _*28 0*31 _*3 0*23
  pghad_xid_age{job="pghad",instance="b",name="b",scope="demo"}: _*83 0*25 _*59
  up{job="pghad",instance="a"}: 1*102 0*3 1*62
  up{job="pghad",instance="b"}: 1*110 0*2 1*55
  up{job="pghad",instance="c"}: 1*97 0*2 1*68
