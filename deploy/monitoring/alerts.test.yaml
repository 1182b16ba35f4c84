# promtool test rules deploy/monitoring/alerts.test.yaml
# Agents report each state. Its alert, and no other, fires once after its time, and not before.
rule_files: [alerts.yaml]
evaluation_interval: 1m
tests:
  - name: QuorumLost
    interval: 1m
    input_series:
      - { series: 'requorum_state{state="quorum-lost",job="requorum",instance="a"}', values: 1x2 }
      - { series: 'requorum_state{state="quorum-lost",job="requorum",instance="b"}', values: 1x2 }
    promql_expr_test:
      - { expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 0m }
      - { expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 2m, exp_samples: [{ labels: '{alertname="RequorumQuorumLost"}', value: 1 }] }
  - name: OutageNeedsOperator
    interval: 1m
    input_series:
      - { series: 'requorum_operator_needed{job="requorum",instance="a"}', values: 1x2 }
      - { series: 'requorum_quorum{job="requorum",instance="a"}', values: 0x2 }
    promql_expr_test:
      - { expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 0m }
      - { expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 2m, exp_samples: [{ labels: '{alertname="RequorumOutageNeedsOperator"}', value: 1 }] }
  - name: OperatorNeeded
    interval: 1m
    input_series:
      - { series: 'requorum_operator_needed{job="requorum",instance="a"}', values: 1x31 }
      - { series: 'requorum_quorum{job="requorum",instance="a"}', values: 1x31 }
    promql_expr_test:
      - { expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 29m }
      - { expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 31m, exp_samples: [{ labels: '{alertname="RequorumOperatorNeeded"}', value: 1 }] }
  - name: TwoClusters
    interval: 1m
    input_series:
      - { series: 'requorum_unprotected_reason{code="TWO_CLUSTERS",job="requorum",instance="a"}', values: 1x1 }
      - { series: 'requorum_unprotected_reason{code="TWO_CLUSTERS",job="requorum",instance="b"}', values: 1x1 }
    promql_expr_test:
      - { expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 1m, exp_samples: [{ labels: '{alertname="RequorumTwoClusters"}', value: 1 }] }
  - name: ApprovalNeeded
    interval: 1m
    input_series:
      - { series: 'requorum_parked{for="approval-ask",job="requorum",instance="a"}', values: 1x1 }
      - { series: 'requorum_parked{for="approval-ask",job="requorum",instance="b"}', values: 1x1 }
    promql_expr_test:
      - { expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 1m, exp_samples: [{ labels: '{alertname="RequorumApprovalNeeded"}', value: 1 }] }
  - name: NothingToRestore
    interval: 1m
    input_series:
      - { series: 'requorum_parked{for="approval-no-source",job="requorum",instance="a"}', values: 1x1 }
      - { series: 'requorum_parked{for="approval-no-source",job="requorum",instance="b"}', values: 1x1 }
    promql_expr_test:
      - { expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 1m, exp_samples: [{ labels: '{alertname="RequorumNothingToRestore"}', value: 1 }] }
  - name: TooFewNodes
    interval: 1m
    input_series:
      - { series: 'requorum_parked{for="min-members",job="requorum",instance="a"}', values: 1x1 }
      - { series: 'requorum_parked{for="min-members",job="requorum",instance="b"}', values: 1x1 }
    promql_expr_test:
      - { expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 1m, exp_samples: [{ labels: '{alertname="RequorumTooFewNodes"}', value: 1 }] }
  - name: RestoreTakesLong
    interval: 1m
    input_series:
      - { series: 'requorum_state{state="restoring",job="requorum",instance="a"}', values: 1x16 }
      - { series: 'requorum_state{state="restoring",job="requorum",instance="b"}', values: 1x16 }
    promql_expr_test:
      - { expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 12m }
      - { expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 16m, exp_samples: [{ labels: '{alertname="RequorumRestoreTakesLong"}', value: 1 }] }
  - name: ClusterStopped
    interval: 1m
    input_series:
      - { series: 'requorum_state{state="stopped",job="requorum",instance="a"}', values: 1x16 }
      - { series: 'requorum_state{state="stopped",job="requorum",instance="b"}', values: 1x16 }
    promql_expr_test:
      - { expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 12m }
      - { expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 16m, exp_samples: [{ labels: '{alertname="RequorumClusterStopped"}', value: 1 }] }
  - name: StateUnknown
    interval: 1m
    input_series:
      - { series: 'requorum_state{state="unknown",job="requorum",instance="a"}', values: 1x11 }
      - { series: 'requorum_state{state="unknown",job="requorum",instance="b"}', values: 1x11 }
    promql_expr_test:
      - { expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 7m }
      - { expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 11m, exp_samples: [{ labels: '{alertname="RequorumStateUnknown"}', value: 1 }] }
  - name: AgentDown
    interval: 1m
    input_series:
      - { series: 'up{job="requorum",instance="a"}', values: 0x6 }
    promql_expr_test:
      - { expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 2m }
      - { expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 6m, exp_samples: [{ labels: '{alertname="RequorumAgentDown"}', value: 1 }] }
  - name: MemberUnreachable
    interval: 1m
    input_series:
      - { series: 'requorum_member_state{state="unreachable",member="a",job="requorum",instance="a"}', values: 1x6 }
      - { series: 'requorum_member_state{state="unreachable",member="a",job="requorum",instance="b"}', values: 1x6 }
    promql_expr_test:
      - { expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 2m }
      - { expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 6m, exp_samples: [{ labels: '{alertname="RequorumMemberUnreachable"}', value: 1 }] }
  - name: MemberNotRepaired
    interval: 1m
    input_series:
      - { series: 'requorum_member_state{state="dead",member="a",job="requorum",instance="a"}', values: 1x31 }
      - { series: 'requorum_member_state{state="dead",member="a",job="requorum",instance="b"}', values: 1x31 }
    promql_expr_test:
      - { expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 27m }
      - { expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 31m, exp_samples: [{ labels: '{alertname="RequorumMemberNotRepaired"}', value: 1 }] }
  - name: PausedForADay
    interval: 1m
    input_series:
      - { series: 'requorum_paused{job="requorum",instance="a"}', values: 1x1441 }
      - { series: 'requorum_paused{job="requorum",instance="b"}', values: 1x1441 }
    promql_expr_test:
      - { expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 1437m }
      - { expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 1441m, exp_samples: [{ labels: '{alertname="RequorumPausedForADay"}', value: 1 }] }
  - name: NoSnapshotForLong
    interval: 1m
    input_series:
      - { series: 'requorum_unsaved_since_timestamp_seconds{job="requorum",instance="a"}', values: 0x16 }
      - { series: 'requorum_unsaved_since_timestamp_seconds{job="requorum",instance="b"}', values: 0x16 }
    promql_expr_test:
      - { expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 12m }
      - { expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 16m, exp_samples: [{ labels: '{alertname="RequorumNoSnapshotForLong"}', value: 1 }] }
  - name: RestoreTestOverdue
    interval: 1m
    input_series:
      - { series: 'requorum_restore_test_overdue{job="requorum",instance="a"}', values: 1x6 }
      - { series: 'requorum_restore_test_overdue{job="requorum",instance="b"}', values: 1x6 }
    promql_expr_test:
      - { expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 4m }
      - { expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 6m, exp_samples: [{ labels: '{alertname="RequorumRestoreTestOverdue"}', value: 1 }] }
  - name: agents that test weekly need no rehearsal every two days
    interval: 1m
    input_series:
      - { series: 'requorum_incarnation{job="requorum",instance="a"}', values: 1x2882 }
      - { series: 'requorum_rehearsal_timestamp_seconds{job="requorum",instance="a"}', values: 0x2882 }
      - { series: 'requorum_restore_test_due_timestamp_seconds{job="requorum",instance="a"}', values: 604800x2882 }
    promql_expr_test:
      - { expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 2882m }
  - name: NoRehearsalForTwoDays
    interval: 1m
    input_series:
      - { series: 'requorum_rehearsal_timestamp_seconds{job="requorum",instance="a"}', values: 0x2882 }
      - { series: 'requorum_rehearsal_timestamp_seconds{job="requorum",instance="b"}', values: 0x2882 }
    promql_expr_test:
      - { expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 2878m }
      - { expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 2882m, exp_samples: [{ labels: '{alertname="RequorumNoRehearsalForTwoDays"}', value: 1 }] }
  - name: NeverRehearsed
    interval: 1m
    input_series:
      - { series: 'requorum_incarnation{job="requorum",instance="a"}', values: 1x2882 }
      - { series: 'requorum_incarnation{job="requorum",instance="b"}', values: 1x2882 }
    promql_expr_test:
      - { expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 2878m }
      - { expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 2882m, exp_samples: [{ labels: '{alertname="RequorumNeverRehearsed"}', value: 1 }] }
  - name: RehearsalFailed
    interval: 1m
    input_series:
      - { series: 'requorum_rehearsal_passed{job="requorum",instance="a"}', values: 0x1 }
    promql_expr_test:
      - { expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 1m, exp_samples: [{ labels: '{alertname="RequorumRehearsalFailed"}', value: 1 }] }
  - name: SnapshotsNotPruned
    interval: 1m
    input_series:
      - { series: 'requorum_unpruned_since_timestamp_seconds{job="requorum",instance="a"}', values: 0x10083 }
      - { series: 'requorum_unpruned_since_timestamp_seconds{job="requorum",instance="b"}', values: 0x10083 }
    promql_expr_test:
      - { expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 10079m }
      - { expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 10083m, exp_samples: [{ labels: '{alertname="RequorumSnapshotsNotPruned"}', value: 1 }] }
  - name: AgentTooOld
    interval: 1m
    input_series:
      - { series: 'requorum_reason{code="AGENT_TOO_OLD",job="requorum",instance="a"}', values: 1x6 }
      - { series: 'requorum_reason{code="AGENT_TOO_OLD",job="requorum",instance="b"}', values: 1x6 }
    promql_expr_test:
      - { expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 2m }
      - { expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 6m, exp_samples: [{ labels: '{alertname="RequorumAgentTooOld"}', value: 1 }] }
  - name: BucketLost
    interval: 1m
    input_series:
      - { series: 'requorum_reason{code="BUCKET_LOST",job="requorum",instance="a"}', values: 1x6 }
      - { series: 'requorum_reason{code="BUCKET_LOST",job="requorum",instance="b"}', values: 1x6 }
    promql_expr_test:
      - { expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 2m }
      - { expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 6m, exp_samples: [{ labels: '{alertname="RequorumBucketLost"}', value: 1 }] }
  - name: CertificateExpired
    interval: 1m
    input_series:
      - { series: 'requorum_reason{code="CERTIFICATE_EXPIRED",job="requorum",instance="a"}', values: 1x3 }
      - { series: 'requorum_reason{code="CERTIFICATE_EXPIRED",job="requorum",instance="b"}', values: 1x3 }
    promql_expr_test:
      - { expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 1m }
      - { expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 3m, exp_samples: [{ labels: '{alertname="RequorumCertificateExpired"}', value: 1 }] }
  - name: ClockWrong
    interval: 1m
    input_series:
      - { series: 'requorum_reason{code="CLOCK_WRONG",job="requorum",instance="a"}', values: 1x16 }
      - { series: 'requorum_reason{code="CLOCK_WRONG",job="requorum",instance="b"}', values: 1x16 }
    promql_expr_test:
      - { expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 12m }
      - { expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 16m, exp_samples: [{ labels: '{alertname="RequorumClockWrong"}', value: 1 }] }
  - name: DoubtfulSnapshot
    interval: 1m
    input_series:
      - { series: 'requorum_reason{code="DOUBTFUL_SNAPSHOT",job="requorum",instance="a"}', values: 1x6 }
      - { series: 'requorum_reason{code="DOUBTFUL_SNAPSHOT",job="requorum",instance="b"}', values: 1x6 }
    promql_expr_test:
      - { expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 2m }
      - { expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 6m, exp_samples: [{ labels: '{alertname="RequorumDoubtfulSnapshot"}', value: 1 }] }
  - name: EtcdAlarm
    interval: 1m
    input_series:
      - { series: 'requorum_reason{code="ETCD_ALARM",job="requorum",instance="a"}', values: 1x3 }
      - { series: 'requorum_reason{code="ETCD_ALARM",job="requorum",instance="b"}', values: 1x3 }
    promql_expr_test:
      - { expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 1m }
      - { expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 3m, exp_samples: [{ labels: '{alertname="RequorumEtcdAlarm"}', value: 1 }] }
  - name: EtcdFailed
    interval: 1m
    input_series:
      - { series: 'requorum_reason{code="ETCD_FAILED",job="requorum",instance="a"}', values: 1x6 }
      - { series: 'requorum_reason{code="ETCD_FAILED",job="requorum",instance="b"}', values: 1x6 }
    promql_expr_test:
      - { expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 2m }
      - { expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 6m, exp_samples: [{ labels: '{alertname="RequorumEtcdFailed"}', value: 1 }] }
  - name: EtcdRefuses
    interval: 1m
    input_series:
      - { series: 'requorum_reason{code="ETCD_REFUSES",job="requorum",instance="a"}', values: 1x6 }
      - { series: 'requorum_reason{code="ETCD_REFUSES",job="requorum",instance="b"}', values: 1x6 }
    promql_expr_test:
      - { expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 2m }
      - { expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 6m, exp_samples: [{ labels: '{alertname="RequorumEtcdRefuses"}', value: 1 }] }
  - name: EtcdTooOld
    interval: 1m
    input_series:
      - { series: 'requorum_reason{code="ETCD_TOO_OLD",job="requorum",instance="a"}', values: 1x6 }
      - { series: 'requorum_reason{code="ETCD_TOO_OLD",job="requorum",instance="b"}', values: 1x6 }
    promql_expr_test:
      - { expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 2m }
      - { expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 6m, exp_samples: [{ labels: '{alertname="RequorumEtcdTooOld"}', value: 1 }] }
  - name: Foreign
    interval: 1m
    input_series:
      - { series: 'requorum_reason{code="FOREIGN",job="requorum",instance="a"}', values: 1x6 }
      - { series: 'requorum_reason{code="FOREIGN",job="requorum",instance="b"}', values: 1x6 }
    promql_expr_test:
      - { expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 2m }
      - { expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 6m, exp_samples: [{ labels: '{alertname="RequorumForeign"}', value: 1 }] }
  - name: MachineChanged
    interval: 1m
    input_series:
      - { series: 'requorum_reason{code="MACHINE_CHANGED",job="requorum",instance="a"}', values: 1x6 }
      - { series: 'requorum_reason{code="MACHINE_CHANGED",job="requorum",instance="b"}', values: 1x6 }
    promql_expr_test:
      - { expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 2m }
      - { expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 6m, exp_samples: [{ labels: '{alertname="RequorumMachineChanged"}', value: 1 }] }
  - name: MembershipDrift
    interval: 1m
    input_series:
      - { series: 'requorum_reason{code="MEMBERSHIP_DRIFT",job="requorum",instance="a"}', values: 1x16 }
      - { series: 'requorum_reason{code="MEMBERSHIP_DRIFT",job="requorum",instance="b"}', values: 1x16 }
    promql_expr_test:
      - { expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 12m }
      - { expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 16m, exp_samples: [{ labels: '{alertname="RequorumMembershipDrift"}', value: 1 }] }
  - name: NoSeat
    interval: 1m
    input_series:
      - { series: 'requorum_reason{code="NO_SEAT",job="requorum",instance="a"}', values: 1x16 }
      - { series: 'requorum_reason{code="NO_SEAT",job="requorum",instance="b"}', values: 1x16 }
    promql_expr_test:
      - { expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 12m }
      - { expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 16m, exp_samples: [{ labels: '{alertname="RequorumNoSeat"}', value: 1 }] }
  - name: NoSnapshot
    interval: 1m
    input_series:
      - { series: 'requorum_reason{code="NO_SNAPSHOT",job="requorum",instance="a"}', values: 1x3 }
      - { series: 'requorum_reason{code="NO_SNAPSHOT",job="requorum",instance="b"}', values: 1x3 }
    promql_expr_test:
      - { expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 1m }
      - { expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 3m, exp_samples: [{ labels: '{alertname="RequorumNoSnapshot"}', value: 1 }] }
  - name: NoSpace
    interval: 1m
    input_series:
      - { series: 'requorum_reason{code="NO_SPACE",job="requorum",instance="a"}', values: 1x6 }
      - { series: 'requorum_reason{code="NO_SPACE",job="requorum",instance="b"}', values: 1x6 }
    promql_expr_test:
      - { expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 2m }
      - { expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 6m, exp_samples: [{ labels: '{alertname="RequorumNoSpace"}', value: 1 }] }
  - name: Paused
    interval: 1m
    input_series:
      - { series: 'requorum_reason{code="PAUSED",job="requorum",instance="a"}', values: 1x3 }
      - { series: 'requorum_reason{code="PAUSED",job="requorum",instance="b"}', values: 1x3 }
    promql_expr_test:
      - { expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 1m }
      - { expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 3m, exp_samples: [{ labels: '{alertname="RequorumPaused"}', value: 1 }] }
  - name: RecordUnreadable
    interval: 1m
    input_series:
      - { series: 'requorum_reason{code="RECORD_UNREADABLE",job="requorum",instance="a"}', values: 1x6 }
      - { series: 'requorum_reason{code="RECORD_UNREADABLE",job="requorum",instance="b"}', values: 1x6 }
    promql_expr_test:
      - { expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 2m }
      - { expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 6m, exp_samples: [{ labels: '{alertname="RequorumRecordUnreadable"}', value: 1 }] }
  - name: RegistryLost
    interval: 1m
    input_series:
      - { series: 'requorum_reason{code="REGISTRY_LOST",job="requorum",instance="a"}', values: 1x6 }
      - { series: 'requorum_reason{code="REGISTRY_LOST",job="requorum",instance="b"}', values: 1x6 }
    promql_expr_test:
      - { expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 2m }
      - { expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 6m, exp_samples: [{ labels: '{alertname="RequorumRegistryLost"}', value: 1 }] }
  - name: RegistryOutdated
    interval: 1m
    input_series:
      - { series: 'requorum_reason{code="REGISTRY_OUTDATED",job="requorum",instance="a"}', values: 1x6 }
      - { series: 'requorum_reason{code="REGISTRY_OUTDATED",job="requorum",instance="b"}', values: 1x6 }
    promql_expr_test:
      - { expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 2m }
      - { expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 6m, exp_samples: [{ labels: '{alertname="RequorumRegistryOutdated"}', value: 1 }] }
  - name: SeatsDiffer
    interval: 1m
    input_series:
      - { series: 'requorum_reason{code="SEATS_DIFFER",job="requorum",instance="a"}', values: 1x16 }
      - { series: 'requorum_reason{code="SEATS_DIFFER",job="requorum",instance="b"}', values: 1x16 }
    promql_expr_test:
      - { expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 12m }
      - { expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 16m, exp_samples: [{ labels: '{alertname="RequorumSeatsDiffer"}', value: 1 }] }
  - name: SeatTaken
    interval: 1m
    input_series:
      - { series: 'requorum_reason{code="SEAT_TAKEN",job="requorum",instance="a"}', values: 1x16 }
      - { series: 'requorum_reason{code="SEAT_TAKEN",job="requorum",instance="b"}', values: 1x16 }
    promql_expr_test:
      - { expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 12m }
      - { expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 16m, exp_samples: [{ labels: '{alertname="RequorumSeatTaken"}', value: 1 }] }
  - name: GateMissing
    interval: 1m
    input_series:
      - { series: 'requorum_reason{code="GATE_MISSING",job="requorum",instance="a"}', values: 1x16 }
    promql_expr_test:
      - { expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 12m }
      - { expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 16m, exp_samples: [{ labels: '{alertname="RequorumGateMissing"}', value: 1 }] }
  - name: SettingsConflict
    interval: 1m
    input_series:
      - { series: 'requorum_reason{code="SETTINGS_CONFLICT",job="requorum",instance="a"}', values: 1x16 }
      - { series: 'requorum_reason{code="SETTINGS_CONFLICT",job="requorum",instance="b"}', values: 1x16 }
    promql_expr_test:
      - { expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 12m }
      - { expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 16m, exp_samples: [{ labels: '{alertname="RequorumSettingsConflict"}', value: 1 }] }
  - name: StoppedByOperator
    interval: 1m
    input_series:
      - { series: 'requorum_reason{code="STOPPED_BY_OPERATOR",job="requorum",instance="a"}', values: 1x61 }
      - { series: 'requorum_reason{code="STOPPED_BY_OPERATOR",job="requorum",instance="b"}', values: 1x61 }
    promql_expr_test:
      - { expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 57m }
      - { expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 61m, exp_samples: [{ labels: '{alertname="RequorumStoppedByOperator"}', value: 1 }] }
  - name: StoresUnproven
    interval: 1m
    input_series:
      - { series: 'requorum_reason{code="STORES_UNPROVEN",job="requorum",instance="a"}', values: 1x6 }
      - { series: 'requorum_reason{code="STORES_UNPROVEN",job="requorum",instance="b"}', values: 1x6 }
    promql_expr_test:
      - { expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 2m }
      - { expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 6m, exp_samples: [{ labels: '{alertname="RequorumStoresUnproven"}', value: 1 }] }
  - name: StoreUnreachable
    interval: 1m
    input_series:
      - { series: 'requorum_reason{code="STORE_UNREACHABLE",job="requorum",instance="a"}', values: 1x11 }
      - { series: 'requorum_reason{code="STORE_UNREACHABLE",job="requorum",instance="b"}', values: 1x11 }
    promql_expr_test:
      - { expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 7m }
      - { expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 11m, exp_samples: [{ labels: '{alertname="RequorumStoreUnreachable"}', value: 1 }] }
  - name: UnattendedMember
    interval: 1m
    input_series:
      - { series: 'requorum_reason{code="UNATTENDED_MEMBER",job="requorum",instance="a"}', values: 1x61 }
      - { series: 'requorum_reason{code="UNATTENDED_MEMBER",job="requorum",instance="b"}', values: 1x61 }
    promql_expr_test:
      - { expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 57m }
      - { expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 61m, exp_samples: [{ labels: '{alertname="RequorumUnattendedMember"}', value: 1 }] }
  - name: a healthy cluster without writes, and a reason that passes
    interval: 1m
    input_series:
      - { series: 'up{job="requorum",instance="a"}', values: 1x90 }
      - { series: 'requorum_state{state="quorum-lost",job="requorum",instance="a"}', values: 0x90 }
      - { series: 'requorum_member_state{state="healthy",member="a",job="requorum",instance="a"}', values: 1x90 }
      - { series: 'requorum_parked{for="",job="requorum",instance="a"}', values: 0x90 }
      - { series: 'requorum_newest_snapshot_timestamp_seconds{job="requorum",instance="a"}', values: 0x90 }
      - { series: 'requorum_reason{code="ETCD_ALARM",job="requorum",instance="a"}', values: 1 stale }
    promql_expr_test:
      - { expr: 'count_over_time(ALERTS{alertstate="firing"}[90m])', eval_time: 90m }
  - name: NotProtected
    interval: 1m
    input_series:
      - { series: 'requorum_protected{job="requorum",instance="a"}', values: 0x16 }
      - { series: 'requorum_protected{job="requorum",instance="b"}', values: 0x16 }
    promql_expr_test:
      - { expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 14m }
      - { expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 16m, exp_samples: [{ labels: '{alertname="RequorumNotProtected"}', value: 1 }] }
  - name: SaveFailed
    interval: 1m
    input_series:
      - { series: 'requorum_reason{code="SAVE_FAILED",job="requorum",instance="a"}', values: 1x6 }
      - { series: 'requorum_reason{code="SAVE_FAILED",job="requorum",instance="b"}', values: 1x6 }
    promql_expr_test:
      - { expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 4m }
      - { expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 6m, exp_samples: [{ labels: '{alertname="RequorumSaveFailed"}', value: 1 }] }
  - name: ReplaceNeeded
    interval: 1m
    input_series:
      - { series: 'requorum_reason{code="REPLACE_NEEDED",job="requorum",instance="a"}', values: 1x6 }
      - { series: 'requorum_reason{code="REPLACE_NEEDED",job="requorum",instance="b"}', values: 1x6 }
    promql_expr_test:
      - { expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 4m }
      - { expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 6m, exp_samples: [{ labels: '{alertname="RequorumReplaceNeeded"}', value: 1 }] }
