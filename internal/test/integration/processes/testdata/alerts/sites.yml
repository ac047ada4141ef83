# Written by TestRecordAlerts with -store-series. See alerts_series_test.go for the format.
episodes:
- name: healthy
  minutes: 20
  first: 1
  last: 76
- name: switchover in the source
  minutes: 20
  first: 76
  last: 129
- name: switchover in the standby cluster
  minutes: 20
  first: 129
  last: 143
- name: site switch
  minutes: 20
  first: 143
  last: 201
- name: slow link between the sites
  minutes: 20
  fires: [PghadSourceLag]
  first: 201
  last: 227
- name: lost source
  minutes: 20
  fires: [PghadSourceAway, PghadNoPrimary]
  first: 227
  last: 236
- name: promotion of a cluster whose source returns
  minutes: 20
  fires: [PghadTwoPrimaries]
  first: 236
  last: 249
series:
  patroni_dcs_last_seen{job="pghad",instance="a",name="a",scope="demo"}: 0*19 -5*1 0*19 -5*2 0*3 -5*2 0*23 -5*1 0*4 -5*1 0*4 -5*1 0*19 -5*1 0*4 -5*1 0*4 -5*1 0*4 -5*1 0*9 -5*1 0*9 -5*1 0*9 -5*1 0*4 -5*1 0*8 -5*3 0*89
  patroni_dcs_last_seen{job="pghad",instance="b",name="b",scope="demo"}: 0*8 -5*1 0*9 -5*1 0*125 -5*1 0*15 -5*4 -10*1 0*9 -5*2 0*5 -5*1 0*9 -5*1 0*22 -5*1 0*9 -5*1 0*25
  patroni_dcs_last_seen{job="pghad",instance="c",name="c",scope="demo"}: 0*39 -5*2 0*3 -5*1 0*24 -5*1 0*9 -5*1 0*19 -5*1 0*4 -5*1 0*4 -5*1 0*4 -5*1 0*45 -5*2 0*12 -5*2 0*74
  patroni_dcs_last_seen{job="pghad",instance="d",name="d",scope="copy"}: _*1 0*9 -5*1 0*9 -5*1 0*4 -5*1 0*15 -5*2 0*5 -5*1 0*5 -5*1 0*10 -5*1 0*7 -5*1 0*5 -5*1 0*10 -5*1 0*11 -5*1 0*5 -5*1 0*12 -5*1 0*9 -5*1 0*14 -5*1 0*10 -5*5 0*24 -5*1 0*19 -5*1 0*4 -5*1 0*9 -5*1 0*8 _*20
  patroni_dcs_last_seen{job="pghad",instance="d",name="d",scope="demo"}: _*241 0*9
  patroni_dcs_last_seen{job="pghad",instance="e",name="e",scope="copy"}: _*1 0*45 -5*1 0*99 -5*1 0*34 -5*1 0*4 -5*1 0*14 -5*1 0*24 -5*1 0*4 _*19
  patroni_dcs_last_seen{job="pghad",instance="e",name="e",scope="demo"}: _*241 -1.8e+09*1 0*8
  patroni_dcs_last_seen{job="pghad",instance="f",name="f",scope="copy"}: _*1 0*51 -5*1 0*10 -5*1 0*4 -5*1 0*33 -5*1 0*5 -5*1 0*5 -5*1 0*19 -5*1 0*19 -5*1 0*19 -5*2 0*56 _*18
  patroni_dcs_last_seen{job="pghad",instance="f",name="f",scope="demo"}: _*241 -1.8e+09*2 0*7
  patroni_is_paused{job="pghad",instance="a",name="a",scope="demo"}: 0*250
  patroni_is_paused{job="pghad",instance="b",name="b",scope="demo"}: 0*250
  patroni_is_paused{job="pghad",instance="c",name="c",scope="demo"}: 0*250
  patroni_is_paused{job="pghad",instance="d",name="d",scope="copy"}: _*1 0*229 _*20
  patroni_is_paused{job="pghad",instance="d",name="d",scope="demo"}: _*241 0*9
  patroni_is_paused{job="pghad",instance="e",name="e",scope="copy"}: _*1 0*230 _*19
  patroni_is_paused{job="pghad",instance="e",name="e",scope="demo"}: _*241 0*9
  patroni_is_paused{job="pghad",instance="f",name="f",scope="copy"}: _*1 0*231 _*18
  patroni_is_paused{job="pghad",instance="f",name="f",scope="demo"}: _*241 0*9
  patroni_postgres_state{job="pghad",instance="a",name="a",scope="demo"}: 5*91 12*2 5*157
  patroni_postgres_state{job="pghad",instance="b",name="b",scope="demo"}: 5*155 11*7 5*88
  patroni_postgres_state{job="pghad",instance="c",name="c",scope="demo"}: 5*250
  patroni_postgres_state{job="pghad",instance="d",name="d",scope="copy"}: _*1 5*229 _*20
  patroni_postgres_state{job="pghad",instance="d",name="d",scope="demo"}: _*241 14*4 5*5
  patroni_postgres_state{job="pghad",instance="e",name="e",scope="copy"}: _*1 5*230 _*19
  patroni_postgres_state{job="pghad",instance="e",name="e",scope="demo"}: _*241 -1*1 14*4 5*4
  patroni_postgres_state{job="pghad",instance="f",name="f",scope="copy"}: _*1 12*1 5*230 _*18
  patroni_postgres_state{job="pghad",instance="f",name="f",scope="demo"}: _*241 -1*2 5*7
  patroni_postgres_streaming{job="pghad",instance="a",name="a",scope="demo"}: 0*93 1*68 0*3 1*68 0*18
  patroni_postgres_streaming{job="pghad",instance="b",name="b",scope="demo"}: 1*91 0*74 1*74 0*1 1*10
  patroni_postgres_streaming{job="pghad",instance="c",name="c",scope="demo"}: 1*91 0*1 1*66 0*6 1*75 0*1 1*10
  patroni_postgres_streaming{job="pghad",instance="d",name="d",scope="copy"}: _*1 1*162 0*67 _*20
  patroni_postgres_streaming{job="pghad",instance="d",name="d",scope="demo"}: _*241 0*9
  patroni_postgres_streaming{job="pghad",instance="e",name="e",scope="copy"}: _*1 1*91 0*1 1*44 0*1 1*25 0*3 1*65 _*19
  patroni_postgres_streaming{job="pghad",instance="e",name="e",scope="demo"}: _*241 0*5 1*4
  patroni_postgres_streaming{job="pghad",instance="f",name="f",scope="copy"}: _*1 0*1 1*161 0*3 1*66 _*18
  patroni_postgres_streaming{job="pghad",instance="f",name="f",scope="demo"}: _*241 0*5 1*4
  patroni_primary{job="pghad",instance="a",name="a",scope="demo"}: 1*90 0*150 1*10
  patroni_primary{job="pghad",instance="b",name="b",scope="demo"}: 0*92 1*63 0*95
  patroni_primary{job="pghad",instance="c",name="c",scope="demo"}: 0*250
  patroni_primary{job="pghad",instance="d",name="d",scope="copy"}: _*1 0*165 1*64 _*20
  patroni_primary{job="pghad",instance="d",name="d",scope="demo"}: _*241 0*6 1*3
  patroni_primary{job="pghad",instance="e",name="e",scope="copy"}: _*1 0*230 _*19
  patroni_primary{job="pghad",instance="e",name="e",scope="demo"}: _*241 0*9
  patroni_primary{job="pghad",instance="f",name="f",scope="copy"}: _*1 0*231 _*18
  patroni_primary{job="pghad",instance="f",name="f",scope="demo"}: _*241 0*9
  patroni_replica{job="pghad",instance="a",name="a",scope="demo"}: 0*91 1*73 0*75 1*1 0*10
  patroni_replica{job="pghad",instance="b",name="b",scope="demo"}: 1*92 0*63 1*7 0*3 1*85
  patroni_replica{job="pghad",instance="c",name="c",scope="demo"}: 1*250
  patroni_replica{job="pghad",instance="d",name="d",scope="copy"}: _*1 1*137 0*25 1*2 0*65 _*20
  patroni_replica{job="pghad",instance="d",name="d",scope="demo"}: _*241 1*5 0*4
  patroni_replica{job="pghad",instance="e",name="e",scope="copy"}: _*1 0*137 1*93 _*19
  patroni_replica{job="pghad",instance="e",name="e",scope="demo"}: _*241 1*9
  patroni_replica{job="pghad",instance="f",name="f",scope="copy"}: _*1 1*231 _*18
  patroni_replica{job="pghad",instance="f",name="f",scope="demo"}: _*241 1*9
  patroni_standby_leader{job="pghad",instance="a",name="a",scope="demo"}: 0*164 1*75 0*11
  patroni_standby_leader{job="pghad",instance="b",name="b",scope="demo"}: 0*250
  patroni_standby_leader{job="pghad",instance="c",name="c",scope="demo"}: 0*250
  patroni_standby_leader{job="pghad",instance="d",name="d",scope="copy"}: _*1 0*137 1*25 0*67 _*20
  patroni_standby_leader{job="pghad",instance="d",name="d",scope="demo"}: _*241 0*9
  patroni_standby_leader{job="pghad",instance="e",name="e",scope="copy"}: _*1 1*137 0*93 _*19
  patroni_standby_leader{job="pghad",instance="e",name="e",scope="demo"}: _*241 0*9
  patroni_standby_leader{job="pghad",instance="f",name="f",scope="copy"}: _*1 0*231 _*18
  patroni_standby_leader{job="pghad",instance="f",name="f",scope="demo"}: _*241 0*9
  pghad_canceled_commits_protected{job="pghad",instance="a",name="a",scope="demo"}: 1*91 _*2 1*157
  pghad_canceled_commits_protected{job="pghad",instance="b",name="b",scope="demo"}: 1*155 _*7 1*88
  pghad_canceled_commits_protected{job="pghad",instance="c",name="c",scope="demo"}: 1*250
  pghad_canceled_commits_protected{job="pghad",instance="d",name="d",scope="copy"}: _*1 1*229 _*20
  pghad_canceled_commits_protected{job="pghad",instance="d",name="d",scope="demo"}: _*245 1*5
  pghad_canceled_commits_protected{job="pghad",instance="e",name="e",scope="copy"}: _*1 1*230 _*19
  pghad_canceled_commits_protected{job="pghad",instance="e",name="e",scope="demo"}: _*246 1*4
  pghad_canceled_commits_protected{job="pghad",instance="f",name="f",scope="copy"}: _*2 1*230 _*18
  pghad_canceled_commits_protected{job="pghad",instance="f",name="f",scope="demo"}: _*243 1*7
  pghad_disk_full{job="pghad",instance="a",name="a",scope="demo"}: 0*250
  pghad_disk_full{job="pghad",instance="b",name="b",scope="demo"}: 0*250
  pghad_disk_full{job="pghad",instance="c",name="c",scope="demo"}: 0*250
  pghad_disk_full{job="pghad",instance="d",name="d",scope="copy"}: _*1 0*229 _*20
  pghad_disk_full{job="pghad",instance="d",name="d",scope="demo"}: _*241 0*9
  pghad_disk_full{job="pghad",instance="e",name="e",scope="copy"}: _*1 0*230 _*19
  pghad_disk_full{job="pghad",instance="e",name="e",scope="demo"}: _*241 0*9
  pghad_disk_full{job="pghad",instance="f",name="f",scope="copy"}: _*1 0*231 _*18
  pghad_disk_full{job="pghad",instance="f",name="f",scope="demo"}: _*241 0*9
  pghad_health_warnings{job="pghad",instance="a",code="archive",name="a",scope="demo"}: 0*250
  pghad_health_warnings{job="pghad",instance="a",code="at_risk",name="a",scope="demo"}: 0*250
  pghad_health_warnings{job="pghad",instance="a",code="candidates",name="a",scope="demo"}: 0*250
  pghad_health_warnings{job="pghad",instance="a",code="cannot_start",name="a",scope="demo"}: 0*250
  pghad_health_warnings{job="pghad",instance="a",code="config_differs",name="a",scope="demo"}: 0*250
  pghad_health_warnings{job="pghad",instance="a",code="consumers_stalled",name="a",scope="demo"}: 0*250
  pghad_health_warnings{job="pghad",instance="a",code="logical_slot",name="a",scope="demo"}: 0*250
  pghad_health_warnings{job="pghad",instance="a",code="logical_slots_lost",name="a",scope="demo"}: 0*250
  pghad_health_warnings{job="pghad",instance="a",code="maintenance",name="a",scope="demo"}: 0*250
  pghad_health_warnings{job="pghad",instance="a",code="no_writes",name="a",scope="demo"}: 0*91 1*2 0*69 1*2 0*75 1*1 0*10
  pghad_health_warnings{job="pghad",instance="a",code="node_down",name="a",scope="demo"}: 0*93 1*1 0*70 1*1 0*85
  pghad_health_warnings{job="pghad",instance="a",code="preserved",name="a",scope="demo"}: 0*250
  pghad_health_warnings{job="pghad",instance="a",code="replaced_binaries",name="a",scope="demo"}: 0*250
  pghad_health_warnings{job="pghad",instance="a",code="replay_lag",name="a",scope="demo"}: 0*250
  pghad_health_warnings{job="pghad",instance="a",code="standbys",name="a",scope="demo"}: 0*93 1*1 0*156
  pghad_health_warnings{job="pghad",instance="a",code="store",name="a",scope="demo"}: 0*250
  pghad_health_warnings{job="pghad",instance="a",code="store_member_down",name="a",scope="demo"}: 0*250
  pghad_health_warnings{job="pghad",instance="a",code="store_members",name="a",scope="demo"}: 0*250
  pghad_health_warnings{job="pghad",instance="a",code="store_read_only",name="a",scope="demo"}: 0*250
  pghad_health_warnings{job="pghad",instance="a",code="stray",name="a",scope="demo"}: 0*250
  pghad_health_warnings{job="pghad",instance="a",code="strict_off",name="a",scope="demo"}: 0*250
  pghad_health_warnings{job="pghad",instance="a",code="subscription",name="a",scope="demo"}: 0*250
  pghad_health_warnings{job="pghad",instance="a",code="synchronous_commit",name="a",scope="demo"}: 0*250
  pghad_health_warnings{job="pghad",instance="a",code="unfit",name="a",scope="demo"}: 0*250
  pghad_health_warnings{job="pghad",instance="a",code="witness_full",name="a",scope="demo"}: 0*250
  pghad_health_warnings{job="pghad",instance="a",code="wraparound",name="a",scope="demo"}: 0*250
  pghad_health_warnings{job="pghad",instance="a",code="zones",name="a",scope="demo"}: 0*250
  pghad_health_warnings{job="pghad",instance="b",code="archive",name="b",scope="demo"}: 0*250
  pghad_health_warnings{job="pghad",instance="b",code="at_risk",name="b",scope="demo"}: 0*250
  pghad_health_warnings{job="pghad",instance="b",code="candidates",name="b",scope="demo"}: 0*250
  pghad_health_warnings{job="pghad",instance="b",code="cannot_start",name="b",scope="demo"}: 0*250
  pghad_health_warnings{job="pghad",instance="b",code="config_differs",name="b",scope="demo"}: 0*250
  pghad_health_warnings{job="pghad",instance="b",code="consumers_stalled",name="b",scope="demo"}: 0*250
  pghad_health_warnings{job="pghad",instance="b",code="logical_slot",name="b",scope="demo"}: 0*250
  pghad_health_warnings{job="pghad",instance="b",code="logical_slots_lost",name="b",scope="demo"}: 0*250
  pghad_health_warnings{job="pghad",instance="b",code="maintenance",name="b",scope="demo"}: 0*250
  pghad_health_warnings{job="pghad",instance="b",code="no_writes",name="b",scope="demo"}: 0*90 1*3 0*146 1*2 0*9
  pghad_health_warnings{job="pghad",instance="b",code="node_down",name="b",scope="demo"}: 0*93 1*1 0*156
  pghad_health_warnings{job="pghad",instance="b",code="preserved",name="b",scope="demo"}: 0*250
  pghad_health_warnings{job="pghad",instance="b",code="replaced_binaries",name="b",scope="demo"}: 0*250
  pghad_health_warnings{job="pghad",instance="b",code="replay_lag",name="b",scope="demo"}: 0*250
  pghad_health_warnings{job="pghad",instance="b",code="standbys",name="b",scope="demo"}: 0*93 1*1 0*156
  pghad_health_warnings{job="pghad",instance="b",code="store",name="b",scope="demo"}: 0*250
  pghad_health_warnings{job="pghad",instance="b",code="store_member_down",name="b",scope="demo"}: 0*250
  pghad_health_warnings{job="pghad",instance="b",code="store_members",name="b",scope="demo"}: 0*250
  pghad_health_warnings{job="pghad",instance="b",code="store_read_only",name="b",scope="demo"}: 0*250
  pghad_health_warnings{job="pghad",instance="b",code="stray",name="b",scope="demo"}: 0*250
  pghad_health_warnings{job="pghad",instance="b",code="strict_off",name="b",scope="demo"}: 0*250
  pghad_health_warnings{job="pghad",instance="b",code="subscription",name="b",scope="demo"}: 0*250
  pghad_health_warnings{job="pghad",instance="b",code="synchronous_commit",name="b",scope="demo"}: 0*250
  pghad_health_warnings{job="pghad",instance="b",code="unfit",name="b",scope="demo"}: 0*250
  pghad_health_warnings{job="pghad",instance="b",code="witness_full",name="b",scope="demo"}: 0*250
  pghad_health_warnings{job="pghad",instance="b",code="wraparound",name="b",scope="demo"}: 0*250
  pghad_health_warnings{job="pghad",instance="b",code="zones",name="b",scope="demo"}: 0*250
  pghad_health_warnings{job="pghad",instance="c",code="archive",name="c",scope="demo"}: 0*250
  pghad_health_warnings{job="pghad",instance="c",code="at_risk",name="c",scope="demo"}: 0*250
  pghad_health_warnings{job="pghad",instance="c",code="candidates",name="c",scope="demo"}: 0*250
  pghad_health_warnings{job="pghad",instance="c",code="cannot_start",name="c",scope="demo"}: 0*250
  pghad_health_warnings{job="pghad",instance="c",code="config_differs",name="c",scope="demo"}: 0*250
  pghad_health_warnings{job="pghad",instance="c",code="consumers_stalled",name="c",scope="demo"}: 0*250
  pghad_health_warnings{job="pghad",instance="c",code="logical_slot",name="c",scope="demo"}: 0*250
  pghad_health_warnings{job="pghad",instance="c",code="logical_slots_lost",name="c",scope="demo"}: 0*250
  pghad_health_warnings{job="pghad",instance="c",code="maintenance",name="c",scope="demo"}: 0*250
  pghad_health_warnings{job="pghad",instance="c",code="no_writes",name="c",scope="demo"}: 0*90 1*3 0*69 1*2 0*75 1*1 0*10
  pghad_health_warnings{job="pghad",instance="c",code="node_down",name="c",scope="demo"}: 0*93 1*1 0*70 1*1 0*85
  pghad_health_warnings{job="pghad",instance="c",code="preserved",name="c",scope="demo"}: 0*250
  pghad_health_warnings{job="pghad",instance="c",code="replaced_binaries",name="c",scope="demo"}: 0*250
  pghad_health_warnings{job="pghad",instance="c",code="replay_lag",name="c",scope="demo"}: 0*250
  pghad_health_warnings{job="pghad",instance="c",code="standbys",name="c",scope="demo"}: 0*93 1*1 0*156
  pghad_health_warnings{job="pghad",instance="c",code="store",name="c",scope="demo"}: 0*250
  pghad_health_warnings{job="pghad",instance="c",code="store_member_down",name="c",scope="demo"}: 0*250
  pghad_health_warnings{job="pghad",instance="c",code="store_members",name="c",scope="demo"}: 0*250
  pghad_health_warnings{job="pghad",instance="c",code="store_read_only",name="c",scope="demo"}: 0*250
  pghad_health_warnings{job="pghad",instance="c",code="stray",name="c",scope="demo"}: 0*250
  pghad_health_warnings{job="pghad",instance="c",code="strict_off",name="c",scope="demo"}: 0*250
  pghad_health_warnings{job="pghad",instance="c",code="subscription",name="c",scope="demo"}: 0*250
  pghad_health_warnings{job="pghad",instance="c",code="synchronous_commit",name="c",scope="demo"}: 0*250
  pghad_health_warnings{job="pghad",instance="c",code="unfit",name="c",scope="demo"}: 0*250
  pghad_health_warnings{job="pghad",instance="c",code="witness_full",name="c",scope="demo"}: 0*250
  pghad_health_warnings{job="pghad",instance="c",code="wraparound",name="c",scope="demo"}: 0*250
  pghad_health_warnings{job="pghad",instance="c",code="zones",name="c",scope="demo"}: 0*250
  pghad_health_warnings{job="pghad",instance="d",code="archive",name="d",scope="copy"}: _*1 0*229 _*20
  pghad_health_warnings{job="pghad",instance="d",code="archive",name="d",scope="demo"}: _*241 0*9
  pghad_health_warnings{job="pghad",instance="d",code="at_risk",name="d",scope="copy"}: _*1 0*229 _*20
  pghad_health_warnings{job="pghad",instance="d",code="at_risk",name="d",scope="demo"}: _*241 0*9
  pghad_health_warnings{job="pghad",instance="d",code="candidates",name="d",scope="copy"}: _*1 0*229 _*20
  pghad_health_warnings{job="pghad",instance="d",code="candidates",name="d",scope="demo"}: _*241 0*9
  pghad_health_warnings{job="pghad",instance="d",code="cannot_start",name="d",scope="copy"}: _*1 0*229 _*20
  pghad_health_warnings{job="pghad",instance="d",code="cannot_start",name="d",scope="demo"}: _*241 0*9
  pghad_health_warnings{job="pghad",instance="d",code="config_differs",name="d",scope="copy"}: _*1 0*229 _*20
  pghad_health_warnings{job="pghad",instance="d",code="config_differs",name="d",scope="demo"}: _*241 0*9
  pghad_health_warnings{job="pghad",instance="d",code="consumers_stalled",name="d",scope="copy"}: _*1 0*229 _*20
  pghad_health_warnings{job="pghad",instance="d",code="consumers_stalled",name="d",scope="demo"}: _*241 0*9
  pghad_health_warnings{job="pghad",instance="d",code="logical_slot",name="d",scope="copy"}: _*1 0*229 _*20
  pghad_health_warnings{job="pghad",instance="d",code="logical_slot",name="d",scope="demo"}: _*241 0*9
  pghad_health_warnings{job="pghad",instance="d",code="logical_slots_lost",name="d",scope="copy"}: _*1 0*229 _*20
  pghad_health_warnings{job="pghad",instance="d",code="logical_slots_lost",name="d",scope="demo"}: _*241 0*9
  pghad_health_warnings{job="pghad",instance="d",code="maintenance",name="d",scope="copy"}: _*1 0*229 _*20
  pghad_health_warnings{job="pghad",instance="d",code="maintenance",name="d",scope="demo"}: _*241 0*9
  pghad_health_warnings{job="pghad",instance="d",code="no_writes",name="d",scope="copy"}: _*1 0*136 1*1 0*25 1*3 0*64 _*20
  pghad_health_warnings{job="pghad",instance="d",code="no_writes",name="d",scope="demo"}: _*241 1*7 0*2
  pghad_health_warnings{job="pghad",instance="d",code="node_down",name="d",scope="copy"}: _*1 0*229 _*20
  pghad_health_warnings{job="pghad",instance="d",code="node_down",name="d",scope="demo"}: _*241 0*9
  pghad_health_warnings{job="pghad",instance="d",code="preserved",name="d",scope="copy"}: _*1 0*229 _*20
  pghad_health_warnings{job="pghad",instance="d",code="preserved",name="d",scope="demo"}: _*241 0*9
  pghad_health_warnings{job="pghad",instance="d",code="replaced_binaries",name="d",scope="copy"}: _*1 0*229 _*20
  pghad_health_warnings{job="pghad",instance="d",code="replaced_binaries",name="d",scope="demo"}: _*241 0*9
  pghad_health_warnings{job="pghad",instance="d",code="replay_lag",name="d",scope="copy"}: _*1 0*229 _*20
  pghad_health_warnings{job="pghad",instance="d",code="replay_lag",name="d",scope="demo"}: _*241 0*9
  pghad_health_warnings{job="pghad",instance="d",code="standbys",name="d",scope="copy"}: _*1 0*229 _*20
  pghad_health_warnings{job="pghad",instance="d",code="standbys",name="d",scope="demo"}: _*241 0*9
  pghad_health_warnings{job="pghad",instance="d",code="store",name="d",scope="copy"}: _*1 0*229 _*20
  pghad_health_warnings{job="pghad",instance="d",code="store",name="d",scope="demo"}: _*241 0*9
  pghad_health_warnings{job="pghad",instance="d",code="store_member_down",name="d",scope="copy"}: _*1 0*229 _*20
  pghad_health_warnings{job="pghad",instance="d",code="store_member_down",name="d",scope="demo"}: _*241 0*9
  pghad_health_warnings{job="pghad",instance="d",code="store_members",name="d",scope="copy"}: _*1 0*229 _*20
  pghad_health_warnings{job="pghad",instance="d",code="store_members",name="d",scope="demo"}: _*241 0*9
  pghad_health_warnings{job="pghad",instance="d",code="store_read_only",name="d",scope="copy"}: _*1 0*229 _*20
  pghad_health_warnings{job="pghad",instance="d",code="store_read_only",name="d",scope="demo"}: _*241 0*9
  pghad_health_warnings{job="pghad",instance="d",code="stray",name="d",scope="copy"}: _*1 0*229 _*20
  pghad_health_warnings{job="pghad",instance="d",code="stray",name="d",scope="demo"}: _*241 0*9
  pghad_health_warnings{job="pghad",instance="d",code="strict_off",name="d",scope="copy"}: _*1 0*229 _*20
  pghad_health_warnings{job="pghad",instance="d",code="strict_off",name="d",scope="demo"}: _*241 0*9
  pghad_health_warnings{job="pghad",instance="d",code="subscription",name="d",scope="copy"}: _*1 0*229 _*20
  pghad_health_warnings{job="pghad",instance="d",code="subscription",name="d",scope="demo"}: _*241 0*9
  pghad_health_warnings{job="pghad",instance="d",code="synchronous_commit",name="d",scope="copy"}: _*1 0*229 _*20
  pghad_health_warnings{job="pghad",instance="d",code="synchronous_commit",name="d",scope="demo"}: _*241 0*9
  pghad_health_warnings{job="pghad",instance="d",code="unfit",name="d",scope="copy"}: _*1 1*2 0*227 _*20
  pghad_health_warnings{job="pghad",instance="d",code="unfit",name="d",scope="demo"}: _*241 0*9
  pghad_health_warnings{job="pghad",instance="d",code="witness_full",name="d",scope="copy"}: _*1 0*229 _*20
  pghad_health_warnings{job="pghad",instance="d",code="witness_full",name="d",scope="demo"}: _*241 0*9
  pghad_health_warnings{job="pghad",instance="d",code="wraparound",name="d",scope="copy"}: _*1 0*229 _*20
  pghad_health_warnings{job="pghad",instance="d",code="wraparound",name="d",scope="demo"}: _*241 0*9
  pghad_health_warnings{job="pghad",instance="d",code="zones",name="d",scope="copy"}: _*1 0*229 _*20
  pghad_health_warnings{job="pghad",instance="d",code="zones",name="d",scope="demo"}: _*241 0*9
  pghad_health_warnings{job="pghad",instance="e",code="archive",name="e",scope="copy"}: _*1 0*230 _*19
  pghad_health_warnings{job="pghad",instance="e",code="archive",name="e",scope="demo"}: _*242 0*8
  pghad_health_warnings{job="pghad",instance="e",code="at_risk",name="e",scope="copy"}: _*1 0*230 _*19
  pghad_health_warnings{job="pghad",instance="e",code="at_risk",name="e",scope="demo"}: _*242 0*8
  pghad_health_warnings{job="pghad",instance="e",code="candidates",name="e",scope="copy"}: _*1 0*230 _*19
  pghad_health_warnings{job="pghad",instance="e",code="candidates",name="e",scope="demo"}: _*242 0*8
  pghad_health_warnings{job="pghad",instance="e",code="cannot_start",name="e",scope="copy"}: _*1 0*230 _*19
  pghad_health_warnings{job="pghad",instance="e",code="cannot_start",name="e",scope="demo"}: _*242 0*8
  pghad_health_warnings{job="pghad",instance="e",code="config_differs",name="e",scope="copy"}: _*1 0*230 _*19
  pghad_health_warnings{job="pghad",instance="e",code="config_differs",name="e",scope="demo"}: _*242 0*8
  pghad_health_warnings{job="pghad",instance="e",code="consumers_stalled",name="e",scope="copy"}: _*1 0*230 _*19
  pghad_health_warnings{job="pghad",instance="e",code="consumers_stalled",name="e",scope="demo"}: _*242 0*8
  pghad_health_warnings{job="pghad",instance="e",code="logical_slot",name="e",scope="copy"}: _*1 0*230 _*19
  pghad_health_warnings{job="pghad",instance="e",code="logical_slot",name="e",scope="demo"}: _*242 0*8
  pghad_health_warnings{job="pghad",instance="e",code="logical_slots_lost",name="e",scope="copy"}: _*1 0*230 _*19
  pghad_health_warnings{job="pghad",instance="e",code="logical_slots_lost",name="e",scope="demo"}: _*242 0*8
  pghad_health_warnings{job="pghad",instance="e",code="maintenance",name="e",scope="copy"}: _*1 0*230 _*19
  pghad_health_warnings{job="pghad",instance="e",code="maintenance",name="e",scope="demo"}: _*242 0*8
  pghad_health_warnings{job="pghad",instance="e",code="no_writes",name="e",scope="copy"}: _*1 0*162 1*3 0*65 _*19
  pghad_health_warnings{job="pghad",instance="e",code="no_writes",name="e",scope="demo"}: _*242 1*6 0*2
  pghad_health_warnings{job="pghad",instance="e",code="node_down",name="e",scope="copy"}: _*1 0*230 _*19
  pghad_health_warnings{job="pghad",instance="e",code="node_down",name="e",scope="demo"}: _*242 0*8
  pghad_health_warnings{job="pghad",instance="e",code="preserved",name="e",scope="copy"}: _*1 0*230 _*19
  pghad_health_warnings{job="pghad",instance="e",code="preserved",name="e",scope="demo"}: _*242 0*8
  pghad_health_warnings{job="pghad",instance="e",code="replaced_binaries",name="e",scope="copy"}: _*1 0*230 _*19
  pghad_health_warnings{job="pghad",instance="e",code="replaced_binaries",name="e",scope="demo"}: _*242 0*8
  pghad_health_warnings{job="pghad",instance="e",code="replay_lag",name="e",scope="copy"}: _*1 0*230 _*19
  pghad_health_warnings{job="pghad",instance="e",code="replay_lag",name="e",scope="demo"}: _*242 0*8
  pghad_health_warnings{job="pghad",instance="e",code="standbys",name="e",scope="copy"}: _*1 0*230 _*19
  pghad_health_warnings{job="pghad",instance="e",code="standbys",name="e",scope="demo"}: _*242 0*8
  pghad_health_warnings{job="pghad",instance="e",code="store",name="e",scope="copy"}: _*1 0*230 _*19
  pghad_health_warnings{job="pghad",instance="e",code="store",name="e",scope="demo"}: _*242 0*8
  pghad_health_warnings{job="pghad",instance="e",code="store_member_down",name="e",scope="copy"}: _*1 0*230 _*19
  pghad_health_warnings{job="pghad",instance="e",code="store_member_down",name="e",scope="demo"}: _*242 0*8
  pghad_health_warnings{job="pghad",instance="e",code="store_members",name="e",scope="copy"}: _*1 0*230 _*19
  pghad_health_warnings{job="pghad",instance="e",code="store_members",name="e",scope="demo"}: _*242 0*8
  pghad_health_warnings{job="pghad",instance="e",code="store_read_only",name="e",scope="copy"}: _*1 0*230 _*19
  pghad_health_warnings{job="pghad",instance="e",code="store_read_only",name="e",scope="demo"}: _*242 0*8
  pghad_health_warnings{job="pghad",instance="e",code="stray",name="e",scope="copy"}: _*1 0*230 _*19
  pghad_health_warnings{job="pghad",instance="e",code="stray",name="e",scope="demo"}: _*242 0*8
  pghad_health_warnings{job="pghad",instance="e",code="strict_off",name="e",scope="copy"}: _*1 0*230 _*19
  pghad_health_warnings{job="pghad",instance="e",code="strict_off",name="e",scope="demo"}: _*242 0*8
  pghad_health_warnings{job="pghad",instance="e",code="subscription",name="e",scope="copy"}: _*1 0*230 _*19
  pghad_health_warnings{job="pghad",instance="e",code="subscription",name="e",scope="demo"}: _*242 0*8
  pghad_health_warnings{job="pghad",instance="e",code="synchronous_commit",name="e",scope="copy"}: _*1 0*230 _*19
  pghad_health_warnings{job="pghad",instance="e",code="synchronous_commit",name="e",scope="demo"}: _*242 0*8
  pghad_health_warnings{job="pghad",instance="e",code="unfit",name="e",scope="copy"}: _*1 1*2 0*228 _*19
  pghad_health_warnings{job="pghad",instance="e",code="unfit",name="e",scope="demo"}: _*242 0*8
  pghad_health_warnings{job="pghad",instance="e",code="witness_full",name="e",scope="copy"}: _*1 0*230 _*19
  pghad_health_warnings{job="pghad",instance="e",code="witness_full",name="e",scope="demo"}: _*242 0*8
  pghad_health_warnings{job="pghad",instance="e",code="wraparound",name="e",scope="copy"}: _*1 0*230 _*19
  pghad_health_warnings{job="pghad",instance="e",code="wraparound",name="e",scope="demo"}: _*242 0*8
  pghad_health_warnings{job="pghad",instance="e",code="zones",name="e",scope="copy"}: _*1 0*230 _*19
  pghad_health_warnings{job="pghad",instance="e",code="zones",name="e",scope="demo"}: _*242 0*8
  pghad_health_warnings{job="pghad",instance="f",code="archive",name="f",scope="copy"}: _*1 0*231 _*18
  pghad_health_warnings{job="pghad",instance="f",code="archive",name="f",scope="demo"}: _*243 0*7
  pghad_health_warnings{job="pghad",instance="f",code="at_risk",name="f",scope="copy"}: _*1 0*231 _*18
  pghad_health_warnings{job="pghad",instance="f",code="at_risk",name="f",scope="demo"}: _*243 0*7
  pghad_health_warnings{job="pghad",instance="f",code="candidates",name="f",scope="copy"}: _*1 0*231 _*18
  pghad_health_warnings{job="pghad",instance="f",code="candidates",name="f",scope="demo"}: _*243 0*7
  pghad_health_warnings{job="pghad",instance="f",code="cannot_start",name="f",scope="copy"}: _*1 0*231 _*18
  pghad_health_warnings{job="pghad",instance="f",code="cannot_start",name="f",scope="demo"}: _*243 0*7
  pghad_health_warnings{job="pghad",instance="f",code="config_differs",name="f",scope="copy"}: _*1 0*231 _*18
  pghad_health_warnings{job="pghad",instance="f",code="config_differs",name="f",scope="demo"}: _*243 0*7
  pghad_health_warnings{job="pghad",instance="f",code="consumers_stalled",name="f",scope="copy"}: _*1 0*231 _*18
  pghad_health_warnings{job="pghad",instance="f",code="consumers_stalled",name="f",scope="demo"}: _*243 0*7
  pghad_health_warnings{job="pghad",instance="f",code="logical_slot",name="f",scope="copy"}: _*1 0*231 _*18
  pghad_health_warnings{job="pghad",instance="f",code="logical_slot",name="f",scope="demo"}: _*243 0*7
  pghad_health_warnings{job="pghad",instance="f",code="logical_slots_lost",name="f",scope="copy"}: _*1 0*231 _*18
  pghad_health_warnings{job="pghad",instance="f",code="logical_slots_lost",name="f",scope="demo"}: _*243 0*7
  pghad_health_warnings{job="pghad",instance="f",code="maintenance",name="f",scope="copy"}: _*1 0*231 _*18
  pghad_health_warnings{job="pghad",instance="f",code="maintenance",name="f",scope="demo"}: _*243 0*7
  pghad_health_warnings{job="pghad",instance="f",code="no_writes",name="f",scope="copy"}: _*1 0*162 1*3 0*66 _*18
  pghad_health_warnings{job="pghad",instance="f",code="no_writes",name="f",scope="demo"}: _*243 1*5 0*2
  pghad_health_warnings{job="pghad",instance="f",code="node_down",name="f",scope="copy"}: _*1 2*1 0*135 1*1 0*94 _*18
  pghad_health_warnings{job="pghad",instance="f",code="node_down",name="f",scope="demo"}: _*243 0*7
  pghad_health_warnings{job="pghad",instance="f",code="preserved",name="f",scope="copy"}: _*1 0*231 _*18
  pghad_health_warnings{job="pghad",instance="f",code="preserved",name="f",scope="demo"}: _*243 0*7
  pghad_health_warnings{job="pghad",instance="f",code="replaced_binaries",name="f",scope="copy"}: _*1 0*231 _*18
  pghad_health_warnings{job="pghad",instance="f",code="replaced_binaries",name="f",scope="demo"}: _*243 0*7
  pghad_health_warnings{job="pghad",instance="f",code="replay_lag",name="f",scope="copy"}: _*1 0*231 _*18
  pghad_health_warnings{job="pghad",instance="f",code="replay_lag",name="f",scope="demo"}: _*243 0*7
  pghad_health_warnings{job="pghad",instance="f",code="standbys",name="f",scope="copy"}: _*1 1*1 0*230 _*18
  pghad_health_warnings{job="pghad",instance="f",code="standbys",name="f",scope="demo"}: _*243 0*7
  pghad_health_warnings{job="pghad",instance="f",code="store",name="f",scope="copy"}: _*1 0*231 _*18
  pghad_health_warnings{job="pghad",instance="f",code="store",name="f",scope="demo"}: _*243 0*7
  pghad_health_warnings{job="pghad",instance="f",code="store_member_down",name="f",scope="copy"}: _*1 0*231 _*18
  pghad_health_warnings{job="pghad",instance="f",code="store_member_down",name="f",scope="demo"}: _*243 0*7
  pghad_health_warnings{job="pghad",instance="f",code="store_members",name="f",scope="copy"}: _*1 0*231 _*18
  pghad_health_warnings{job="pghad",instance="f",code="store_members",name="f",scope="demo"}: _*243 0*7
  pghad_health_warnings{job="pghad",instance="f",code="store_read_only",name="f",scope="copy"}: _*1 0*231 _*18
  pghad_health_warnings{job="pghad",instance="f",code="store_read_only",name="f",scope="demo"}: _*243 0*7
  pghad_health_warnings{job="pghad",instance="f",code="stray",name="f",scope="copy"}: _*1 0*231 _*18
  pghad_health_warnings{job="pghad",instance="f",code="stray",name="f",scope="demo"}: _*243 0*7
  pghad_health_warnings{job="pghad",instance="f",code="strict_off",name="f",scope="copy"}: _*1 0*231 _*18
  pghad_health_warnings{job="pghad",instance="f",code="strict_off",name="f",scope="demo"}: _*243 0*7
  pghad_health_warnings{job="pghad",instance="f",code="subscription",name="f",scope="copy"}: _*1 0*231 _*18
  pghad_health_warnings{job="pghad",instance="f",code="subscription",name="f",scope="demo"}: _*243 0*7
  pghad_health_warnings{job="pghad",instance="f",code="synchronous_commit",name="f",scope="copy"}: _*1 0*231 _*18
  pghad_health_warnings{job="pghad",instance="f",code="synchronous_commit",name="f",scope="demo"}: _*243 0*7
  pghad_health_warnings{job="pghad",instance="f",code="unfit",name="f",scope="copy"}: _*1 0*231 _*18
  pghad_health_warnings{job="pghad",instance="f",code="unfit",name="f",scope="demo"}: _*243 0*7
  pghad_health_warnings{job="pghad",instance="f",code="witness_full",name="f",scope="copy"}: _*1 0*231 _*18
  pghad_health_warnings{job="pghad",instance="f",code="witness_full",name="f",scope="demo"}: _*243 0*7
  pghad_health_warnings{job="pghad",instance="f",code="wraparound",name="f",scope="copy"}: _*1 0*231 _*18
  pghad_health_warnings{job="pghad",instance="f",code="wraparound",name="f",scope="demo"}: _*243 0*7
  pghad_health_warnings{job="pghad",instance="f",code="zones",name="f",scope="copy"}: _*1 0*231 _*18
  pghad_health_warnings{job="pghad",instance="f",code="zones",name="f",scope="demo"}: _*243 0*7
  pghad_hung{job="pghad",instance="a",name="a",scope="demo"}: 0*250
  pghad_hung{job="pghad",instance="b",name="b",scope="demo"}: 0*250
  pghad_hung{job="pghad",instance="c",name="c",scope="demo"}: 0*250
  pghad_hung{job="pghad",instance="d",name="d",scope="copy"}: _*1 0*229 _*20
  pghad_hung{job="pghad",instance="d",name="d",scope="demo"}: _*241 0*9
  pghad_hung{job="pghad",instance="e",name="e",scope="copy"}: _*1 0*230 _*19
  pghad_hung{job="pghad",instance="e",name="e",scope="demo"}: _*241 0*9
  pghad_hung{job="pghad",instance="f",name="f",scope="copy"}: _*1 0*231 _*18
  pghad_hung{job="pghad",instance="f",name="f",scope="demo"}: _*241 0*9
  pghad_member_replay_lag_bytes{job="pghad",instance="a",member="b",name="a",scope="demo"}: 0*90 _*150 0*10
  pghad_member_replay_lag_bytes{job="pghad",instance="a",member="c",name="a",scope="demo"}: 0*90 _*150 0*10
  pghad_member_replay_lag_bytes{job="pghad",instance="b",member="a",name="b",scope="demo"}: _*93 0*62 _*95
  pghad_member_replay_lag_bytes{job="pghad",instance="b",member="c",name="b",scope="demo"}: _*92 0*63 _*95
  pghad_member_replay_lag_bytes{job="pghad",instance="d",member="e",name="d",scope="copy"}: _*166 0*64 _*20
  pghad_member_replay_lag_bytes{job="pghad",instance="d",member="e",name="d",scope="demo"}: _*247 0*3
  pghad_member_replay_lag_bytes{job="pghad",instance="d",member="f",name="d",scope="copy"}: _*166 0*64 _*20
  pghad_member_replay_lag_bytes{job="pghad",instance="d",member="f",name="d",scope="demo"}: _*247 0*3
  pghad_multixact_age{job="pghad",instance="a",name="a",scope="demo"}: 0*90 _*150 0*10
  pghad_multixact_age{job="pghad",instance="b",name="b",scope="demo"}: _*92 0*63 _*95
  pghad_multixact_age{job="pghad",instance="d",name="d",scope="copy"}: _*166 0*64 _*20
  pghad_multixact_age{job="pghad",instance="d",name="d",scope="demo"}: _*247 0*3
  pghad_outage_duration_seconds_count{job="pghad",instance="a",cause="failover",name="a",scope="demo"}: 0*250
  pghad_outage_duration_seconds_count{job="pghad",instance="a",cause="operator",name="a",scope="demo"}: 0*250
  pghad_outage_duration_seconds_count{job="pghad",instance="a",cause="promoted",name="a",scope="demo"}: 0*240 1*10
  pghad_outage_duration_seconds_count{job="pghad",instance="a",cause="restart",name="a",scope="demo"}: 0*250
  pghad_outage_duration_seconds_count{job="pghad",instance="a",cause="stall",name="a",scope="demo"}: 0*250
  pghad_outage_duration_seconds_count{job="pghad",instance="a",cause="switchover",name="a",scope="demo"}: 0*250
  pghad_outage_duration_seconds_count{job="pghad",instance="b",cause="failover",name="b",scope="demo"}: 0*250
  pghad_outage_duration_seconds_count{job="pghad",instance="b",cause="operator",name="b",scope="demo"}: 0*250
  pghad_outage_duration_seconds_count{job="pghad",instance="b",cause="promoted",name="b",scope="demo"}: 0*250
  pghad_outage_duration_seconds_count{job="pghad",instance="b",cause="restart",name="b",scope="demo"}: 0*250
  pghad_outage_duration_seconds_count{job="pghad",instance="b",cause="stall",name="b",scope="demo"}: 0*250
  pghad_outage_duration_seconds_count{job="pghad",instance="b",cause="switchover",name="b",scope="demo"}: 0*92 1*158
  pghad_outage_duration_seconds_count{job="pghad",instance="c",cause="failover",name="c",scope="demo"}: 0*250
  pghad_outage_duration_seconds_count{job="pghad",instance="c",cause="operator",name="c",scope="demo"}: 0*250
  pghad_outage_duration_seconds_count{job="pghad",instance="c",cause="promoted",name="c",scope="demo"}: 0*250
  pghad_outage_duration_seconds_count{job="pghad",instance="c",cause="restart",name="c",scope="demo"}: 0*250
  pghad_outage_duration_seconds_count{job="pghad",instance="c",cause="stall",name="c",scope="demo"}: 0*250
  pghad_outage_duration_seconds_count{job="pghad",instance="c",cause="switchover",name="c",scope="demo"}: 0*250
  pghad_outage_duration_seconds_count{job="pghad",instance="d",cause="failover",name="d",scope="copy"}: _*1 0*229 _*20
  pghad_outage_duration_seconds_count{job="pghad",instance="d",cause="failover",name="d",scope="demo"}: _*241 0*6 1*3
  pghad_outage_duration_seconds_count{job="pghad",instance="d",cause="operator",name="d",scope="copy"}: _*1 0*229 _*20
  pghad_outage_duration_seconds_count{job="pghad",instance="d",cause="operator",name="d",scope="demo"}: _*241 0*9
  pghad_outage_duration_seconds_count{job="pghad",instance="d",cause="promoted",name="d",scope="copy"}: _*1 0*165 1*64 _*20
  pghad_outage_duration_seconds_count{job="pghad",instance="d",cause="promoted",name="d",scope="demo"}: _*241 0*9
  pghad_outage_duration_seconds_count{job="pghad",instance="d",cause="restart",name="d",scope="copy"}: _*1 0*229 _*20
  pghad_outage_duration_seconds_count{job="pghad",instance="d",cause="restart",name="d",scope="demo"}: _*241 0*9
  pghad_outage_duration_seconds_count{job="pghad",instance="d",cause="stall",name="d",scope="copy"}: _*1 0*229 _*20
  pghad_outage_duration_seconds_count{job="pghad",instance="d",cause="stall",name="d",scope="demo"}: _*241 0*9
  pghad_outage_duration_seconds_count{job="pghad",instance="d",cause="switchover",name="d",scope="copy"}: _*1 0*229 _*20
  pghad_outage_duration_seconds_count{job="pghad",instance="d",cause="switchover",name="d",scope="demo"}: _*241 0*9
  pghad_outage_duration_seconds_count{job="pghad",instance="e",cause="failover",name="e",scope="copy"}: _*1 0*230 _*19
  pghad_outage_duration_seconds_count{job="pghad",instance="e",cause="failover",name="e",scope="demo"}: _*241 0*9
  pghad_outage_duration_seconds_count{job="pghad",instance="e",cause="operator",name="e",scope="copy"}: _*1 0*230 _*19
  pghad_outage_duration_seconds_count{job="pghad",instance="e",cause="operator",name="e",scope="demo"}: _*241 0*9
  pghad_outage_duration_seconds_count{job="pghad",instance="e",cause="promoted",name="e",scope="copy"}: _*1 0*230 _*19
  pghad_outage_duration_seconds_count{job="pghad",instance="e",cause="promoted",name="e",scope="demo"}: _*241 0*9
  pghad_outage_duration_seconds_count{job="pghad",instance="e",cause="restart",name="e",scope="copy"}: _*1 0*230 _*19
  pghad_outage_duration_seconds_count{job="pghad",instance="e",cause="restart",name="e",scope="demo"}: _*241 0*9
  pghad_outage_duration_seconds_count{job="pghad",instance="e",cause="stall",name="e",scope="copy"}: _*1 0*230 _*19
  pghad_outage_duration_seconds_count{job="pghad",instance="e",cause="stall",name="e",scope="demo"}: _*241 0*9
  pghad_outage_duration_seconds_count{job="pghad",instance="e",cause="switchover",name="e",scope="copy"}: _*1 0*230 _*19
  pghad_outage_duration_seconds_count{job="pghad",instance="e",cause="switchover",name="e",scope="demo"}: _*241 0*9
  pghad_outage_duration_seconds_count{job="pghad",instance="f",cause="failover",name="f",scope="copy"}: _*1 0*231 _*18
  pghad_outage_duration_seconds_count{job="pghad",instance="f",cause="failover",name="f",scope="demo"}: _*241 0*9
  pghad_outage_duration_seconds_count{job="pghad",instance="f",cause="operator",name="f",scope="copy"}: _*1 0*231 _*18
  pghad_outage_duration_seconds_count{job="pghad",instance="f",cause="operator",name="f",scope="demo"}: _*241 0*9
  pghad_outage_duration_seconds_count{job="pghad",instance="f",cause="promoted",name="f",scope="copy"}: _*1 0*231 _*18
  pghad_outage_duration_seconds_count{job="pghad",instance="f",cause="promoted",name="f",scope="demo"}: _*241 0*9
  pghad_outage_duration_seconds_count{job="pghad",instance="f",cause="restart",name="f",scope="copy"}: _*1 0*231 _*18
  pghad_outage_duration_seconds_count{job="pghad",instance="f",cause="restart",name="f",scope="demo"}: _*241 0*9
  pghad_outage_duration_seconds_count{job="pghad",instance="f",cause="stall",name="f",scope="copy"}: _*1 0*231 _*18
  pghad_outage_duration_seconds_count{job="pghad",instance="f",cause="stall",name="f",scope="demo"}: _*241 0*9
  pghad_outage_duration_seconds_count{job="pghad",instance="f",cause="switchover",name="f",scope="copy"}: _*1 0*231 _*18
  pghad_outage_duration_seconds_count{job="pghad",instance="f",cause="switchover",name="f",scope="demo"}: _*241 0*9
  pghad_postgres_starts_total{job="pghad",instance="a",name="a",scope="demo"}: 1*92 2*158
  pghad_postgres_starts_total{job="pghad",instance="b",name="b",scope="demo"}: 1*163 2*87
  pghad_postgres_starts_total{job="pghad",instance="c",name="c",scope="demo"}: 1*250
  pghad_postgres_starts_total{job="pghad",instance="d",name="d",scope="copy"}: _*1 1*229 _*20
  pghad_postgres_starts_total{job="pghad",instance="d",name="d",scope="demo"}: _*241 0*4 1*5
  pghad_postgres_starts_total{job="pghad",instance="e",name="e",scope="copy"}: _*1 1*230 _*19
  pghad_postgres_starts_total{job="pghad",instance="e",name="e",scope="demo"}: _*241 0*4 1*5
  pghad_postgres_starts_total{job="pghad",instance="f",name="f",scope="copy"}: _*1 1*231 _*18
  pghad_postgres_starts_total{job="pghad",instance="f",name="f",scope="demo"}: _*241 1*9
  pghad_quorum_acks_missing{job="pghad",instance="a",name="a",scope="demo"}: 0*90 _*150 0*10
  pghad_quorum_acks_missing{job="pghad",instance="b",name="b",scope="demo"}: _*92 0*63 _*95
  pghad_quorum_acks_missing{job="pghad",instance="d",name="d",scope="copy"}: _*166 0*64 _*20
  pghad_quorum_acks_missing{job="pghad",instance="d",name="d",scope="demo"}: _*247 0*3
  pghad_replay_behind{job="pghad",instance="a",name="a",scope="demo"}: 0*250
  pghad_replay_behind{job="pghad",instance="b",name="b",scope="demo"}: 0*250
  pghad_replay_behind{job="pghad",instance="c",name="c",scope="demo"}: 0*250
  pghad_replay_behind{job="pghad",instance="d",name="d",scope="copy"}: _*1 0*229 _*20
  pghad_replay_behind{job="pghad",instance="d",name="d",scope="demo"}: _*241 0*9
  pghad_replay_behind{job="pghad",instance="e",name="e",scope="copy"}: _*1 0*230 _*19
  pghad_replay_behind{job="pghad",instance="e",name="e",scope="demo"}: _*241 0*9
  pghad_replay_behind{job="pghad",instance="f",name="f",scope="copy"}: _*1 0*231 _*18
  pghad_replay_behind{job="pghad",instance="f",name="f",scope="demo"}: _*241 0*9
  pghad_replay_delayed{job="pghad",instance="a",name="a",scope="demo"}: 0*250
  pghad_replay_delayed{job="pghad",instance="b",name="b",scope="demo"}: 0*250
  pghad_replay_delayed{job="pghad",instance="c",name="c",scope="demo"}: 0*250
  pghad_replay_delayed{job="pghad",instance="d",name="d",scope="copy"}: _*1 0*229 _*20
  pghad_replay_delayed{job="pghad",instance="d",name="d",scope="demo"}: _*241 0*9
  pghad_replay_delayed{job="pghad",instance="e",name="e",scope="copy"}: _*1 0*230 _*19
  pghad_replay_delayed{job="pghad",instance="e",name="e",scope="demo"}: _*241 0*9
  pghad_replay_delayed{job="pghad",instance="f",name="f",scope="copy"}: _*1 0*231 _*18
  pghad_replay_delayed{job="pghad",instance="f",name="f",scope="demo"}: _*241 0*9
  pghad_slot_retained_wal_bytes{job="pghad",instance="a",name="a",scope="demo",slot="pghad_b"}: 0*91 _*2 0*137 3.3e+07*1 6.7e+07*1 0*18
  pghad_slot_retained_wal_bytes{job="pghad",instance="a",name="a",scope="demo",slot="pghad_c"}: 0*91 _*2 0*137 5e+07*1 1e+08*1 0*18
  pghad_slot_retained_wal_bytes{job="pghad",instance="b",name="b",scope="demo",slot="pghad_a"}: 0*155 _*7 0*68 1.2e+08*1 3.3e+08*2 0*17
  pghad_slot_retained_wal_bytes{job="pghad",instance="b",name="b",scope="demo",slot="pghad_c"}: 0*155 _*7 0*68 1.2e+08*1 3.3e+08*2 0*17
  pghad_slot_retained_wal_bytes{job="pghad",instance="c",name="c",scope="demo",slot="pghad_a"}: 0*230 6.6e+07*1 3.3e+08*1 0*18
  pghad_slot_retained_wal_bytes{job="pghad",instance="c",name="c",scope="demo",slot="pghad_b"}: 0*230 6.6e+07*1 3.3e+08*1 0*18
  pghad_slot_retained_wal_bytes{job="pghad",instance="d",name="d",scope="copy",slot="pghad_e"}: _*1 1.6e+07*6 0*223 _*20
  pghad_slot_retained_wal_bytes{job="pghad",instance="d",name="d",scope="copy",slot="pghad_f"}: _*1 1.6e+07*6 0*223 _*20
  pghad_slot_retained_wal_bytes{job="pghad",instance="d",name="d",scope="demo",slot="pghad_e"}: _*245 3.4e+08*1 0*4
  pghad_slot_retained_wal_bytes{job="pghad",instance="d",name="d",scope="demo",slot="pghad_f"}: _*245 3.4e+08*2 0*3
  pghad_slot_retained_wal_bytes{job="pghad",instance="e",name="e",scope="copy",slot="pghad_d"}: _*1 0*210 6.6e+07*1 2e+08*1 1.5e+08*1 2.2e+08*4 0*13 _*19
  pghad_slot_retained_wal_bytes{job="pghad",instance="e",name="e",scope="copy",slot="pghad_f"}: _*1 0*210 6.6e+07*1 2e+08*1 8.3e+07*1 1.5e+08*4 0*13 _*19
  pghad_slot_retained_wal_bytes{job="pghad",instance="e",name="e",scope="demo",slot="pghad_d"}: _*246 3.4e+08*4
  pghad_slot_retained_wal_bytes{job="pghad",instance="e",name="e",scope="demo",slot="pghad_f"}: _*246 0*4
  pghad_slot_retained_wal_bytes{job="pghad",instance="f",name="f",scope="copy",slot="pghad_d"}: _*2 1.6e+07*6 0*203 3.2e+07*1 1.8e+08*1 2.7e+08*1 1.5e+08*5 0*13 _*18
  pghad_slot_retained_wal_bytes{job="pghad",instance="f",name="f",scope="copy",slot="pghad_e"}: _*2 1.6e+07*6 0*203 3.2e+07*1 1.8e+08*1 2.7e+08*1 1.3e+08*5 0*13 _*18
  pghad_slot_retained_wal_bytes{job="pghad",instance="f",name="f",scope="demo",slot="pghad_d"}: _*243 3.5e+08*3 0*4
  pghad_slot_retained_wal_bytes{job="pghad",instance="f",name="f",scope="demo",slot="pghad_e"}: _*243 3.5e+08*7
  pghad_source_lag_bytes{job="pghad",instance="a",name="a",scope="demo"}: _*164 0*62 3.3e+08*5 2.2e+08*1 0*8 _*10
  pghad_source_lag_bytes{job="pghad",instance="d",name="d",scope="copy"}: _*138 0*27 _*85
  pghad_source_lag_bytes{job="pghad",instance="e",name="e",scope="copy"}: _*1 0*137 _*112
  pghad_source_streaming{job="pghad",instance="a",name="a",scope="demo"}: _*164 0*1 1*31 0*1 1*35 0*8 _*10
  pghad_source_streaming{job="pghad",instance="d",name="d",scope="copy"}: _*138 0*1 1*23 0*1 1*2 _*85
  pghad_source_streaming{job="pghad",instance="e",name="e",scope="copy"}: _*1 1*92 0*1 1*44 _*112
  pghad_warnings{job="pghad",instance="a",name="a",scope="demo"}: 0*250
  pghad_warnings{job="pghad",instance="b",name="b",scope="demo"}: 0*250
  pghad_warnings{job="pghad",instance="c",name="c",scope="demo"}: 0*250
  pghad_warnings{job="pghad",instance="d",name="d",scope="copy"}: _*1 0*229 _*20
  pghad_warnings{job="pghad",instance="d",name="d",scope="demo"}: _*241 0*9
  pghad_warnings{job="pghad",instance="e",name="e",scope="copy"}: _*1 0*230 _*19
  pghad_warnings{job="pghad",instance="e",name="e",scope="demo"}: _*241 0*9
  pghad_warnings{job="pghad",instance="f",name="f",scope="copy"}: _*1 0*231 _*18
  pghad_warnings{job="pghad",instance="f",name="f",scope="demo"}: _*241 0*9
  pghad_writes_refused{job="pghad",instance="a",name="a",scope="demo"}: 0*250
  pghad_writes_refused{job="pghad",instance="b",name="b",scope="demo"}: 0*250
  pghad_writes_refused{job="pghad",instance="c",name="c",scope="demo"}: 0*250
  pghad_writes_refused{job="pghad",instance="d",name="d",scope="copy"}: _*1 0*229 _*20
  pghad_writes_refused{job="pghad",instance="d",name="d",scope="demo"}: _*241 0*9
  pghad_writes_refused{job="pghad",instance="e",name="e",scope="copy"}: _*1 0*230 _*19
  pghad_writes_refused{job="pghad",instance="e",name="e",scope="demo"}: _*241 0*9
  pghad_writes_refused{job="pghad",instance="f",name="f",scope="copy"}: _*1 0*231 _*18
  pghad_writes_refused{job="pghad",instance="f",name="f",scope="demo"}: _*241 0*9
  pghad_xid_age{job="pghad",instance="a",name="a",scope="demo"}: 0*90 _*150 0*10
  pghad_xid_age{job="pghad",instance="b",name="b",scope="demo"}: _*92 0*63 _*95
  pghad_xid_age{job="pghad",instance="d",name="d",scope="copy"}: _*166 0*64 _*20
  pghad_xid_age{job="pghad",instance="d",name="d",scope="demo"}: _*247 0*3
  up{job="pghad",instance="a"}: 1*250
  up{job="pghad",instance="b"}: 1*250
  up{job="pghad",instance="c"}: 1*250
  up{job="pghad",instance="d"}: _*1 1*229 0*11 1*9
  up{job="pghad",instance="e"}: _*1 1*230 0*10 1*9
  up{job="pghad",instance="f"}: _*1 1*231 0*9 1*9
