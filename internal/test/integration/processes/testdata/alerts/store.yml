# Written by TestRecordAlerts with -store-series. See alerts_series_test.go for the format.
episodes:
- name: archiving
  minutes: 20
  first: 3
  last: 54
- name: replica without access to the archive
  minutes: 20
  fires: [PghadWarnings, PghadHealth]
  first: 54
  last: 88
- name: repaired access
  minutes: 20
  first: 88
  last: 110
- name: full store
  minutes: 20
  fires: [PghadStoreReadOnly]
  first: 110
  last: 128
- name: freed store
  minutes: 20
  first: 128
  last: 188
- name: lost store
  minutes: 20
  fires: [PghadStoreAway]
  first: 188
  last: 222
- name: hung agent
  minutes: 20
  fires: [PghadHung, PghadStoreAway]
  first: 222
  last: 295
series:
  patroni_dcs_last_seen{job="pghad",instance="a",name="a",scope="demo"}: 0*11 -5*1 0*49 -5*5 -10*2 -1.8e+09*1 0*29 -5*1 0*95 -5*5 -10*5 -15*5 -20*5 -25*5 -30*5 -35*5 -40*5 -45*5 -50*5 -55*5 -60*5 -65*5 -70*5 -75*5 -80*5 -85*5 -90*5 -95*5 -100*7
  patroni_dcs_last_seen{job="pghad",instance="b",name="b",scope="demo"}: 0*14 -5*2 0*164 -5*2 0*14 -5*5 -10*5 -15*5 -20*5 -25*5 -30*5 -35*3 0*67
  patroni_dcs_last_seen{job="pghad",instance="c",name="c",scope="demo"}: 0*61 -5*2 0*88 -5*1 0*24 -5*1 0*16 -5*5 -10*5 -15*5 -20*5 -25*5 -30*4 -35*6 -40*2 0*66
  patroni_is_paused{job="pghad",instance="a",name="a",scope="demo"}: 0*296
  patroni_is_paused{job="pghad",instance="b",name="b",scope="demo"}: 0*296
  patroni_is_paused{job="pghad",instance="c",name="c",scope="demo"}: 0*296
  patroni_postgres_state{job="pghad",instance="a",name="a",scope="demo"}: 5*63 11*5 -1*1 12*1 5*226
  patroni_postgres_state{job="pghad",instance="b",name="b",scope="demo"}: 5*296
  patroni_postgres_state{job="pghad",instance="c",name="c",scope="demo"}: 5*296
  patroni_postgres_streaming{job="pghad",instance="a",name="a",scope="demo"}: 1*63 0*7 1*226
  patroni_postgres_streaming{job="pghad",instance="b",name="b",scope="demo"}: 0*296
  patroni_postgres_streaming{job="pghad",instance="c",name="c",scope="demo"}: 1*296
  patroni_primary{job="pghad",instance="a",name="a",scope="demo"}: 0*296
  patroni_primary{job="pghad",instance="b",name="b",scope="demo"}: 1*296
  patroni_primary{job="pghad",instance="c",name="c",scope="demo"}: 0*296
  patroni_replica{job="pghad",instance="a",name="a",scope="demo"}: 1*296
  patroni_replica{job="pghad",instance="b",name="b",scope="demo"}: 0*296
  patroni_replica{job="pghad",instance="c",name="c",scope="demo"}: 1*296
  patroni_standby_leader{job="pghad",instance="a",name="a",scope="demo"}: 0*296
  patroni_standby_leader{job="pghad",instance="b",name="b",scope="demo"}: 0*296
  patroni_standby_leader{job="pghad",instance="c",name="c",scope="demo"}: 0*296
  pghad_canceled_commits_protected{job="pghad",instance="a",name="a",scope="demo"}: 1*63 _*7 1*226
  pghad_canceled_commits_protected{job="pghad",instance="b",name="b",scope="demo"}: 1*296
  pghad_canceled_commits_protected{job="pghad",instance="c",name="c",scope="demo"}: 1*296
  pghad_disk_full{job="pghad",instance="a",name="a",scope="demo"}: 0*296
  pghad_disk_full{job="pghad",instance="b",name="b",scope="demo"}: 0*296
  pghad_disk_full{job="pghad",instance="c",name="c",scope="demo"}: 0*296
  pghad_health_warnings{job="pghad",instance="a",code="archive",name="a",scope="demo"}: 0*68 _*1 0*227
  pghad_health_warnings{job="pghad",instance="a",code="at_risk",name="a",scope="demo"}: 0*68 _*1 0*227
  pghad_health_warnings{job="pghad",instance="a",code="candidates",name="a",scope="demo"}: 0*68 _*1 0*227
  pghad_health_warnings{job="pghad",instance="a",code="cannot_start",name="a",scope="demo"}: 0*68 _*1 0*227
  pghad_health_warnings{job="pghad",instance="a",code="config_differs",name="a",scope="demo"}: 0*68 _*1 0*227
  pghad_health_warnings{job="pghad",instance="a",code="consumers_stalled",name="a",scope="demo"}: 0*68 _*1 0*227
  pghad_health_warnings{job="pghad",instance="a",code="logical_slot",name="a",scope="demo"}: 0*68 _*1 0*227
  pghad_health_warnings{job="pghad",instance="a",code="logical_slots_lost",name="a",scope="demo"}: 0*68 _*1 0*227
  pghad_health_warnings{job="pghad",instance="a",code="maintenance",name="a",scope="demo"}: 0*68 _*1 0*227
  pghad_health_warnings{job="pghad",instance="a",code="no_writes",name="a",scope="demo"}: 0*68 _*1 0*149 1*78
  pghad_health_warnings{job="pghad",instance="a",code="node_down",name="a",scope="demo"}: 0*68 _*1 1*2 0*225
  pghad_health_warnings{job="pghad",instance="a",code="preserved",name="a",scope="demo"}: 0*68 _*1 0*227
  pghad_health_warnings{job="pghad",instance="a",code="replaced_binaries",name="a",scope="demo"}: 0*68 _*1 0*227
  pghad_health_warnings{job="pghad",instance="a",code="replay_lag",name="a",scope="demo"}: 0*68 _*1 0*227
  pghad_health_warnings{job="pghad",instance="a",code="standbys",name="a",scope="demo"}: 1*4 0*64 _*1 1*2 0*18 1*20 0*187
  pghad_health_warnings{job="pghad",instance="a",code="store",name="a",scope="demo"}: 0*68 _*1 0*227
  pghad_health_warnings{job="pghad",instance="a",code="store_member_down",name="a",scope="demo"}: 0*68 _*1 0*227
  pghad_health_warnings{job="pghad",instance="a",code="store_members",name="a",scope="demo"}: 0*68 _*1 0*227
  pghad_health_warnings{job="pghad",instance="a",code="store_read_only",name="a",scope="demo"}: 0*68 _*1 0*59 1*60 0*108
  pghad_health_warnings{job="pghad",instance="a",code="stray",name="a",scope="demo"}: 0*68 _*1 0*227
  pghad_health_warnings{job="pghad",instance="a",code="strict_off",name="a",scope="demo"}: 0*68 _*1 0*227
  pghad_health_warnings{job="pghad",instance="a",code="subscription",name="a",scope="demo"}: 0*68 _*1 0*227
  pghad_health_warnings{job="pghad",instance="a",code="synchronous_commit",name="a",scope="demo"}: 0*68 _*1 0*227
  pghad_health_warnings{job="pghad",instance="a",code="unfit",name="a",scope="demo"}: 1*4 0*64 _*1 0*20 1*20 0*187
  pghad_health_warnings{job="pghad",instance="a",code="witness_full",name="a",scope="demo"}: 0*68 _*1 0*227
  pghad_health_warnings{job="pghad",instance="a",code="wraparound",name="a",scope="demo"}: 0*68 _*1 0*227
  pghad_health_warnings{job="pghad",instance="a",code="zones",name="a",scope="demo"}: 0*68 _*1 0*227
  pghad_health_warnings{job="pghad",instance="b",code="archive",name="b",scope="demo"}: 0*296
  pghad_health_warnings{job="pghad",instance="b",code="at_risk",name="b",scope="demo"}: 0*296
  pghad_health_warnings{job="pghad",instance="b",code="candidates",name="b",scope="demo"}: 0*296
  pghad_health_warnings{job="pghad",instance="b",code="cannot_start",name="b",scope="demo"}: 0*296
  pghad_health_warnings{job="pghad",instance="b",code="config_differs",name="b",scope="demo"}: 0*296
  pghad_health_warnings{job="pghad",instance="b",code="consumers_stalled",name="b",scope="demo"}: 0*296
  pghad_health_warnings{job="pghad",instance="b",code="logical_slot",name="b",scope="demo"}: 0*296
  pghad_health_warnings{job="pghad",instance="b",code="logical_slots_lost",name="b",scope="demo"}: 0*296
  pghad_health_warnings{job="pghad",instance="b",code="maintenance",name="b",scope="demo"}: 0*296
  pghad_health_warnings{job="pghad",instance="b",code="no_writes",name="b",scope="demo"}: 0*296
  pghad_health_warnings{job="pghad",instance="b",code="node_down",name="b",scope="demo"}: 0*63 1*8 0*189 1*36
  pghad_health_warnings{job="pghad",instance="b",code="preserved",name="b",scope="demo"}: 0*296
  pghad_health_warnings{job="pghad",instance="b",code="replaced_binaries",name="b",scope="demo"}: 0*296
  pghad_health_warnings{job="pghad",instance="b",code="replay_lag",name="b",scope="demo"}: 0*296
  pghad_health_warnings{job="pghad",instance="b",code="standbys",name="b",scope="demo"}: 0*63 1*8 0*17 1*21 0*151 1*36
  pghad_health_warnings{job="pghad",instance="b",code="store",name="b",scope="demo"}: 0*296
  pghad_health_warnings{job="pghad",instance="b",code="store_member_down",name="b",scope="demo"}: 0*220 1*9 0*67
  pghad_health_warnings{job="pghad",instance="b",code="store_members",name="b",scope="demo"}: 0*296
  pghad_health_warnings{job="pghad",instance="b",code="store_read_only",name="b",scope="demo"}: 0*296
  pghad_health_warnings{job="pghad",instance="b",code="stray",name="b",scope="demo"}: 0*296
  pghad_health_warnings{job="pghad",instance="b",code="strict_off",name="b",scope="demo"}: 0*296
  pghad_health_warnings{job="pghad",instance="b",code="subscription",name="b",scope="demo"}: 0*296
  pghad_health_warnings{job="pghad",instance="b",code="synchronous_commit",name="b",scope="demo"}: 0*296
  pghad_health_warnings{job="pghad",instance="b",code="unfit",name="b",scope="demo"}: 0*88 1*21 0*187
  pghad_health_warnings{job="pghad",instance="b",code="witness_full",name="b",scope="demo"}: 0*296
  pghad_health_warnings{job="pghad",instance="b",code="wraparound",name="b",scope="demo"}: 0*296
  pghad_health_warnings{job="pghad",instance="b",code="zones",name="b",scope="demo"}: 0*296
  pghad_health_warnings{job="pghad",instance="c",code="archive",name="c",scope="demo"}: 0*296
  pghad_health_warnings{job="pghad",instance="c",code="at_risk",name="c",scope="demo"}: 0*296
  pghad_health_warnings{job="pghad",instance="c",code="candidates",name="c",scope="demo"}: 0*296
  pghad_health_warnings{job="pghad",instance="c",code="cannot_start",name="c",scope="demo"}: 0*296
  pghad_health_warnings{job="pghad",instance="c",code="config_differs",name="c",scope="demo"}: 0*296
  pghad_health_warnings{job="pghad",instance="c",code="consumers_stalled",name="c",scope="demo"}: 0*296
  pghad_health_warnings{job="pghad",instance="c",code="logical_slot",name="c",scope="demo"}: 0*296
  pghad_health_warnings{job="pghad",instance="c",code="logical_slots_lost",name="c",scope="demo"}: 0*296
  pghad_health_warnings{job="pghad",instance="c",code="maintenance",name="c",scope="demo"}: 0*296
  pghad_health_warnings{job="pghad",instance="c",code="no_writes",name="c",scope="demo"}: 0*217 1*13 0*66
  pghad_health_warnings{job="pghad",instance="c",code="node_down",name="c",scope="demo"}: 0*63 1*8 0*189 1*36
  pghad_health_warnings{job="pghad",instance="c",code="preserved",name="c",scope="demo"}: 0*296
  pghad_health_warnings{job="pghad",instance="c",code="replaced_binaries",name="c",scope="demo"}: 0*296
  pghad_health_warnings{job="pghad",instance="c",code="replay_lag",name="c",scope="demo"}: 0*296
  pghad_health_warnings{job="pghad",instance="c",code="standbys",name="c",scope="demo"}: 0*63 1*8 0*17 1*21 0*151 1*36
  pghad_health_warnings{job="pghad",instance="c",code="store",name="c",scope="demo"}: 0*296
  pghad_health_warnings{job="pghad",instance="c",code="store_member_down",name="c",scope="demo"}: 0*296
  pghad_health_warnings{job="pghad",instance="c",code="store_members",name="c",scope="demo"}: 0*296
  pghad_health_warnings{job="pghad",instance="c",code="store_read_only",name="c",scope="demo"}: 0*296
  pghad_health_warnings{job="pghad",instance="c",code="stray",name="c",scope="demo"}: 0*296
  pghad_health_warnings{job="pghad",instance="c",code="strict_off",name="c",scope="demo"}: 0*296
  pghad_health_warnings{job="pghad",instance="c",code="subscription",name="c",scope="demo"}: 0*296
  pghad_health_warnings{job="pghad",instance="c",code="synchronous_commit",name="c",scope="demo"}: 0*296
  pghad_health_warnings{job="pghad",instance="c",code="unfit",name="c",scope="demo"}: 0*88 1*21 0*187
  pghad_health_warnings{job="pghad",instance="c",code="witness_full",name="c",scope="demo"}: 0*296
  pghad_health_warnings{job="pghad",instance="c",code="wraparound",name="c",scope="demo"}: 0*296
  pghad_health_warnings{job="pghad",instance="c",code="zones",name="c",scope="demo"}: 0*296
  pghad_hung{job="pghad",instance="a",name="a",scope="demo"}: 0*295 1*1
  pghad_hung{job="pghad",instance="b",name="b",scope="demo"}: 0*296
  pghad_hung{job="pghad",instance="c",name="c",scope="demo"}: 0*296
  pghad_member_replay_lag_bytes{job="pghad",instance="b",member="a",name="b",scope="demo"}: 0*63 _*7 0*190 _*36
  pghad_member_replay_lag_bytes{job="pghad",instance="b",member="c",name="b",scope="demo"}: 0*296
  pghad_multixact_age{job="pghad",instance="b",name="b",scope="demo"}: 0*296
  pghad_outage_duration_seconds_count{job="pghad",instance="a",cause="failover",name="a",scope="demo"}: 0*296
  pghad_outage_duration_seconds_count{job="pghad",instance="a",cause="operator",name="a",scope="demo"}: 0*296
  pghad_outage_duration_seconds_count{job="pghad",instance="a",cause="promoted",name="a",scope="demo"}: 0*296
  pghad_outage_duration_seconds_count{job="pghad",instance="a",cause="restart",name="a",scope="demo"}: 0*296
  pghad_outage_duration_seconds_count{job="pghad",instance="a",cause="stall",name="a",scope="demo"}: 0*296
  pghad_outage_duration_seconds_count{job="pghad",instance="a",cause="switchover",name="a",scope="demo"}: 0*296
  pghad_outage_duration_seconds_count{job="pghad",instance="b",cause="failover",name="b",scope="demo"}: 0*296
  pghad_outage_duration_seconds_count{job="pghad",instance="b",cause="operator",name="b",scope="demo"}: 0*296
  pghad_outage_duration_seconds_count{job="pghad",instance="b",cause="promoted",name="b",scope="demo"}: 0*296
  pghad_outage_duration_seconds_count{job="pghad",instance="b",cause="restart",name="b",scope="demo"}: 0*296
  pghad_outage_duration_seconds_count{job="pghad",instance="b",cause="stall",name="b",scope="demo"}: 0*296
  pghad_outage_duration_seconds_count{job="pghad",instance="b",cause="switchover",name="b",scope="demo"}: 1*296
  pghad_outage_duration_seconds_count{job="pghad",instance="c",cause="failover",name="c",scope="demo"}: 0*296
  pghad_outage_duration_seconds_count{job="pghad",instance="c",cause="operator",name="c",scope="demo"}: 0*296
  pghad_outage_duration_seconds_count{job="pghad",instance="c",cause="promoted",name="c",scope="demo"}: 0*296
  pghad_outage_duration_seconds_count{job="pghad",instance="c",cause="restart",name="c",scope="demo"}: 0*296
  pghad_outage_duration_seconds_count{job="pghad",instance="c",cause="stall",name="c",scope="demo"}: 0*296
  pghad_outage_duration_seconds_count{job="pghad",instance="c",cause="switchover",name="c",scope="demo"}: 0*296
  pghad_postgres_starts_total{job="pghad",instance="a",name="a",scope="demo"}: 1*296
  pghad_postgres_starts_total{job="pghad",instance="b",name="b",scope="demo"}: 1*296
  pghad_postgres_starts_total{job="pghad",instance="c",name="c",scope="demo"}: 1*296
  pghad_quorum_acks_missing{job="pghad",instance="b",name="b",scope="demo"}: 0*296
  pghad_replay_behind{job="pghad",instance="a",name="a",scope="demo"}: 0*296
  pghad_replay_behind{job="pghad",instance="b",name="b",scope="demo"}: 0*296
  pghad_replay_behind{job="pghad",instance="c",name="c",scope="demo"}: 0*296
  pghad_replay_delayed{job="pghad",instance="a",name="a",scope="demo"}: 0*296
  pghad_replay_delayed{job="pghad",instance="b",name="b",scope="demo"}: 0*296
  pghad_replay_delayed{job="pghad",instance="c",name="c",scope="demo"}: 0*296
  pghad_slot_retained_wal_bytes{job="pghad",instance="a",name="a",scope="demo",slot="pghad__archive"}: 0*5 1.6e+07*1 0*57 _*7 0*1 1.6e+07*1 0*1 1.6e+07*1 0*222
  pghad_slot_retained_wal_bytes{job="pghad",instance="a",name="a",scope="demo",slot="pghad_b"}: 0*5 1.6e+07*1 0*57 _*7 0*1 1.6e+07*1 0*1 1.6e+07*1 0*222
  pghad_slot_retained_wal_bytes{job="pghad",instance="a",name="a",scope="demo",slot="pghad_c"}: 0*5 1.6e+07*1 0*57 _*7 0*1 1.6e+07*1 0*1 1.6e+07*1 0*222
  pghad_slot_retained_wal_bytes{job="pghad",instance="b",name="b",scope="demo",slot="pghad__archive"}: 0*296
  pghad_slot_retained_wal_bytes{job="pghad",instance="b",name="b",scope="demo",slot="pghad_a"}: 0*296
  pghad_slot_retained_wal_bytes{job="pghad",instance="b",name="b",scope="demo",slot="pghad_c"}: 0*296
  pghad_slot_retained_wal_bytes{job="pghad",instance="c",name="c",scope="demo",slot="pghad__archive"}: 0*5 1.6e+07*1 0*65 1.6e+07*1 0*1 1.6e+07*1 0*1 1.6e+07*1 0*220
  pghad_slot_retained_wal_bytes{job="pghad",instance="c",name="c",scope="demo",slot="pghad_a"}: 0*5 1.6e+07*1 0*65 1.6e+07*1 0*1 1.6e+07*1 0*1 1.6e+07*1 0*220
  pghad_slot_retained_wal_bytes{job="pghad",instance="c",name="c",scope="demo",slot="pghad_b"}: 0*5 1.6e+07*1 0*65 1.6e+07*1 0*1 1.6e+07*1 0*1 1.6e+07*1 0*220
  pghad_warnings{job="pghad",instance="a",name="a",scope="demo"}: 0*88 1*21 0*187
  pghad_warnings{job="pghad",instance="b",name="b",scope="demo"}: 0*296
  pghad_warnings{job="pghad",instance="c",name="c",scope="demo"}: 0*296
  pghad_writes_refused{job="pghad",instance="a",name="a",scope="demo"}: 0*296
  pghad_writes_refused{job="pghad",instance="b",name="b",scope="demo"}: 0*296
  pghad_writes_refused{job="pghad",instance="c",name="c",scope="demo"}: 0*296
  pghad_xid_age{job="pghad",instance="b",name="b",scope="demo"}: 0*296
  up{job="pghad",instance="a"}: 1*296
  up{job="pghad",instance="b"}: 1*296
  up{job="pghad",instance="c"}: 1*296
