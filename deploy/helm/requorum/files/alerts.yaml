# Alert rules for Prometheus: docs/reference/monitoring.md#alerts. Use one job per cluster, with `requorum` in its name.
# A reason may be missing in one scrape, so its rule looks at the last minute.
groups:
  - name: requorum
    rules:
      - alert: RequorumQuorumLost
        expr: max without (instance) (requorum_state{state="quorum-lost"}) == 1
        for: 30s
        labels: { severity: critical }
        annotations: { summary: "etcd has lost its quorum", runbook: "docs/reference/status.md#status" }
      - alert: RequorumOutageNeedsOperator
        expr: max without (instance) (requorum_operator_needed and requorum_quorum == 0) == 1
        for: 1m
        labels: { severity: critical }
        annotations: { summary: "etcd is down, and the agents will not end that alone", runbook: "docs/reference/status.md#no-action-required" }
      - alert: RequorumOperatorNeeded
        expr: max without (instance) (requorum_operator_needed) == 1
        for: 30m
        labels: { severity: warning }
        annotations: { summary: "`requorum status` has a command for you", runbook: "docs/reference/status.md#no-action-required" }
      - alert: RequorumTwoClusters
        expr: max without (instance) (max_over_time(requorum_unprotected_reason{code="TWO_CLUSTERS"}[1m]))
        labels: { severity: critical }
        annotations: { summary: "Two etcd clusters accept writes at the members' addresses", runbook: "docs/reference/reason-codes.md#two_clusters" }
      - alert: RequorumApprovalNeeded
        expr: max without (instance) (requorum_parked{for=~"approval-.*",for!="approval-no-source"}) == 1
        labels: { severity: critical }
        annotations: { summary: "A restore waits for your approval", runbook: "docs/guides/recover-from-quorum-loss.md#approve-a-restore" }
      - alert: RequorumNothingToRestore
        expr: max without (instance) (requorum_parked{for="approval-no-source"}) == 1
        labels: { severity: critical }
        annotations: { summary: "A restore has no snapshot", runbook: "docs/reference/reason-codes.md#no_snapshot" }
      - alert: RequorumTooFewNodes
        expr: max without (instance) (requorum_parked{for="min-members"}) == 1
        labels: { severity: critical }
        annotations: { summary: "A restore waits for more nodes", runbook: "docs/reference/reason-codes.md#min_members" }
      - alert: RequorumRestoreTakesLong
        expr: max without (instance) (requorum_state{state="restoring"}) == 1
        for: 15m
        labels: { severity: critical }
        annotations: { summary: "A restore has not finished after 15 minutes", runbook: "docs/reference/reason-codes.md#restoring" }
      - alert: RequorumClusterStopped
        expr: max without (instance) (requorum_state{state="stopped"}) == 1
        for: 15m
        labels: { severity: critical }
        annotations: { summary: "Operators stopped so many members that etcd has no quorum", runbook: "docs/guides/do-maintenance.md#stop-and-start-etcd" }
      - alert: RequorumStateUnknown
        expr: max without (instance) (requorum_state{state="unknown"}) == 1
        for: 10m
        labels: { severity: warning }
        annotations: { summary: "An agent does not know the state of the cluster", runbook: "docs/reference/status.md#status" }
      - alert: RequorumAgentDown
        expr: up{job=~".*requorum.*"} == 0
        for: 5m
        labels: { severity: warning }
        annotations: { summary: "The agent at {{ $labels.instance }} is unreachable", runbook: "docs/reference/monitoring.md#metrics" }
      - alert: RequorumMemberUnreachable
        expr: max without (instance) (requorum_member_state{state="unreachable"})
        for: 5m
        labels: { severity: warning }
        annotations: { summary: "The agent of {{ $labels.member }} sends no heartbeats", runbook: "docs/guides/a-machine-is-gone.md" }
      - alert: RequorumMemberNotRepaired
        expr: max without (instance, state) (requorum_member_state{state=~"dead|no-quorum|learning|unknown"})
        for: 30m
        labels: { severity: warning }
        annotations: { summary: "{{ $labels.member }} has not served clients for 30 minutes", runbook: "docs/guides/replace-a-member.md" }
      - alert: RequorumPausedForADay
        expr: max without (instance) (requorum_paused) == 1
        for: 1d
        labels: { severity: warning }
        annotations: { summary: "Automation has been paused for a day", runbook: "docs/guides/do-maintenance.md#pause-automatic-recovery" }
      - alert: RequorumNoSnapshotForLong
        expr: time() - min without (instance) (requorum_unsaved_since_timestamp_seconds) > 15 * 60
        labels: { severity: critical }
        annotations: { summary: "Writes older than 15 minutes are not in any snapshot", runbook: "docs/reference/snapshots.md#which-member-saves" }
      - alert: RequorumRestoreTestOverdue
        expr: max without (instance) (requorum_restore_test_overdue) == 1
        for: 5m
        labels: { severity: warning }
        annotations: { summary: "The test of a restore is overdue", runbook: "docs/protocol/checks.md#restorable" }
      - alert: RequorumNoRehearsalForTwoDays
        expr: time() - max without (instance) (requorum_rehearsal_timestamp_seconds) > 2 * 86400 unless max without (instance) (requorum_restore_test_due_timestamp_seconds)
        labels: { severity: warning }
        annotations: { summary: "No snapshot was rehearsed for two days", runbook: "docs/reference/monitoring.md#alerts" }
      - alert: RequorumNeverRehearsed
        expr: max without (instance) (requorum_incarnation) unless max without (instance) (requorum_rehearsal_timestamp_seconds or requorum_restore_test_due_timestamp_seconds)
        for: 2d
        labels: { severity: warning }
        annotations: { summary: "No snapshot was ever rehearsed, and the agents do not test restores", runbook: "docs/reference/monitoring.md#alerts" }
      - alert: RequorumRehearsalFailed
        expr: requorum_rehearsal_passed == 0
        labels: { severity: critical }
        annotations: { summary: "The last rehearsal at {{ $labels.instance }} failed", runbook: "docs/reference/monitoring.md#alerts" }
      - alert: RequorumSnapshotsNotPruned
        expr: time() - max without (instance) (requorum_unpruned_since_timestamp_seconds) > 7 * 86400
        labels: { severity: warning }
        annotations: { summary: "Snapshots were not pruned for a week: set REQUORUM_PRUNE=automatic, or see `requorum status`", runbook: "docs/reference/monitoring.md#alerts" }
      - alert: RequorumAgentTooOld
        expr: max without (instance) (max_over_time(requorum_reason{code="AGENT_TOO_OLD"}[1m]))
        for: 5m
        labels: { severity: critical }
        annotations: { summary: "Agents wait, because one of them is too old", runbook: "docs/reference/reason-codes.md#agent_too_old" }
      - alert: RequorumBucketLost
        expr: max without (instance) (max_over_time(requorum_reason{code="BUCKET_LOST"}[1m]))
        for: 5m
        labels: { severity: critical }
        annotations: { summary: "The bucket has lost the records of the cluster", runbook: "docs/reference/reason-codes.md#bucket_lost" }
      - alert: RequorumCertificateExpired
        expr: max without (instance) (max_over_time(requorum_reason{code="CERTIFICATE_EXPIRED"}[1m]))
        for: 2m
        labels: { severity: critical }
        annotations: { summary: "An etcd or agent certificate has expired", runbook: "docs/reference/reason-codes.md#certificate_expired" }
      - alert: RequorumClockWrong
        expr: max without (instance) (max_over_time(requorum_reason{code="CLOCK_WRONG"}[1m]))
        for: 15m
        labels: { severity: warning }
        annotations: { summary: "A node's clock is wrong", runbook: "docs/reference/reason-codes.md#clock_wrong" }
      - alert: RequorumDoubtfulSnapshot
        expr: max without (instance) (max_over_time(requorum_reason{code="DOUBTFUL_SNAPSHOT"}[1m]))
        for: 5m
        labels: { severity: warning }
        annotations: { summary: "The latest snapshot is doubtful", runbook: "docs/reference/reason-codes.md#doubtful_snapshot" }
      - alert: RequorumEtcdAlarm
        expr: max without (instance) (max_over_time(requorum_reason{code="ETCD_ALARM"}[1m]))
        for: 2m
        labels: { severity: critical }
        annotations: { summary: "etcd accepts no writes because of an alarm", runbook: "docs/reference/reason-codes.md#etcd_alarm" }
      - alert: RequorumEtcdFailed
        expr: max without (instance) (max_over_time(requorum_reason{code="ETCD_FAILED"}[1m]))
        for: 5m
        labels: { severity: warning }
        annotations: { summary: "etcd exits with an error on a node", runbook: "docs/reference/reason-codes.md#etcd_failed" }
      - alert: RequorumEtcdRefuses
        expr: max without (instance) (max_over_time(requorum_reason{code="ETCD_REFUSES"}[1m]))
        for: 5m
        labels: { severity: warning }
        annotations: { summary: "etcd rejects its agent's login", runbook: "docs/reference/reason-codes.md#etcd_refuses" }
      - alert: RequorumEtcdTooOld
        expr: max without (instance) (max_over_time(requorum_reason{code="ETCD_TOO_OLD"}[1m]))
        for: 5m
        labels: { severity: warning }
        annotations: { summary: "A node's etcd is too old for the snapshot", runbook: "docs/reference/reason-codes.md#etcd_too_old" }
      - alert: RequorumForeign
        expr: max without (instance) (max_over_time(requorum_reason{code="FOREIGN"}[1m]))
        for: 5m
        labels: { severity: warning }
        annotations: { summary: "A node has the data or the settings of another cluster", runbook: "docs/reference/reason-codes.md#foreign" }
      - alert: RequorumMachineChanged
        expr: max without (instance) (max_over_time(requorum_reason{code="MACHINE_CHANGED"}[1m]))
        for: 5m
        labels: { severity: warning }
        annotations: { summary: "A machine's ID has changed", runbook: "docs/reference/reason-codes.md#machine_changed" }
      - alert: RequorumMembershipDrift
        expr: max without (instance) (max_over_time(requorum_reason{code="MEMBERSHIP_DRIFT"}[1m]))
        for: 15m
        labels: { severity: warning }
        annotations: { summary: "etcd's members differ from the recorded ones, so automatic restores are disabled", runbook: "docs/reference/reason-codes.md#membership_drift" }
      - alert: RequorumNoSeat
        expr: max without (instance) (max_over_time(requorum_reason{code="NO_SEAT"}[1m]))
        for: 15m
        labels: { severity: warning }
        annotations: { summary: "An agent has a name that the cluster does not know", runbook: "docs/reference/reason-codes.md#no_seat" }
      - alert: RequorumNoSnapshot
        expr: max without (instance) (max_over_time(requorum_reason{code="NO_SNAPSHOT"}[1m]))
        for: 2m
        labels: { severity: critical }
        annotations: { summary: "A restore waits for a snapshot", runbook: "docs/reference/reason-codes.md#no_snapshot" }
      - alert: RequorumNoSpace
        expr: max without (instance) (max_over_time(requorum_reason{code="NO_SPACE"}[1m]))
        for: 5m
        labels: { severity: critical }
        annotations: { summary: "A disk is too full for a restore", runbook: "docs/reference/reason-codes.md#no_space" }
      - alert: RequorumPaused
        expr: max without (instance) (max_over_time(requorum_reason{code="PAUSED"}[1m]))
        for: 2m
        labels: { severity: critical }
        annotations: { summary: "A repair is needed, and automation is paused", runbook: "docs/reference/reason-codes.md#paused" }
      - alert: RequorumRecordUnreadable
        expr: max without (instance) (max_over_time(requorum_reason{code="RECORD_UNREADABLE"}[1m]))
        for: 5m
        labels: { severity: warning }
        annotations: { summary: "A record in the bucket or the lock table is unreadable", runbook: "docs/reference/reason-codes.md#record_unreadable" }
      - alert: RequorumRegistryLost
        expr: max without (instance) (max_over_time(requorum_reason{code="REGISTRY_LOST"}[1m]))
        for: 5m
        labels: { severity: critical }
        annotations: { summary: "The lock table has no record of the cluster", runbook: "docs/reference/reason-codes.md#registry_lost" }
      - alert: RequorumRegistryOutdated
        expr: max without (instance) (max_over_time(requorum_reason{code="REGISTRY_OUTDATED"}[1m]))
        for: 5m
        labels: { severity: critical }
        annotations: { summary: "The lock table is an older copy", runbook: "docs/reference/reason-codes.md#registry_outdated" }
      - alert: RequorumSeatsDiffer
        expr: max without (instance) (max_over_time(requorum_reason{code="SEATS_DIFFER"}[1m]))
        for: 15m
        labels: { severity: warning }
        annotations: { summary: "A node's peer URL differs from its member's", runbook: "docs/reference/reason-codes.md#seats_differ" }
      - alert: RequorumSeatTaken
        expr: max without (instance) (max_over_time(requorum_reason{code="SEAT_TAKEN"}[1m]))
        for: 15m
        labels: { severity: warning }
        annotations: { summary: "Two machines claim the same member", runbook: "docs/reference/reason-codes.md#seat_taken" }
      - alert: RequorumGateMissing
        expr: max without (instance) (max_over_time(requorum_reason{code="GATE_MISSING"}[1m]))
        for: 15m
        labels: { severity: warning }
        annotations: { summary: "The kubelet could start etcd without the gate", runbook: "docs/reference/reason-codes.md#gate_missing" }
      - alert: RequorumSettingsConflict
        expr: max without (instance) (max_over_time(requorum_reason{code="SETTINGS_CONFLICT"}[1m]))
        for: 15m
        labels: { severity: warning }
        annotations: { summary: "A node's settings exclude it from restores", runbook: "docs/reference/reason-codes.md#settings_conflict" }
      - alert: RequorumStoppedByOperator
        expr: max without (instance) (max_over_time(requorum_reason{code="STOPPED_BY_OPERATOR"}[1m]))
        for: 1h
        labels: { severity: warning }
        annotations: { summary: "An operator stopped a member an hour ago", runbook: "docs/reference/reason-codes.md#stopped_by_operator" }
      - alert: RequorumStoresUnproven
        expr: max without (instance) (max_over_time(requorum_reason{code="STORES_UNPROVEN"}[1m]))
        for: 5m
        labels: { severity: critical }
        annotations: { summary: "A store may not enforce conditional writes", runbook: "docs/reference/reason-codes.md#stores_unproven" }
      - alert: RequorumStoreUnreachable
        expr: max without (instance) (max_over_time(requorum_reason{code="STORE_UNREACHABLE"}[1m]))
        for: 10m
        labels: { severity: critical }
        annotations: { summary: "An agent cannot reach the bucket or the lock table", runbook: "docs/reference/reason-codes.md#store_unreachable" }
      - alert: RequorumUnattendedMember
        expr: max without (instance) (max_over_time(requorum_reason{code="UNATTENDED_MEMBER"}[1m]))
        for: 1h
        labels: { severity: warning }
        annotations: { summary: "etcd has a member without an agent", runbook: "docs/reference/reason-codes.md#unattended_member" }
      - alert: RequorumNotProtected
        expr: max without (instance) (requorum_protected) == 0
        for: 15m
        labels: { severity: critical }
        annotations: { summary: "A lost quorum would not be restored from a recent snapshot", runbook: "docs/reference/status.md#protection" }
      - alert: RequorumSaveFailed
        expr: max without (instance) (max_over_time(requorum_reason{code="SAVE_FAILED"}[1m]))
        for: 5m
        labels: { severity: warning }
        annotations: { summary: "Snapshots or the bundle cannot be saved", runbook: "docs/reference/reason-codes.md#save_failed" }
      - alert: RequorumReplaceNeeded
        expr: max without (instance) (max_over_time(requorum_reason{code="REPLACE_NEEDED"}[1m]))
        for: 5m
        labels: { severity: warning }
        annotations: { summary: "A member must be replaced by an operator", runbook: "docs/reference/reason-codes.md#replace_needed" }
