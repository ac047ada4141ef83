# Written by TestRecordAlerts with -store-series. See alerts_series_test.go for the format.
episodes:
- name: sync mode
  minutes: 20
  first: 1
  last: 41
- name: switchover in sync mode
  minutes: 20
  first: 41
  last: 48
- name: async mode
  minutes: 20
  first: 48
  last: 89
- name: switchover in async mode
  minutes: 20
  first: 89
  last: 96
- name: quorum mode
  minutes: 20
  first: 96
  last: 138
- name: switchover in quorum mode
  minutes: 20
  first: 138
  last: 148
- name: primary that has lost WAL
  minutes: 20
  fires: [PghadDataPreserved, PghadCommitsWait]
  first: 148
  last: 155
series:
  patroni_dcs_last_seen{job="pghad",instance="a",name="a",scope="demo"}: 0*156
  patroni_dcs_last_seen{job="pghad",instance="b",name="b",scope="demo"}: 0*156
  patroni_dcs_last_seen{job="pghad",instance="c",name="c",scope="demo"}: 0*156
  patroni_is_paused{job="pghad",instance="a",name="a",scope="demo"}: 0*150 1*6
  patroni_is_paused{job="pghad",instance="b",name="b",scope="demo"}: 0*149 1*7
  patroni_is_paused{job="pghad",instance="c",name="c",scope="demo"}: 0*149 1*7
  patroni_postgres_state{job="pghad",instance="a",name="a",scope="demo"}: 5*150 14*1 5*5
  patroni_postgres_state{job="pghad",instance="b",name="b",scope="demo"}: 5*91 12*1 5*64
  patroni_postgres_state{job="pghad",instance="c",name="c",scope="demo"}: 5*142 12*2 5*12
  patroni_postgres_streaming{job="pghad",instance="a",name="a",scope="demo"}: 0*43 1*99 0*14
  patroni_postgres_streaming{job="pghad",instance="b",name="b",scope="demo"}: 1*43 0*49 1*50 0*1 1*7 0*6
  patroni_postgres_streaming{job="pghad",instance="c",name="c",scope="demo"}: 1*91 0*53 1*6 0*6
  patroni_primary{job="pghad",instance="a",name="a",scope="demo"}: 1*42 0*101 1*7 0*1 1*5
  patroni_primary{job="pghad",instance="b",name="b",scope="demo"}: 0*43 1*48 0*65
  patroni_primary{job="pghad",instance="c",name="c",scope="demo"}: 0*91 1*51 0*14
  patroni_replica{job="pghad",instance="a",name="a",scope="demo"}: 0*43 1*100 0*7 1*1 0*5
  patroni_replica{job="pghad",instance="b",name="b",scope="demo"}: 1*43 0*48 1*65
  patroni_replica{job="pghad",instance="c",name="c",scope="demo"}: 1*91 0*51 1*14
  patroni_standby_leader{job="pghad",instance="a",name="a",scope="demo"}: 0*156
  patroni_standby_leader{job="pghad",instance="b",name="b",scope="demo"}: 0*156
  patroni_standby_leader{job="pghad",instance="c",name="c",scope="demo"}: 0*156
  pghad_canceled_commits_protected{job="pghad",instance="a",name="a",scope="demo"}: 1*150 _*1 0*5
  pghad_canceled_commits_protected{job="pghad",instance="b",name="b",scope="demo"}: 1*91 _*1 1*64
  pghad_canceled_commits_protected{job="pghad",instance="c",name="c",scope="demo"}: 1*142 _*2 1*12
  pghad_disk_full{job="pghad",instance="a",name="a",scope="demo"}: 0*156
  pghad_disk_full{job="pghad",instance="b",name="b",scope="demo"}: 0*156
  pghad_disk_full{job="pghad",instance="c",name="c",scope="demo"}: 0*156
  pghad_health_warnings{job="pghad",instance="a",code="archive",name="a",scope="demo"}: 0*156
  pghad_health_warnings{job="pghad",instance="a",code="at_risk",name="a",scope="demo"}: 0*156
  pghad_health_warnings{job="pghad",instance="a",code="candidates",name="a",scope="demo"}: 0*156
  pghad_health_warnings{job="pghad",instance="a",code="cannot_start",name="a",scope="demo"}: 0*156
  pghad_health_warnings{job="pghad",instance="a",code="config_differs",name="a",scope="demo"}: 0*156
  pghad_health_warnings{job="pghad",instance="a",code="consumers_stalled",name="a",scope="demo"}: 0*156
  pghad_health_warnings{job="pghad",instance="a",code="logical_slot",name="a",scope="demo"}: 0*156
  pghad_health_warnings{job="pghad",instance="a",code="logical_slots_lost",name="a",scope="demo"}: 0*156
  pghad_health_warnings{job="pghad",instance="a",code="maintenance",name="a",scope="demo"}: 0*156
  pghad_health_warnings{job="pghad",instance="a",code="no_writes",name="a",scope="demo"}: 0*91 1*1 0*50 1*2 0*6 1*6
  pghad_health_warnings{job="pghad",instance="a",code="node_down",name="a",scope="demo"}: 0*43 1*1 0*112
  pghad_health_warnings{job="pghad",instance="a",code="preserved",name="a",scope="demo"}: 0*151 2*5
  pghad_health_warnings{job="pghad",instance="a",code="replaced_binaries",name="a",scope="demo"}: 0*156
  pghad_health_warnings{job="pghad",instance="a",code="replay_lag",name="a",scope="demo"}: 0*156
  pghad_health_warnings{job="pghad",instance="a",code="standbys",name="a",scope="demo"}: 0*43 1*1 0*112
  pghad_health_warnings{job="pghad",instance="a",code="store",name="a",scope="demo"}: 0*156
  pghad_health_warnings{job="pghad",instance="a",code="store_member_down",name="a",scope="demo"}: 0*156
  pghad_health_warnings{job="pghad",instance="a",code="store_members",name="a",scope="demo"}: 0*156
  pghad_health_warnings{job="pghad",instance="a",code="store_read_only",name="a",scope="demo"}: 0*156
  pghad_health_warnings{job="pghad",instance="a",code="stray",name="a",scope="demo"}: 0*156
  pghad_health_warnings{job="pghad",instance="a",code="strict_off",name="a",scope="demo"}: 0*156
  pghad_health_warnings{job="pghad",instance="a",code="subscription",name="a",scope="demo"}: 0*156
  pghad_health_warnings{job="pghad",instance="a",code="synchronous_commit",name="a",scope="demo"}: 0*156
  pghad_health_warnings{job="pghad",instance="a",code="unfit",name="a",scope="demo"}: 0*156
  pghad_health_warnings{job="pghad",instance="a",code="witness_full",name="a",scope="demo"}: 0*156
  pghad_health_warnings{job="pghad",instance="a",code="wraparound",name="a",scope="demo"}: 0*156
  pghad_health_warnings{job="pghad",instance="a",code="zones",name="a",scope="demo"}: 0*156
  pghad_health_warnings{job="pghad",instance="b",code="archive",name="b",scope="demo"}: 0*156
  pghad_health_warnings{job="pghad",instance="b",code="at_risk",name="b",scope="demo"}: 0*156
  pghad_health_warnings{job="pghad",instance="b",code="candidates",name="b",scope="demo"}: 0*156
  pghad_health_warnings{job="pghad",instance="b",code="cannot_start",name="b",scope="demo"}: 0*156
  pghad_health_warnings{job="pghad",instance="b",code="config_differs",name="b",scope="demo"}: 0*156
  pghad_health_warnings{job="pghad",instance="b",code="consumers_stalled",name="b",scope="demo"}: 0*156
  pghad_health_warnings{job="pghad",instance="b",code="logical_slot",name="b",scope="demo"}: 0*156
  pghad_health_warnings{job="pghad",instance="b",code="logical_slots_lost",name="b",scope="demo"}: 0*156
  pghad_health_warnings{job="pghad",instance="b",code="maintenance",name="b",scope="demo"}: 0*149 1*1 0*6
  pghad_health_warnings{job="pghad",instance="b",code="no_writes",name="b",scope="demo"}: 0*42 1*1 0*48 1*1 0*50 1*2 0*6 1*6
  pghad_health_warnings{job="pghad",instance="b",code="node_down",name="b",scope="demo"}: 0*43 1*1 0*112
  pghad_health_warnings{job="pghad",instance="b",code="preserved",name="b",scope="demo"}: 0*151 2*5
  pghad_health_warnings{job="pghad",instance="b",code="replaced_binaries",name="b",scope="demo"}: 0*156
  pghad_health_warnings{job="pghad",instance="b",code="replay_lag",name="b",scope="demo"}: 0*156
  pghad_health_warnings{job="pghad",instance="b",code="standbys",name="b",scope="demo"}: 0*43 1*1 0*112
  pghad_health_warnings{job="pghad",instance="b",code="store",name="b",scope="demo"}: 0*156
  pghad_health_warnings{job="pghad",instance="b",code="store_member_down",name="b",scope="demo"}: 0*156
  pghad_health_warnings{job="pghad",instance="b",code="store_members",name="b",scope="demo"}: 0*156
  pghad_health_warnings{job="pghad",instance="b",code="store_read_only",name="b",scope="demo"}: 0*156
  pghad_health_warnings{job="pghad",instance="b",code="stray",name="b",scope="demo"}: 0*156
  pghad_health_warnings{job="pghad",instance="b",code="strict_off",name="b",scope="demo"}: 0*156
  pghad_health_warnings{job="pghad",instance="b",code="subscription",name="b",scope="demo"}: 0*156
  pghad_health_warnings{job="pghad",instance="b",code="synchronous_commit",name="b",scope="demo"}: 0*156
  pghad_health_warnings{job="pghad",instance="b",code="unfit",name="b",scope="demo"}: 0*156
  pghad_health_warnings{job="pghad",instance="b",code="witness_full",name="b",scope="demo"}: 0*156
  pghad_health_warnings{job="pghad",instance="b",code="wraparound",name="b",scope="demo"}: 0*156
  pghad_health_warnings{job="pghad",instance="b",code="zones",name="b",scope="demo"}: 0*156
  pghad_health_warnings{job="pghad",instance="c",code="archive",name="c",scope="demo"}: 0*156
  pghad_health_warnings{job="pghad",instance="c",code="at_risk",name="c",scope="demo"}: 0*156
  pghad_health_warnings{job="pghad",instance="c",code="candidates",name="c",scope="demo"}: 0*156
  pghad_health_warnings{job="pghad",instance="c",code="cannot_start",name="c",scope="demo"}: 0*156
  pghad_health_warnings{job="pghad",instance="c",code="config_differs",name="c",scope="demo"}: 0*156
  pghad_health_warnings{job="pghad",instance="c",code="consumers_stalled",name="c",scope="demo"}: 0*156
  pghad_health_warnings{job="pghad",instance="c",code="logical_slot",name="c",scope="demo"}: 0*156
  pghad_health_warnings{job="pghad",instance="c",code="logical_slots_lost",name="c",scope="demo"}: 0*156
  pghad_health_warnings{job="pghad",instance="c",code="maintenance",name="c",scope="demo"}: 0*149 1*1 0*6
  pghad_health_warnings{job="pghad",instance="c",code="no_writes",name="c",scope="demo"}: 0*42 1*1 0*48 1*1 0*50 1*2 0*6 1*6
  pghad_health_warnings{job="pghad",instance="c",code="node_down",name="c",scope="demo"}: 0*43 1*1 0*112
  pghad_health_warnings{job="pghad",instance="c",code="preserved",name="c",scope="demo"}: 0*151 2*5
  pghad_health_warnings{job="pghad",instance="c",code="replaced_binaries",name="c",scope="demo"}: 0*156
  pghad_health_warnings{job="pghad",instance="c",code="replay_lag",name="c",scope="demo"}: 0*156
  pghad_health_warnings{job="pghad",instance="c",code="standbys",name="c",scope="demo"}: 0*43 1*1 0*112
  pghad_health_warnings{job="pghad",instance="c",code="store",name="c",scope="demo"}: 0*156
  pghad_health_warnings{job="pghad",instance="c",code="store_member_down",name="c",scope="demo"}: 0*156
  pghad_health_warnings{job="pghad",instance="c",code="store_members",name="c",scope="demo"}: 0*156
  pghad_health_warnings{job="pghad",instance="c",code="store_read_only",name="c",scope="demo"}: 0*156
  pghad_health_warnings{job="pghad",instance="c",code="stray",name="c",scope="demo"}: 0*156
  pghad_health_warnings{job="pghad",instance="c",code="strict_off",name="c",scope="demo"}: 0*156
  pghad_health_warnings{job="pghad",instance="c",code="subscription",name="c",scope="demo"}: 0*156
  pghad_health_warnings{job="pghad",instance="c",code="synchronous_commit",name="c",scope="demo"}: 0*156
  pghad_health_warnings{job="pghad",instance="c",code="unfit",name="c",scope="demo"}: 0*156
  pghad_health_warnings{job="pghad",instance="c",code="witness_full",name="c",scope="demo"}: 0*156
  pghad_health_warnings{job="pghad",instance="c",code="wraparound",name="c",scope="demo"}: 0*156
  pghad_health_warnings{job="pghad",instance="c",code="zones",name="c",scope="demo"}: 0*156
  pghad_hung{job="pghad",instance="a",name="a",scope="demo"}: 0*156
  pghad_hung{job="pghad",instance="b",name="b",scope="demo"}: 0*156
  pghad_hung{job="pghad",instance="c",name="c",scope="demo"}: 0*156
  pghad_member_replay_lag_bytes{job="pghad",instance="a",member="b",name="a",scope="demo"}: 0*42 _*101 0*7 _*1 0*5
  pghad_member_replay_lag_bytes{job="pghad",instance="a",member="c",name="a",scope="demo"}: 0*42 _*102 0*6 _*1 0*5
  pghad_member_replay_lag_bytes{job="pghad",instance="b",member="a",name="b",scope="demo"}: _*43 0*48 _*65
  pghad_member_replay_lag_bytes{job="pghad",instance="b",member="c",name="b",scope="demo"}: _*43 0*48 _*65
  pghad_member_replay_lag_bytes{job="pghad",instance="c",member="a",name="c",scope="demo"}: _*91 0*51 _*14
  pghad_member_replay_lag_bytes{job="pghad",instance="c",member="b",name="c",scope="demo"}: _*92 0*50 _*14
  pghad_multixact_age{job="pghad",instance="a",name="a",scope="demo"}: 0*42 _*101 0*7 _*1 0*5
  pghad_multixact_age{job="pghad",instance="b",name="b",scope="demo"}: _*43 0*48 _*65
  pghad_multixact_age{job="pghad",instance="c",name="c",scope="demo"}: _*91 0*51 _*14
  pghad_outage_duration_seconds_count{job="pghad",instance="a",cause="failover",name="a",scope="demo"}: 0*156
  pghad_outage_duration_seconds_count{job="pghad",instance="a",cause="operator",name="a",scope="demo"}: 0*156
  pghad_outage_duration_seconds_count{job="pghad",instance="a",cause="promoted",name="a",scope="demo"}: 0*156
  pghad_outage_duration_seconds_count{job="pghad",instance="a",cause="restart",name="a",scope="demo"}: 0*156
  pghad_outage_duration_seconds_count{job="pghad",instance="a",cause="stall",name="a",scope="demo"}: 0*156
  pghad_outage_duration_seconds_count{job="pghad",instance="a",cause="switchover",name="a",scope="demo"}: 0*143 1*13
  pghad_outage_duration_seconds_count{job="pghad",instance="b",cause="failover",name="b",scope="demo"}: 0*156
  pghad_outage_duration_seconds_count{job="pghad",instance="b",cause="operator",name="b",scope="demo"}: 0*156
  pghad_outage_duration_seconds_count{job="pghad",instance="b",cause="promoted",name="b",scope="demo"}: 0*156
  pghad_outage_duration_seconds_count{job="pghad",instance="b",cause="restart",name="b",scope="demo"}: 0*156
  pghad_outage_duration_seconds_count{job="pghad",instance="b",cause="stall",name="b",scope="demo"}: 0*156
  pghad_outage_duration_seconds_count{job="pghad",instance="b",cause="switchover",name="b",scope="demo"}: 0*43 1*113
  pghad_outage_duration_seconds_count{job="pghad",instance="c",cause="failover",name="c",scope="demo"}: 0*156
  pghad_outage_duration_seconds_count{job="pghad",instance="c",cause="operator",name="c",scope="demo"}: 0*156
  pghad_outage_duration_seconds_count{job="pghad",instance="c",cause="promoted",name="c",scope="demo"}: 0*156
  pghad_outage_duration_seconds_count{job="pghad",instance="c",cause="restart",name="c",scope="demo"}: 0*156
  pghad_outage_duration_seconds_count{job="pghad",instance="c",cause="stall",name="c",scope="demo"}: 0*156
  pghad_outage_duration_seconds_count{job="pghad",instance="c",cause="switchover",name="c",scope="demo"}: 0*91 1*65
  pghad_postgres_starts_total{job="pghad",instance="a",name="a",scope="demo"}: 1*43 2*113
  pghad_postgres_starts_total{job="pghad",instance="b",name="b",scope="demo"}: 1*91 2*65
  pghad_postgres_starts_total{job="pghad",instance="c",name="c",scope="demo"}: 1*143 2*13
  pghad_quorum_acks_missing{job="pghad",instance="a",name="a",scope="demo"}: 0*42 _*101 0*7 _*1 1*5
  pghad_quorum_acks_missing{job="pghad",instance="b",name="b",scope="demo"}: _*43 0*48 _*65
  pghad_quorum_acks_missing{job="pghad",instance="c",name="c",scope="demo"}: _*91 0*51 _*14
  pghad_replay_behind{job="pghad",instance="a",name="a",scope="demo"}: 0*156
  pghad_replay_behind{job="pghad",instance="b",name="b",scope="demo"}: 0*156
  pghad_replay_behind{job="pghad",instance="c",name="c",scope="demo"}: 0*156
  pghad_replay_delayed{job="pghad",instance="a",name="a",scope="demo"}: 0*156
  pghad_replay_delayed{job="pghad",instance="b",name="b",scope="demo"}: 0*156
  pghad_replay_delayed{job="pghad",instance="c",name="c",scope="demo"}: 0*156
  pghad_slot_retained_wal_bytes{job="pghad",instance="a",name="a",scope="demo",slot="pghad_b"}: 0*150 _*1 0*5
  pghad_slot_retained_wal_bytes{job="pghad",instance="a",name="a",scope="demo",slot="pghad_c"}: 0*150 _*1 0*5
  pghad_slot_retained_wal_bytes{job="pghad",instance="b",name="b",scope="demo",slot="pghad_a"}: 5e+07*5 0*86 _*1 0*64
  pghad_slot_retained_wal_bytes{job="pghad",instance="b",name="b",scope="demo",slot="pghad_c"}: 5e+07*5 0*86 _*1 0*64
  pghad_slot_retained_wal_bytes{job="pghad",instance="c",name="c",scope="demo",slot="pghad_a"}: 3.3e+07*5 0*137 _*2 0*12
  pghad_slot_retained_wal_bytes{job="pghad",instance="c",name="c",scope="demo",slot="pghad_b"}: 3.3e+07*5 0*137 _*2 0*12
  pghad_warnings{job="pghad",instance="a",name="a",scope="demo"}: 0*154 1*2
  pghad_warnings{job="pghad",instance="b",name="b",scope="demo"}: 0*156
  pghad_warnings{job="pghad",instance="c",name="c",scope="demo"}: 0*156
  pghad_writes_refused{job="pghad",instance="a",name="a",scope="demo"}: 0*156
  pghad_writes_refused{job="pghad",instance="b",name="b",scope="demo"}: 0*156
  pghad_writes_refused{job="pghad",instance="c",name="c",scope="demo"}: 0*156
  pghad_xid_age{job="pghad",instance="a",name="a",scope="demo"}: 0*42 _*101 0*7 _*1 0*5
  pghad_xid_age{job="pghad",instance="b",name="b",scope="demo"}: _*43 0*48 _*65
  pghad_xid_age{job="pghad",instance="c",name="c",scope="demo"}: _*91 0*51 _*14
  up{job="pghad",instance="a"}: 1*156
  up{job="pghad",instance="b"}: 1*156
  up{job="pghad",instance="c"}: 1*156
