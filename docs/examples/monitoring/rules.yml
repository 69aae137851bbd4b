# Alerts for quoin. List this file under rule_files in Prometheus' configuration.
#
# They work with any job name. Metrics shared with etcd are evaluated only for targets that also
# have quoin_build_info.
groups:
  - name: quoin
    rules:
      - alert: QuoinDown
        # A target that is down has no metrics, so match it by its job, or for a day after its last successful scrape.
        expr: up{job=~"quoin|quoin-etcd"} == 0 or (up == 0 and on (job, instance) last_over_time(quoin_build_info[1d]))
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} does not answer"
          description: "Read the last lines of the server's log. After exit code 2, find the reason before you start it again."

      - alert: QuoinNoLeader
        expr: etcd_server_has_leader == 0 and on (job, instance) quoin_build_info
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has no leader and accepts no writes"

      - alert: QuoinMemberUnreachable
        expr: etcd_network_active_peers == 0 and on (job, instance) quoin_build_info
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has no connection to member {{ $labels.Remote }}"

      # Several members report each of the next two faults.
      - alert: QuoinLinkFailed
        expr: max without (instance, pod) (quoin_member_link_failed) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The voters {{ $labels.member }} and {{ $labels.peer }} cannot reach each other"
          description: "The loss of another member may stop the cluster. Run 'quoinctl member update NAME --peer-urls URL' for each that has moved, or check the network between them. See: quoin explain 'A link between members fails'."

      - alert: QuoinPeerUrlMismatch
        expr: max without (instance, pod) (quoin_member_url_mismatch) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Member {{ $labels.member }} advertises {{ $labels.advertised }}, but the others dial {{ $labels.listed }}"
          description: "If it has moved, run 'quoinctl member update {{ $labels.member }} --peer-urls {{ $labels.advertised }}'; otherwise correct its settings. See: quoin explain 'A link between members fails'."

      - alert: QuoinNeedsSnapshot
        expr: quoin_needs_snapshot == 1
        for: 15m # longer than a snapshot transfer of your store takes
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is still waiting for a snapshot"
          description: "The cluster has one member less until it arrives; the member's log says what is wrong. See: quoin explain 'A member needs a snapshot'."

      - alert: QuoinMemberWaits
        expr: max without (reason, detail) (quoin_member_waiting) == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot bootstrap or join its cluster by itself"
          description: "'quoinctl recover' and the server's log say for whom it waits. See: quoin explain 'A member waits'."

      - alert: QuoinTwoClusters
        expr: quoin_member_rival == 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "A server in the list of {{ $labels.instance }} serves other data"
          description: "Its clients see other keys. The log of this member names it. See: quoin explain 'A member waits'."

      - alert: QuoinMemberMissing
        expr: quoin_member_vacancies > 0 and on (job, instance) etcd_server_is_leader == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The cluster of {{ $labels.instance }} lacks {{ $value }} of the wanted members"
          description: "'quoinctl member want' names them. Start their servers, or want fewer members."

      - alert: QuoinOldData
        expr: quoin_member_old_stores > 0
        for: 30m # longer than a snapshot transfer of your store takes
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} keeps data that its cluster may lack"
          description: "See: quoin explain 'A member keeps old data'."

      - alert: QuoinLeaderChanges
        expr: increase(etcd_server_leader_changes_seen_total[15m]) > 4 and on (job, instance) quoin_build_info
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has seen {{ $value | humanize }} changes of the leader in 15 minutes"
          description: "Each one delays writes. Look for slow disks, busy cores, and a slow network between the members."

      - alert: QuoinDamaged
        expr: quoin_scrub_damaged_total > 0
        labels: {severity: critical}
        annotations:
          summary: "The data of {{ $labels.instance }} is damaged"
          description: "The log names the pages. See: quoin explain 'The data is damaged'."

      # Every member reports every alarm, whichever member it concerns.
      - alert: QuoinDataDiffers
        expr: etcd_debugging_server_alarms{alarm_type="CORRUPT"} > 0 and on (job, instance) quoin_build_info
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} refuses writes, because the data of a member differs"
          description: "'quoinctl alarm list' names the member, or member 0 if it is unknown which member is wrong. See: quoin explain 'The data of a member differs'."

      - alert: QuoinNoSpace
        expr: etcd_debugging_server_alarms{alarm_type="NOSPACE"} > 0 and on (job, instance) quoin_build_info
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} refuses writes, because a member has reached its quota or has a full disk"
          description: "'quoinctl alarm list' names the member. Free space there, or delete keys and compact the history. Then run 'quoinctl alarm disarm'."

      - alert: QuoinDiskFull
        expr: quoin_disk_full == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The disk of {{ $labels.instance }} is full"
          description: "Free space there. The other members of a cluster go on, but this one needs a snapshot, and space for it, if it is behind for too long. See: quoin explain 'The disk is full'."

      - alert: QuoinNearlyFull
        expr: etcd_mvcc_db_total_size_in_use_in_bytes > 0.8 * etcd_server_quota_backend_bytes and etcd_server_quota_backend_bytes > 0 and on (job, instance) quoin_build_info
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanize1024 }}B, more than 80 % of its quota"

      # The value of the next two alerts is the time until writes are rejected, at the last hour's growth rate.
      # They ignore the first half of the space, because a store also grows between two compactions.
      - alert: QuoinQuotaFillingUp
        expr: >-
          (etcd_server_quota_backend_bytes - etcd_mvcc_db_total_size_in_use_in_bytes)
          / (deriv(etcd_mvcc_db_total_size_in_use_in_bytes[1h]) > 0) < 12 * 3600
          and etcd_mvcc_db_total_size_in_use_in_bytes > 0.5 * (etcd_server_quota_backend_bytes > 0)
          and on (job, instance) quoin_build_info
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} will reach its quota in {{ $value | humanizeDuration }}"
          description: "Compact the history, delete keys, or raise --quota-backend-bytes. See: quoin explain 'The store has reached its quota'."

      - alert: QuoinVolumeFillingUp
        expr: >-
          quoin_volume_free_bytes / (-deriv(quoin_volume_free_bytes[1h]) > 0) < 12 * 3600
          and quoin_volume_free_bytes < 0.5 * quoin_volume_size_bytes
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The {{ $labels.volume }} volume of {{ $labels.instance }} will be full in {{ $value | humanizeDuration }}"
          description: "Compact the history, delete keys, or enlarge the volume. quoin_disk_usage_bytes shows whether it is quoin's files that grow."

      - alert: QuoinVolumeNearlyFull
        expr: quoin_volume_free_bytes < 0.1 * quoin_volume_size_bytes
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The {{ $labels.volume }} volume of {{ $labels.instance }} has {{ $value | humanize1024 }}B free, less than 10 %"
          description: "Compact the history, delete keys, or enlarge the volume."

      - alert: QuoinSlowDisk
        expr: histogram_quantile(0.99, sum by (job, instance, le) (rate(etcd_disk_wal_fsync_duration_seconds_bucket[5m]))) > 0.1 and on (job, instance) quoin_build_info
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} takes {{ $value | humanizeDuration }} to confirm a write"

      - alert: QuoinSlowWrites
        expr: histogram_quantile(0.99, sum by (job, instance, le) (rate(quoin_write_answer_seconds_bucket[5m]))) > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "One write in a hundred takes {{ $value | humanizeDuration }} on {{ $labels.instance }}"
          description: "Compare the time of the disk, the CPU time of the server's threads, and the delays of its event loops."

      - alert: QuoinStalls
        expr: histogram_quantile(0.99, sum by (job, instance, le) (rate(quoin_loop_late_seconds_bucket[5m]))) > 0.05
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Other processes use the cores of {{ $labels.instance }}"
          description: "Its event loops are {{ $value | humanizeDuration }} late. Give it cores of its own, with --cores and a cpuset."

      - alert: QuoinFewFiles
        expr: process_open_fds > 0.8 * process_max_fds and on (job, instance) quoin_build_info
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has {{ $value }} files open, more than 80 % of its limit"
          description: "Each connection needs one. Raise LimitNOFILE."

      - alert: QuoinAuditLogLosesRecords
        expr: quoin_audit_failing == 1 or increase(quoin_audit_lost_records_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "The audit log of {{ $labels.instance }} cannot be written, or drops records"
          description: "Run quoin explain 'The audit log has a gap'."

      - alert: QuoinCertificateExpires
        expr: quoin_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The certificate {{ $labels.name }} in {{ $labels.file }} on {{ $labels.instance }} expires within two weeks"
          description: "Replace the file; the server reads it without a restart. If it is a CA, all its certificates expire with it: rotate it, and then remove it from the bundle."

  # These metrics come from 'quoinctl archive status DIR --prometheus FILE', run every minute.
  - name: quoin-archive
    rules:
      - alert: QuoinArchiveOld
        # The age also grows if nothing writes the file any more.
        expr: time() - quoin_archive_complete_timestamp_seconds > 300
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "The archive {{ $labels.dir }} on {{ $labels.instance }} is more than five minutes behind"
          description: "Run 'quoinctl archive status' on it. If it is old, read the archiver's log; if not, check quoin-archive-status.timer."

      - alert: QuoinArchiveUnmonitored
        expr: last_over_time(quoin_archive_complete_timestamp_seconds[1d]) unless on (instance, dir) quoin_archive_complete_timestamp_seconds
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The metrics of the archive {{ $labels.dir }} on {{ $labels.instance }} have disappeared"
          description: "Check the machine, node_exporter, and the file in the directory of its textfile collector."

      - alert: QuoinArchiveDamaged
        expr: quoin_archive_damaged_files > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "The archive {{ $labels.dir }} on {{ $labels.instance }} has damaged or missing files"
          description: "'quoinctl archive check' names them. Everything before them can still be restored."

      - alert: QuoinArchiveFailing
        expr: quoin_archive_failing_tasks + quoin_archive_unreadable_files > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The archive {{ $labels.dir }} on {{ $labels.instance }} has unreadable files, or its archiver cannot do all its work"
          description: "'quoinctl archive status' names the files and the errors."

      - alert: QuoinArchiveUndecided
        expr: quoin_archive_undecided > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "The archive {{ $labels.dir }} on {{ $labels.instance }} has a history that nobody has accepted"
          description: "A server was wiped or restored, or has another hash. 'quoinctl archive accept' lists the histories."

      - alert: QuoinArchiveUnchecked
        # A new archive has not been checked yet.
        expr: time() - quoin_archive_check_timestamp_seconds > 86400
        for: 6h
        labels: {severity: warning}
        annotations:
          summary: "The archiver has not checked {{ $labels.dir }} on {{ $labels.instance }} for a day"
          description: "Read its log, and run 'quoinctl archive check'."

      - alert: QuoinArchiveGap
        # A rise from 0 means a new archive, or a disk that is available again.
        expr: quoin_archive_intervals > min_over_time((quoin_archive_intervals > 0)[1h:1m])
        labels: {severity: warning}
        annotations:
          summary: "The archive {{ $labels.dir }} on {{ $labels.instance }} has a new gap"
          description: "'quoinctl archive status' lists the intervals that can be restored, and the archiver's log has the reason."
