# Alerts for a node that Prometheus scrapes as the job `consilium`. Each alert names the documentation page with more
# detail. Severity `page` needs immediate attention, and `ticket` can wait until the next working day.

groups:
  - name: consilium
    rules:
      - alert: ConsiliumNodeAway
        expr: up{job="consilium"} == 0
        for: 2m
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.instance }} does not answer"
          remedy: "Read the end of its log: `error:` gives the cause, and `what to do:` the remedy. Then run `consilium doctor DIR`."
          page: docs/guides/operators/running.md#when-a-node-does-not-start

      - alert: ConsiliumChainStands
        expr: changes(consilium_height[3m]) == 0
        for: 2m
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.instance }} has seen no block for minutes, though an idle network makes one every half minute"
          remedy: "`consilium node status DIR` names the institutions that the chain is waiting for. Contact them. Do not restart any node."
          page: docs/guides/operators/running.md#health-checks

      - alert: ConsiliumNotCurrent
        expr: consilium_confirmed_age_seconds > 60
        for: 5m
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.instance }} is cut off or behind, and releases no records"
          remedy: "`consilium doctor DIR` checks the connection to each peer. If the node is catching up, let it finish."
          page: docs/guides/operators/running.md#diagnose-problems

      - alert: ConsiliumPeersLost
        expr: consilium_peers_connected < max_over_time(consilium_peers_connected[1d])
        for: 15m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} is connected to {{ $value }} nodes, fewer than earlier in the last day"
          remedy: "`consilium top DIR` shows which peers are offline. Contact them. If all are offline, check this machine's network."
          page: docs/guides/operators/running.md#diagnose-problems

      - alert: ConsiliumToleranceReduced
        expr: consilium_failures_tolerated < consilium_failures_tolerated_max
        for: 15m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} reports that the network can survive {{ $value }} more failures, fewer than its size allows"
          remedy: "`consilium chain validators --node DIR` shows which validators do not vote or cannot reach each other. Contact them."
          page: docs/guides/operators/chain.md#see-how-many-failures-the-network-can-survive

      - alert: ConsiliumDiskNearlyFull
        expr: consilium_disk_warning > 0
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "A disk of {{ $labels.instance }} is nearly full, or cannot be written to"
          remedy: "`consilium node status DIR` names the disk. Free some space before the node stops with `store.full`."
          page: docs/guides/operators/running.md#when-a-node-does-not-start

      - alert: ConsiliumDiskFullInDays
        expr: predict_linear(consilium_disk_free_bytes[6h], 3 * 86400) < 0
        for: 30m
        labels: { severity: ticket }
        annotations:
          summary: "The disk of {{ $labels.instance }} will be full within three days at the current rate"
          remedy: "Enlarge the disk, or keep fewer blocks (`keep_blocks` in `[storage]`)."
          page: docs/reference/configuration.md#storage

      - alert: ConsiliumDiskSlow
        expr: histogram_quantile(0.9, sum by (instance, store, le) (rate(consilium_fsync_seconds_bucket[10m]))) > 0.1
        for: 15m
        labels: { severity: ticket }
        annotations:
          summary: "Disk syncs of {{ $labels.instance }} are slow ({{ $labels.store }})"
          remedy: "Every vote waits for a sync. Move other writers off this disk, or give the node its own disk."
          page: docs/guides/operators/running.md#diagnose-problems

      - alert: ConsiliumPartsFailing
        expr: consilium_parts_failing > 0
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $value }} components of {{ $labels.instance }} are failing"
          remedy: "`failing` in `consilium node status DIR` names them, with the reason."
          page: docs/guides/operators/running.md#component-failures

      - alert: ConsiliumEndsSoon
        expr: consilium_ending_soon > 0
        for: 1h
        labels: { severity: ticket }
        annotations:
          summary: "A certificate, online key, credential, vote or time to contest an erasure of {{ $labels.instance }} expires soon"
          remedy: "`consilium doctor DIR` names it, and says what to do."
          page: docs/guides/operators/running.md#rotate-keys-and-certificates

      - alert: ConsiliumTwoChains
        expr: consilium_fork_warning == 1
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.instance }} knows of a second chain, and the writes on one of the two will be lost"
          remedy: "Run `consilium doctor DIR`, and agree with the other operators on which chain continues."
          page: docs/guides/operators/runbook.md#two-chains

      - alert: ConsiliumRecoveryNeeded
        expr: consilium_recovery_needed == 1
        for: 2m
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.instance }} finds the chain halted, because too many validators lost their vote logs"
          remedy: "Restore and start all nodes. Then every operator runs `consilium network recover DIR`."
          page: docs/guides/operators/runbook.md#recover-the-network

      - alert: ConsiliumRecoveryUnconfirmed
        expr: consilium_recovery_unconfirmed == 1
        for: 2m
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.instance }} releases no records, because a recovery may have lost blocks"
          remedy: "Enter the lost revocations and erasures again, and run `consilium network recover DIR --confirm`."
          page: docs/guides/operators/runbook.md#confirm-a-recovery

      - alert: ConsiliumMemberLicenceLapsed
        expr: consilium_member_licences_lapsed > 0
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} finds {{ $value }} members whose licence has lapsed"
          remedy: "`consilium node status DIR` names them. Have the licence renewed, or have the member leave."
          page: docs/guides/operators/runbook.md#remove-a-member

      - alert: ConsiliumBlockTimeAhead
        expr: consilium_block_time_ahead_seconds > 60
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "Block time is {{ $value }} seconds ahead of the clock of {{ $labels.instance }}"
          remedy: "Correct the validators' clocks. Block time stands still until they reach it."
          page: docs/guides/operators/runbook.md#wrong-clock

      - alert: ConsiliumClockWrong
        expr: consilium_clock_ahead_seconds != 0
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "The clock of {{ $labels.instance }} is {{ $value }} seconds ahead of most validators'"
          remedy: "Correct the clock, and keep it synchronised with chrony or systemd-timesyncd."
          page: docs/guides/operators/running.md#diagnose-problems

      - alert: ConsiliumRulesMissing
        expr: consilium_rules_missing > 0
        labels: { severity: page }
        annotations:
          summary: "The network has agreed on rules that {{ $labels.instance }} does not know"
          remedy: "Upgrade the node before they are in force: `consilium governance rules` says when that is."
          page: docs/guides/operators/upgrading.md

      - alert: ConsiliumReleasesUntold
        expr: consilium_releases_untold_age_seconds > 600
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} has released records, but has not reported this to the ledger for ten minutes"
          remedy: "See `releases.not_told` in the node's log."
          page: docs/reference/metrics.md

      - alert: ConsiliumRecordsUnderReplicated
        expr: consilium_records_under_replicated > consilium_envelopes_missing
        for: 30m
        labels: { severity: ticket }
        annotations:
          summary: "Records on {{ $labels.instance }} have too few custodians to survive the loss of another institution"
          remedy: "Run `consilium doctor DIR`. A custodian is unreachable or has left, or re-sharing has not finished."
          page: docs/guides/operators/replication.md

      - alert: ConsiliumEnvelopesMissing
        expr: min_over_time(consilium_envelopes_missing[15m]) > 0
        for: 15m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} lacks {{ $value }} envelopes, and has not repaired them for half an hour"
          remedy: "Start the other custodians' nodes. If no node has the envelopes, restore a backup or import the files again."
          page: docs/guides/operators/replication.md

      - alert: ConsiliumRepairPending
        expr: consilium_repairs_pending > 0
        for: 30m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $value }} repairs of key shares are pending at {{ $labels.instance }}"
          remedy: "`consilium doctor DIR` says what they are waiting for. Until they finish, another lost disk can make records unreadable."
          page: docs/guides/operators/replication.md#repair-of-key-shares

      - alert: ConsiliumErasuresUnattested
        expr: consilium_erasures_unattested > 0
        for: 30m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} has not confirmed {{ $value }} erasures"
          remedy: "See `vault.unavailable` and `erasure.not_attested` in the node's log. The cause may be a running backup, a locked bucket or a lost connection to the ledger."
          page: docs/concepts/erasure.md

      - alert: ConsiliumBackupOld
        expr: consilium_backup_newest_age_seconds > 26 * 3600
        for: 1h
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} has no backup from the last day"
          remedy: "Run `consilium backup create DIR`, which names the cause, and check the timer or CronJob."
          page: docs/guides/operators/backup.md

      - alert: ConsiliumBackupUnverified
        expr: consilium_backup_age_seconds > 8 * 86400
        for: 1h
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} has no verified backup from the last 8 days"
          remedy: "Run `consilium backup create DIR --verify`, which names the cause, and check the timer or CronJob."
          page: docs/guides/operators/backup.md

      - alert: ConsiliumBackupNotConfigured
        expr: consilium_backup_not_configured == 1
        for: 1h
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} has no backups, so a lost disk would lose its database and its patients' wallets"
          remedy: "Set up backups. If other tools back up the node, set `external` in `[backup]`."
          page: docs/guides/operators/runbook.md#set-up-backups

      - alert: ConsiliumBackupJournalStopped
        expr: consilium_backup_journal_age_seconds > 60
        for: 5m
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.instance }} cannot ship its journal, so a restore would lose new patients' wallets"
          remedy: "`consilium node status DIR` names the cause. Check that the backup target is mounted or reachable."
          page: docs/guides/operators/backup.md

      - alert: ConsiliumEmergencyReviewOverdue
        expr: consilium_emergency_reviews_overdue > 0
        labels: { severity: ticket }
        annotations:
          summary: "{{ $value }} emergencies of the network were not reviewed in time"
          remedy: "`consilium emergency alarms` lists them, with who should have reviewed."
          page: docs/reference/metrics.md

      - alert: ConsiliumReadingsUnreported
        expr: consilium_own_readings_alarm > 0 or consilium_summary_log_alarm > 0
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} has a local access log that is damaged, or overdue for anchoring on the chain"
          remedy: "See `readings.` and `summary.` in the node's log. Either the log is damaged, or the node cannot submit transactions."
          page: docs/reference/metrics.md

      - alert: ConsiliumLogLinesLost
        expr: increase(consilium_log_lines_dropped_total[10m]) > 0
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} is dropping log lines"
          remedy: "Check that a process is reading the node's log pipe, and that the log file's disk is not full."
          page: docs/guides/operators/running.md#logs-and-signals

      - alert: ConsiliumGatewayDown
        expr: up{job="consilium-gateway"} == 0 or consilium_gateway_healthy == 0
        for: 5m
        labels: { severity: page }
        annotations:
          summary: "The gateway {{ $labels.instance }} does not answer, or cannot open charts"
          remedy: "`GET /health` at the gateway gives the reason. If it does not answer, read the last lines of its log."
          page: docs/guides/integrators/endpoint.md#run-it

      - alert: ConsiliumAuditFeedBehind
        expr: consilium_gateway_audit_waiting > 1000
        for: 15m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $value }} audit events of {{ $labels.instance }} have not reached the SIEM"
          remedy: "The `gateway.audit_not_delivered` lines in its log give the cause."
          page: docs/guides/operators/monitoring.md#audit-feed

      - alert: ConsiliumAuditEventsLost
        expr: increase(consilium_gateway_audit_lost_total[10m]) > 0
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.instance }} cannot store audit events, and may be refusing reads"
          remedy: "The `gateway.audit_lost` lines in its log give the cause. `consilium doctor DIR` checks the database."
          page: docs/guides/operators/monitoring.md#audit-feed

      - alert: ConsiliumConnectorBehind
        expr: up{job="consilium-connector"} == 0 or consilium_connector_sync_age_seconds > 3600
        for: 15m
        labels: { severity: ticket }
        annotations:
          summary: "The connector {{ $labels.instance }} does not answer, or has not finished a sync cycle for an hour"
          remedy: "`consilium doctor DIR` gives the last error of the hospital's FHIR server."
          page: docs/guides/operators/monitoring.md#metrics

      - alert: ConsiliumReviewItemsOpen
        expr: consilium_review_oldest_age_seconds > 900
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} has received content that is not in a chart and waits for review"
          remedy: "Decide the items with `consilium review list --node DIR`, or in the portal."
          page: docs/guides/operators/review.md

      - alert: ConsiliumCriticalResultWaiting
        expr: consilium_inbox_oldest_critical_seconds > 900
        labels: { severity: page }
        annotations:
          summary: "No one at {{ $labels.instance }} has acknowledged a critical result for more than 15 minutes"
          remedy: "Telephone the clinician on duty. If no inbox has the result, run `consilium jobs items --node DIR`."
          page: docs/guides/operators/monitoring.md#critical-results

      - alert: ConsiliumCriticalResultUndelivered
        expr: consilium_review_open_items{kind="undelivered-result"} > 0
        labels: { severity: page }
        annotations:
          summary: "No clinician at {{ $labels.instance }} can see a result that is critical or could be"
          remedy: "Find the patient with `consilium review list --node DIR`, and telephone her clinician."
          page: docs/guides/operators/critical-results.md#answer-the-alarm

      - alert: ConsiliumJobFailing
        expr: consilium_job_failing_seconds > 900
        labels: { severity: ticket }
        annotations:
          summary: "The job {{ $labels.name }} of {{ $labels.instance }} has not worked for 15 minutes"
          remedy: "`consilium jobs list --node DIR` names its error."
          page: docs/guides/operators/jobs.md

      - alert: ConsiliumJobBehind
        expr: consilium_job_oldest_waiting_seconds > 900
        labels: { severity: ticket }
        annotations:
          summary: "An item of the job {{ $labels.name }} of {{ $labels.instance }} has waited for 15 minutes"
          remedy: "`consilium jobs items --node DIR` says what it waits for."
          page: docs/guides/operators/jobs.md

      - alert: ConsiliumJobItemsFailed
        expr: consilium_job_failed_items > 0
        for: 5m
        labels: { severity: page }
        annotations:
          summary: "The job {{ $labels.name }} of {{ $labels.instance }} has failed items, on which a patient may depend"
          remedy: "Run `consilium jobs items --node DIR`, repair the cause, and run `consilium jobs retry --node DIR`."
          page: docs/guides/operators/jobs.md

      - alert: ConsiliumWritesStuck
        expr: consilium_pending_writes_stuck > 0
        for: 15m
        labels: { severity: page }
        annotations:
          summary: "{{ $value }} writes that {{ $labels.instance }} has accepted are not reaching the ledger"
          remedy: "The `receiving.put_off` lines in its log give the cause. `consilium doctor DIR` checks the network."
          page: docs/guides/operators/review.md#monitor-the-queue

      - alert: ConsiliumFileHandlesLow
        expr: process_open_fds{job=~"consilium.*"} > 0.9 * process_max_fds
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} has used nine tenths of its file handles"
          remedy: "Raise the process's limit, and look for a client that does not close its connections."
          page: docs/guides/operators/monitoring.md#metrics

      - alert: ConsiliumGatewayErrors
        expr: sum by (instance) (rate(consilium_gateway_responses_total{status=~"5.."}[10m])) > 0.01
        for: 15m
        labels: { severity: ticket }
        annotations:
          summary: "The gateway {{ $labels.instance }} keeps answering with server errors"
          remedy: "The `gateway.refused` lines in its log give the cause. `consilium node status DIR` shows which institutions are not connected."
          page: docs/guides/integrators/endpoint.md#run-it
