# Written by TestRecordAlerts with -store-series. See alerts_series_test.go for the format.
episodes:
- name: cascading replica
  minutes: 20
  first: 1
  last: 72
- name: delayed replica
  minutes: 20
  first: 72
  last: 126
- name: switchover with a delayed replica
  minutes: 20
  first: 126
  last: 186
- name: stuck replay
  minutes: 20
  fires: [PghadReplicaLag, PghadReplayBehind]
  first: 186
  last: 238
- name: crashing replica
  minutes: 20
  fires: [PghadRestarts]
  first: 238
  last: 255
- name: forgotten slot
  minutes: 20
  fires: [PghadSlotKeepsWAL]
  first: 255
  last: 265
series:
  patroni_dcs_last_seen{job="pghad",instance="a",name="a",scope="demo"}: 0*13 -5*3 0*3 -5*1 0*4 -5*1 0*19 -5*1 0*9 -5*1 0*19 -5*1 0*34 -5*1 0*9 -5*2 0*8 -5*1 0*136
  patroni_dcs_last_seen{job="pghad",instance="b",name="b",scope="demo"}: 0*13 -5*3 0*133 -5*1 0*24 -5*1 0*14 -5*1 0*9 -5*2 0*65
  patroni_dcs_last_seen{job="pghad",instance="c",name="c",scope="demo"}: 0*266
  patroni_dcs_last_seen{job="pghad",instance="d",name="d",scope="demo"}: 0*77 _*1 -1.8e+09*2 0*186
  patroni_is_paused{job="pghad",instance="a",name="a",scope="demo"}: 0*266
  patroni_is_paused{job="pghad",instance="b",name="b",scope="demo"}: 0*266
  patroni_is_paused{job="pghad",instance="c",name="c",scope="demo"}: 0*266
  patroni_is_paused{job="pghad",instance="d",name="d",scope="demo"}: 0*77 _*1 0*188
  patroni_postgres_state{job="pghad",instance="a",name="a",scope="demo"}: 5*139 11*1 12*2 5*124
  patroni_postgres_state{job="pghad",instance="b",name="b",scope="demo"}: 5*266
  patroni_postgres_state{job="pghad",instance="c",name="c",scope="demo"}: 5*243 -1*1 14*1 5*4 14*1 5*2 14*1 5*13
  patroni_postgres_state{job="pghad",instance="d",name="d",scope="demo"}: 5*77 _*1 -1*2 12*1 5*185
  patroni_postgres_streaming{job="pghad",instance="a",name="a",scope="demo"}: 0*142 1*124
  patroni_postgres_streaming{job="pghad",instance="b",name="b",scope="demo"}: 1*140 0*126
  patroni_postgres_streaming{job="pghad",instance="c",name="c",scope="demo"}: 1*140 0*1 1*102 0*2 1*4 0*1 1*2 0*1 1*13
  patroni_postgres_streaming{job="pghad",instance="d",name="d",scope="demo"}: 1*77 _*1 0*3 1*59 0*126
  patroni_primary{job="pghad",instance="a",name="a",scope="demo"}: 1*139 0*127
  patroni_primary{job="pghad",instance="b",name="b",scope="demo"}: 0*140 1*126
  patroni_primary{job="pghad",instance="c",name="c",scope="demo"}: 0*266
  patroni_primary{job="pghad",instance="d",name="d",scope="demo"}: 0*77 _*1 0*188
  patroni_replica{job="pghad",instance="a",name="a",scope="demo"}: 0*139 1*127
  patroni_replica{job="pghad",instance="b",name="b",scope="demo"}: 1*140 0*126
  patroni_replica{job="pghad",instance="c",name="c",scope="demo"}: 1*266
  patroni_replica{job="pghad",instance="d",name="d",scope="demo"}: 1*77 _*1 1*188
  patroni_standby_leader{job="pghad",instance="a",name="a",scope="demo"}: 0*266
  patroni_standby_leader{job="pghad",instance="b",name="b",scope="demo"}: 0*266
  patroni_standby_leader{job="pghad",instance="c",name="c",scope="demo"}: 0*266
  patroni_standby_leader{job="pghad",instance="d",name="d",scope="demo"}: 0*77 _*1 0*188
  pghad_canceled_commits_protected{job="pghad",instance="a",name="a",scope="demo"}: 1*139 _*3 1*124
  pghad_canceled_commits_protected{job="pghad",instance="b",name="b",scope="demo"}: 1*266
  pghad_canceled_commits_protected{job="pghad",instance="c",name="c",scope="demo"}: 1*243 _*2 1*4 _*1 1*2 _*1 1*13
  pghad_canceled_commits_protected{job="pghad",instance="d",name="d",scope="demo"}: 1*77 _*4 1*185
  pghad_disk_full{job="pghad",instance="a",name="a",scope="demo"}: 0*266
  pghad_disk_full{job="pghad",instance="b",name="b",scope="demo"}: 0*266
  pghad_disk_full{job="pghad",instance="c",name="c",scope="demo"}: 0*266
  pghad_disk_full{job="pghad",instance="d",name="d",scope="demo"}: 0*77 _*1 0*188
  pghad_health_warnings{job="pghad",instance="a",code="archive",name="a",scope="demo"}: 0*266
  pghad_health_warnings{job="pghad",instance="a",code="at_risk",name="a",scope="demo"}: 0*266
  pghad_health_warnings{job="pghad",instance="a",code="candidates",name="a",scope="demo"}: 0*266
  pghad_health_warnings{job="pghad",instance="a",code="cannot_start",name="a",scope="demo"}: 0*266
  pghad_health_warnings{job="pghad",instance="a",code="config_differs",name="a",scope="demo"}: 0*266
  pghad_health_warnings{job="pghad",instance="a",code="consumers_stalled",name="a",scope="demo"}: 0*266
  pghad_health_warnings{job="pghad",instance="a",code="logical_slot",name="a",scope="demo"}: 0*266
  pghad_health_warnings{job="pghad",instance="a",code="logical_slots_lost",name="a",scope="demo"}: 0*266
  pghad_health_warnings{job="pghad",instance="a",code="maintenance",name="a",scope="demo"}: 0*266
  pghad_health_warnings{job="pghad",instance="a",code="no_writes",name="a",scope="demo"}: 0*139 1*3 0*124
  pghad_health_warnings{job="pghad",instance="a",code="node_down",name="a",scope="demo"}: 0*77 1*6 0*59 2*1 1*99 2*11 1*13
  pghad_health_warnings{job="pghad",instance="a",code="preserved",name="a",scope="demo"}: 0*266
  pghad_health_warnings{job="pghad",instance="a",code="replaced_binaries",name="a",scope="demo"}: 0*266
  pghad_health_warnings{job="pghad",instance="a",code="replay_lag",name="a",scope="demo"}: 0*238 1*5 0*23
  pghad_health_warnings{job="pghad",instance="a",code="standbys",name="a",scope="demo"}: 0*142 1*1 0*99 1*11 0*13
  pghad_health_warnings{job="pghad",instance="a",code="store",name="a",scope="demo"}: 0*266
  pghad_health_warnings{job="pghad",instance="a",code="store_member_down",name="a",scope="demo"}: 0*266
  pghad_health_warnings{job="pghad",instance="a",code="store_members",name="a",scope="demo"}: 0*266
  pghad_health_warnings{job="pghad",instance="a",code="store_read_only",name="a",scope="demo"}: 0*266
  pghad_health_warnings{job="pghad",instance="a",code="stray",name="a",scope="demo"}: 0*266
  pghad_health_warnings{job="pghad",instance="a",code="strict_off",name="a",scope="demo"}: 0*266
  pghad_health_warnings{job="pghad",instance="a",code="subscription",name="a",scope="demo"}: 0*266
  pghad_health_warnings{job="pghad",instance="a",code="synchronous_commit",name="a",scope="demo"}: 0*266
  pghad_health_warnings{job="pghad",instance="a",code="unfit",name="a",scope="demo"}: 0*83 1*5 0*178
  pghad_health_warnings{job="pghad",instance="a",code="witness_full",name="a",scope="demo"}: 0*266
  pghad_health_warnings{job="pghad",instance="a",code="wraparound",name="a",scope="demo"}: 0*266
  pghad_health_warnings{job="pghad",instance="a",code="zones",name="a",scope="demo"}: 0*266
  pghad_health_warnings{job="pghad",instance="b",code="archive",name="b",scope="demo"}: 0*266
  pghad_health_warnings{job="pghad",instance="b",code="at_risk",name="b",scope="demo"}: 0*266
  pghad_health_warnings{job="pghad",instance="b",code="candidates",name="b",scope="demo"}: 0*266
  pghad_health_warnings{job="pghad",instance="b",code="cannot_start",name="b",scope="demo"}: 0*266
  pghad_health_warnings{job="pghad",instance="b",code="config_differs",name="b",scope="demo"}: 0*266
  pghad_health_warnings{job="pghad",instance="b",code="consumers_stalled",name="b",scope="demo"}: 0*266
  pghad_health_warnings{job="pghad",instance="b",code="logical_slot",name="b",scope="demo"}: 0*266
  pghad_health_warnings{job="pghad",instance="b",code="logical_slots_lost",name="b",scope="demo"}: 0*266
  pghad_health_warnings{job="pghad",instance="b",code="maintenance",name="b",scope="demo"}: 0*266
  pghad_health_warnings{job="pghad",instance="b",code="no_writes",name="b",scope="demo"}: 0*139 1*2 0*125
  pghad_health_warnings{job="pghad",instance="b",code="node_down",name="b",scope="demo"}: 0*77 1*6 0*58 2*2 1*99 2*11 1*13
  pghad_health_warnings{job="pghad",instance="b",code="preserved",name="b",scope="demo"}: 0*266
  pghad_health_warnings{job="pghad",instance="b",code="replaced_binaries",name="b",scope="demo"}: 0*266
  pghad_health_warnings{job="pghad",instance="b",code="replay_lag",name="b",scope="demo"}: 0*238 1*5 0*23
  pghad_health_warnings{job="pghad",instance="b",code="standbys",name="b",scope="demo"}: 0*141 1*2 0*99 1*11 0*13
  pghad_health_warnings{job="pghad",instance="b",code="store",name="b",scope="demo"}: 0*266
  pghad_health_warnings{job="pghad",instance="b",code="store_member_down",name="b",scope="demo"}: 0*266
  pghad_health_warnings{job="pghad",instance="b",code="store_members",name="b",scope="demo"}: 0*266
  pghad_health_warnings{job="pghad",instance="b",code="store_read_only",name="b",scope="demo"}: 0*266
  pghad_health_warnings{job="pghad",instance="b",code="stray",name="b",scope="demo"}: 0*266
  pghad_health_warnings{job="pghad",instance="b",code="strict_off",name="b",scope="demo"}: 0*266
  pghad_health_warnings{job="pghad",instance="b",code="subscription",name="b",scope="demo"}: 0*266
  pghad_health_warnings{job="pghad",instance="b",code="synchronous_commit",name="b",scope="demo"}: 0*266
  pghad_health_warnings{job="pghad",instance="b",code="unfit",name="b",scope="demo"}: 0*83 1*5 0*178
  pghad_health_warnings{job="pghad",instance="b",code="witness_full",name="b",scope="demo"}: 0*266
  pghad_health_warnings{job="pghad",instance="b",code="wraparound",name="b",scope="demo"}: 0*266
  pghad_health_warnings{job="pghad",instance="b",code="zones",name="b",scope="demo"}: 0*266
  pghad_health_warnings{job="pghad",instance="c",code="archive",name="c",scope="demo"}: 0*266
  pghad_health_warnings{job="pghad",instance="c",code="at_risk",name="c",scope="demo"}: 0*266
  pghad_health_warnings{job="pghad",instance="c",code="candidates",name="c",scope="demo"}: 0*266
  pghad_health_warnings{job="pghad",instance="c",code="cannot_start",name="c",scope="demo"}: 0*266
  pghad_health_warnings{job="pghad",instance="c",code="config_differs",name="c",scope="demo"}: 0*266
  pghad_health_warnings{job="pghad",instance="c",code="consumers_stalled",name="c",scope="demo"}: 0*266
  pghad_health_warnings{job="pghad",instance="c",code="logical_slot",name="c",scope="demo"}: 0*266
  pghad_health_warnings{job="pghad",instance="c",code="logical_slots_lost",name="c",scope="demo"}: 0*266
  pghad_health_warnings{job="pghad",instance="c",code="maintenance",name="c",scope="demo"}: 0*266
  pghad_health_warnings{job="pghad",instance="c",code="no_writes",name="c",scope="demo"}: 0*139 1*3 0*124
  pghad_health_warnings{job="pghad",instance="c",code="node_down",name="c",scope="demo"}: 0*77 1*4 0*61 1*101 2*10 1*13
  pghad_health_warnings{job="pghad",instance="c",code="preserved",name="c",scope="demo"}: 0*266
  pghad_health_warnings{job="pghad",instance="c",code="replaced_binaries",name="c",scope="demo"}: 0*266
  pghad_health_warnings{job="pghad",instance="c",code="replay_lag",name="c",scope="demo"}: 0*238 1*6 0*22
  pghad_health_warnings{job="pghad",instance="c",code="standbys",name="c",scope="demo"}: 0*243 1*10 0*13
  pghad_health_warnings{job="pghad",instance="c",code="store",name="c",scope="demo"}: 0*266
  pghad_health_warnings{job="pghad",instance="c",code="store_member_down",name="c",scope="demo"}: 0*266
  pghad_health_warnings{job="pghad",instance="c",code="store_members",name="c",scope="demo"}: 0*266
  pghad_health_warnings{job="pghad",instance="c",code="store_read_only",name="c",scope="demo"}: 0*266
  pghad_health_warnings{job="pghad",instance="c",code="stray",name="c",scope="demo"}: 0*266
  pghad_health_warnings{job="pghad",instance="c",code="strict_off",name="c",scope="demo"}: 0*266
  pghad_health_warnings{job="pghad",instance="c",code="subscription",name="c",scope="demo"}: 0*266
  pghad_health_warnings{job="pghad",instance="c",code="synchronous_commit",name="c",scope="demo"}: 0*266
  pghad_health_warnings{job="pghad",instance="c",code="unfit",name="c",scope="demo"}: 0*81 1*6 0*179
  pghad_health_warnings{job="pghad",instance="c",code="witness_full",name="c",scope="demo"}: 0*266
  pghad_health_warnings{job="pghad",instance="c",code="wraparound",name="c",scope="demo"}: 0*266
  pghad_health_warnings{job="pghad",instance="c",code="zones",name="c",scope="demo"}: 0*266
  pghad_health_warnings{job="pghad",instance="d",code="archive",name="d",scope="demo"}: 0*77 _*3 0*186
  pghad_health_warnings{job="pghad",instance="d",code="at_risk",name="d",scope="demo"}: 0*77 _*3 0*186
  pghad_health_warnings{job="pghad",instance="d",code="candidates",name="d",scope="demo"}: 0*77 _*3 0*186
  pghad_health_warnings{job="pghad",instance="d",code="cannot_start",name="d",scope="demo"}: 0*77 _*3 0*186
  pghad_health_warnings{job="pghad",instance="d",code="config_differs",name="d",scope="demo"}: 0*77 _*3 0*186
  pghad_health_warnings{job="pghad",instance="d",code="consumers_stalled",name="d",scope="demo"}: 0*77 _*3 0*186
  pghad_health_warnings{job="pghad",instance="d",code="logical_slot",name="d",scope="demo"}: 0*77 _*3 0*186
  pghad_health_warnings{job="pghad",instance="d",code="logical_slots_lost",name="d",scope="demo"}: 0*77 _*3 0*186
  pghad_health_warnings{job="pghad",instance="d",code="maintenance",name="d",scope="demo"}: 0*77 _*3 0*186
  pghad_health_warnings{job="pghad",instance="d",code="no_writes",name="d",scope="demo"}: 0*77 _*3 0*59 1*3 0*124
  pghad_health_warnings{job="pghad",instance="d",code="node_down",name="d",scope="demo"}: 0*77 _*3 1*7 0*55 2*1 1*99 2*11 1*13
  pghad_health_warnings{job="pghad",instance="d",code="preserved",name="d",scope="demo"}: 0*77 _*3 0*186
  pghad_health_warnings{job="pghad",instance="d",code="replaced_binaries",name="d",scope="demo"}: 0*77 _*3 0*186
  pghad_health_warnings{job="pghad",instance="d",code="replay_lag",name="d",scope="demo"}: 0*77 _*3 0*158 1*6 0*22
  pghad_health_warnings{job="pghad",instance="d",code="standbys",name="d",scope="demo"}: 0*77 _*3 0*62 1*1 0*99 1*11 0*13
  pghad_health_warnings{job="pghad",instance="d",code="store",name="d",scope="demo"}: 0*77 _*3 0*186
  pghad_health_warnings{job="pghad",instance="d",code="store_member_down",name="d",scope="demo"}: 0*77 _*3 0*186
  pghad_health_warnings{job="pghad",instance="d",code="store_members",name="d",scope="demo"}: 0*77 _*3 0*186
  pghad_health_warnings{job="pghad",instance="d",code="store_read_only",name="d",scope="demo"}: 0*77 _*3 0*186
  pghad_health_warnings{job="pghad",instance="d",code="stray",name="d",scope="demo"}: 0*77 _*3 0*186
  pghad_health_warnings{job="pghad",instance="d",code="strict_off",name="d",scope="demo"}: 0*77 _*3 0*186
  pghad_health_warnings{job="pghad",instance="d",code="subscription",name="d",scope="demo"}: 0*77 _*3 0*186
  pghad_health_warnings{job="pghad",instance="d",code="synchronous_commit",name="d",scope="demo"}: 0*77 _*3 0*186
  pghad_health_warnings{job="pghad",instance="d",code="unfit",name="d",scope="demo"}: 0*2 1*1 0*74 _*3 0*186
  pghad_health_warnings{job="pghad",instance="d",code="witness_full",name="d",scope="demo"}: 0*77 _*3 0*186
  pghad_health_warnings{job="pghad",instance="d",code="wraparound",name="d",scope="demo"}: 0*77 _*3 0*186
  pghad_health_warnings{job="pghad",instance="d",code="zones",name="d",scope="demo"}: 0*77 _*3 0*186
  pghad_hung{job="pghad",instance="a",name="a",scope="demo"}: 0*266
  pghad_hung{job="pghad",instance="b",name="b",scope="demo"}: 0*266
  pghad_hung{job="pghad",instance="c",name="c",scope="demo"}: 0*266
  pghad_hung{job="pghad",instance="d",name="d",scope="demo"}: 0*77 _*1 0*188
  pghad_member_replay_lag_bytes{job="pghad",instance="a",member="b",name="a",scope="demo"}: 0*139 _*127
  pghad_member_replay_lag_bytes{job="pghad",instance="a",member="c",name="a",scope="demo"}: 0*139 _*127
  pghad_member_replay_lag_bytes{job="pghad",instance="a",member="d",name="a",scope="demo"}: 0*77 _*4 1.6e+07*2 4.9e+07*2 1.3e+08*2 1.7e+08*1 3.4e+08*51 _*127
  pghad_member_replay_lag_bytes{job="pghad",instance="b",member="a",name="b",scope="demo"}: _*142 0*57 1.6e+07*2 0*59 1.6e+07*1 0*5
  pghad_member_replay_lag_bytes{job="pghad",instance="b",member="c",name="b",scope="demo"}: _*140 0*59 3.3e+07*2 1.5e+08*1 3.4e+08*40 _*2 0*1 _*1 0*1 _*4 0*9 1.6e+07*1 0*5
  pghad_member_replay_lag_bytes{job="pghad",instance="b",member="d",name="b",scope="demo"}: _*140 3.4e+08*59 3.7e+08*2 4.9e+08*1 6.7e+08*56 7e+08*1 8.6e+08*1 9.4e+08*1 9.9e+08*1 1e+09*4
  pghad_multixact_age{job="pghad",instance="a",name="a",scope="demo"}: 0*139 _*127
  pghad_multixact_age{job="pghad",instance="b",name="b",scope="demo"}: _*140 0*126
  pghad_outage_duration_seconds_count{job="pghad",instance="a",cause="failover",name="a",scope="demo"}: 0*266
  pghad_outage_duration_seconds_count{job="pghad",instance="a",cause="operator",name="a",scope="demo"}: 0*266
  pghad_outage_duration_seconds_count{job="pghad",instance="a",cause="promoted",name="a",scope="demo"}: 0*266
  pghad_outage_duration_seconds_count{job="pghad",instance="a",cause="restart",name="a",scope="demo"}: 0*266
  pghad_outage_duration_seconds_count{job="pghad",instance="a",cause="stall",name="a",scope="demo"}: 0*266
  pghad_outage_duration_seconds_count{job="pghad",instance="a",cause="switchover",name="a",scope="demo"}: 0*266
  pghad_outage_duration_seconds_count{job="pghad",instance="b",cause="failover",name="b",scope="demo"}: 0*266
  pghad_outage_duration_seconds_count{job="pghad",instance="b",cause="operator",name="b",scope="demo"}: 0*266
  pghad_outage_duration_seconds_count{job="pghad",instance="b",cause="promoted",name="b",scope="demo"}: 0*266
  pghad_outage_duration_seconds_count{job="pghad",instance="b",cause="restart",name="b",scope="demo"}: 0*266
  pghad_outage_duration_seconds_count{job="pghad",instance="b",cause="stall",name="b",scope="demo"}: 0*266
  pghad_outage_duration_seconds_count{job="pghad",instance="b",cause="switchover",name="b",scope="demo"}: 0*141 1*125
  pghad_outage_duration_seconds_count{job="pghad",instance="c",cause="failover",name="c",scope="demo"}: 0*266
  pghad_outage_duration_seconds_count{job="pghad",instance="c",cause="operator",name="c",scope="demo"}: 0*266
  pghad_outage_duration_seconds_count{job="pghad",instance="c",cause="promoted",name="c",scope="demo"}: 0*266
  pghad_outage_duration_seconds_count{job="pghad",instance="c",cause="restart",name="c",scope="demo"}: 0*266
  pghad_outage_duration_seconds_count{job="pghad",instance="c",cause="stall",name="c",scope="demo"}: 0*266
  pghad_outage_duration_seconds_count{job="pghad",instance="c",cause="switchover",name="c",scope="demo"}: 0*266
  pghad_outage_duration_seconds_count{job="pghad",instance="d",cause="failover",name="d",scope="demo"}: 0*77 _*1 0*188
  pghad_outage_duration_seconds_count{job="pghad",instance="d",cause="operator",name="d",scope="demo"}: 0*77 _*1 0*188
  pghad_outage_duration_seconds_count{job="pghad",instance="d",cause="promoted",name="d",scope="demo"}: 0*77 _*1 0*188
  pghad_outage_duration_seconds_count{job="pghad",instance="d",cause="restart",name="d",scope="demo"}: 0*77 _*1 0*188
  pghad_outage_duration_seconds_count{job="pghad",instance="d",cause="stall",name="d",scope="demo"}: 0*77 _*1 0*188
  pghad_outage_duration_seconds_count{job="pghad",instance="d",cause="switchover",name="d",scope="demo"}: 0*77 _*1 0*188
  pghad_postgres_starts_total{job="pghad",instance="a",name="a",scope="demo"}: 1*141 2*125
  pghad_postgres_starts_total{job="pghad",instance="b",name="b",scope="demo"}: 1*266
  pghad_postgres_starts_total{job="pghad",instance="c",name="c",scope="demo"}: 1*242 2*1 3*2 4*2 5*2 6*1 7*2 8*14
  pghad_postgres_starts_total{job="pghad",instance="d",name="d",scope="demo"}: 1*2 0*75 _*1 1*188
  pghad_quorum_acks_missing{job="pghad",instance="a",name="a",scope="demo"}: 0*139 _*127
  pghad_quorum_acks_missing{job="pghad",instance="b",name="b",scope="demo"}: _*140 1*1 0*125
  pghad_replay_behind{job="pghad",instance="a",name="a",scope="demo"}: 0*266
  pghad_replay_behind{job="pghad",instance="b",name="b",scope="demo"}: 0*266
  pghad_replay_behind{job="pghad",instance="c",name="c",scope="demo"}: 0*238 1*6 0*22
  pghad_replay_behind{job="pghad",instance="d",name="d",scope="demo"}: 0*77 _*1 0*188
  pghad_replay_delayed{job="pghad",instance="a",name="a",scope="demo"}: 0*266
  pghad_replay_delayed{job="pghad",instance="b",name="b",scope="demo"}: 0*266
  pghad_replay_delayed{job="pghad",instance="c",name="c",scope="demo"}: 0*266
  pghad_replay_delayed{job="pghad",instance="d",name="d",scope="demo"}: 0*77 _*1 0*3 1*185
  pghad_slot_retained_wal_bytes{job="pghad",instance="a",name="a",scope="demo",slot="pghad_b"}: 0*81 1.4e+07*2 0*56 _*3 0*55 6.7e+07*4 1.5e+08*1 3e+08*6 0*50 1.6e+07*1 1.5e+08*1 1.2e+08*1 1.2e+10*1 1.3e+10*2 0*2
  pghad_slot_retained_wal_bytes{job="pghad",instance="a",name="a",scope="demo",slot="pghad_c"}: 0*81 1.4e+07*2 0*56 _*3 0*55 6.7e+07*4 1.5e+08*1 2e+08*6 0*50 1.6e+07*1 1.5e+08*1 1.3e+08*1 1.3e+10*1 1.4e+10*2 0*2
  pghad_slot_retained_wal_bytes{job="pghad",instance="a",name="a",scope="demo",slot="pghad_d"}: 0*81 1e+07*2 0*56 _*3 0*55 6.7e+07*4 1.5e+08*1 3.4e+08*56 3.5e+08*1 4.9e+08*1 5.9e+08*1 4.2e+10*1 4.3e+10*4
  pghad_slot_retained_wal_bytes{job="pghad",instance="b",name="b",scope="demo",slot="forgotten"}: _*258 3.7e+08*1 5.2e+08*1 6e+08*1 4.2e+10*1 4.3e+10*4
  pghad_slot_retained_wal_bytes{job="pghad",instance="b",name="b",scope="demo",slot="pghad_a"}: 1.6e+07*2 0*79 3.3e+07*2 8.3e+07*2 1.2e+08*2 1.3e+08*1 2e+08*1 2.2e+08*2 0*108 1.5e+07*2 0*59 1.6e+07*1 0*5
  pghad_slot_retained_wal_bytes{job="pghad",instance="b",name="b",scope="demo",slot="pghad_c"}: 1.6e+07*2 0*79 3.3e+07*2 8.3e+07*2 1.2e+08*2 1.3e+08*1 2.3e+08*1 2.5e+08*2 0*108 1.6e+07*2 0*59 1.6e+07*1 0*5
  pghad_slot_retained_wal_bytes{job="pghad",instance="b",name="b",scope="demo",slot="pghad_d"}: 1.6e+07*2 0*79 3.3e+07*2 8.3e+07*2 1.2e+08*2 1.3e+08*1 2.5e+08*1 2.7e+08*2 0*108 3.3e+07*2 1.5e+08*1 3.4e+08*56 3.7e+08*1 5.2e+08*1 6e+08*1 4.2e+10*1 4.3e+10*4
  pghad_slot_retained_wal_bytes{job="pghad",instance="c",name="c",scope="demo",slot="pghad_a"}: 5e+07*2 0*79 3.3e+07*2 6.7e+07*2 1e+08*2 1.2e+08*1 1.7e+08*4 0*105 5e+07*2 1.3e+08*2 1.7e+08*1 3.4e+08*41 _*2 3.4e+08*4 _*1 3.4e+08*2 _*1 0*5 3.3e+07*1 1.7e+08*1 2.2e+08*1 1.8e+10*1 2e+10*2 0*2
  pghad_slot_retained_wal_bytes{job="pghad",instance="c",name="c",scope="demo",slot="pghad_b"}: 5e+07*2 0*79 4.9e+07*2 8.3e+07*2 1.2e+08*2 1.5e+08*1 2e+08*4 0*105 5e+07*2 1.3e+08*2 1.7e+08*1 3.4e+08*41 _*2 3.4e+08*4 _*1 3.4e+08*2 _*1 0*5 3.3e+07*1 1.8e+08*1 2.3e+08*1 1.9e+10*1 2.1e+10*2 0*2
  pghad_slot_retained_wal_bytes{job="pghad",instance="c",name="c",scope="demo",slot="pghad_d"}: 5e+07*2 0*79 4.9e+07*2 8.3e+07*2 1.2e+08*2 2.2e+08*1 2.7e+08*4 0*105 5e+07*2 1.3e+08*2 1.7e+08*1 3.4e+08*41 _*2 3.4e+08*4 _*1 3.4e+08*2 _*1 3.4e+08*5 3.7e+08*1 5.2e+08*1 5.7e+08*1 4.1e+10*1 4.3e+10*4
  pghad_slot_retained_wal_bytes{job="pghad",instance="d",name="d",scope="demo",slot="pghad_a"}: 0*77 _*4 0*6 2.8e+08*1 3.4e+08*173 2.1e+10*5
  pghad_slot_retained_wal_bytes{job="pghad",instance="d",name="d",scope="demo",slot="pghad_b"}: 0*77 _*4 0*6 2.8e+08*1 3.4e+08*173 2.1e+10*5
  pghad_slot_retained_wal_bytes{job="pghad",instance="d",name="d",scope="demo",slot="pghad_c"}: 0*77 _*4 0*6 2.8e+08*1 3.4e+08*173 2.1e+10*5
  pghad_warnings{job="pghad",instance="a",name="a",scope="demo"}: 0*266
  pghad_warnings{job="pghad",instance="b",name="b",scope="demo"}: 0*264 1*2
  pghad_warnings{job="pghad",instance="c",name="c",scope="demo"}: 0*244 1*1 0*21
  pghad_warnings{job="pghad",instance="d",name="d",scope="demo"}: 0*77 _*1 0*188
  pghad_writes_refused{job="pghad",instance="a",name="a",scope="demo"}: 0*266
  pghad_writes_refused{job="pghad",instance="b",name="b",scope="demo"}: 0*266
  pghad_writes_refused{job="pghad",instance="c",name="c",scope="demo"}: 0*266
  pghad_writes_refused{job="pghad",instance="d",name="d",scope="demo"}: 0*77 _*1 0*188
  pghad_xid_age{job="pghad",instance="a",name="a",scope="demo"}: 0*139 _*127
  pghad_xid_age{job="pghad",instance="b",name="b",scope="demo"}: _*140 0*126
  up{job="pghad",instance="a"}: 1*266
  up{job="pghad",instance="b"}: 1*266
  up{job="pghad",instance="c"}: 1*266
  up{job="pghad",instance="d"}: 1*77 0*1 1*188
