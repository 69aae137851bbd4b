# Tests the alerts of docs/examples/monitoring: promtool test rules tests/conformance/alerts.yml
rule_files: [../../docs/examples/monitoring/rules.yml]
evaluation_interval: 1m

tests:
  # The data of one member differs. Every member reports the alarm, but none is said to be damaged.
  - interval: 1m
    input_series:
      - series: quoin_build_info{job="quoin", instance="a"}
        values: 1x20
      - series: quoin_build_info{job="quoin", instance="b"}
        values: 1x20
      - series: etcd_debugging_server_alarms{job="quoin", instance="a", alarm_type="CORRUPT"}
        values: 1x20
      - series: etcd_debugging_server_alarms{job="quoin", instance="b", alarm_type="CORRUPT"}
        values: 1x20
      - series: quoin_scrub_damaged_total{job="quoin", instance="a"}
        values: 0x20
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 15m
        exp_samples:
          - labels: '{alertname="QuoinDataDiffers"}'
            value: 2

  # One server waits for changing reasons, its vacancy stays open, another one keeps old data, and a third has a rival.
  - interval: 1m
    input_series:
      - series: quoin_member_waiting{job="quoin", instance="c", reason="admission", detail="one"}
        values: 1x35 stale
      - series: quoin_member_waiting{job="quoin", instance="c", reason="admission", detail="other"}
        values: _x36 1x10
      - series: quoin_member_vacancies{job="quoin", instance="a"}
        values: 1x45
      - series: quoin_member_vacancies{job="quoin", instance="b"}
        values: 1x45
      - series: etcd_server_is_leader{job="quoin", instance="a"}
        values: 1x45
      - series: quoin_member_old_stores{job="quoin", instance="b"}
        values: 1x45
      - series: quoin_member_rival{job="quoin", instance="a"}
        values: 1x45
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 40m
        exp_samples:
          - {labels: '{alertname="QuoinMemberWaits", instance="c"}', value: 1}
          - {labels: '{alertname="QuoinMemberMissing", instance="a"}', value: 1}
          - {labels: '{alertname="QuoinOldData", instance="b"}', value: 1}
          - {labels: '{alertname="QuoinTwoClusters", instance="a"}', value: 1}

  # A page of one member is damaged.
  - interval: 1m
    input_series:
      - series: quoin_scrub_damaged_total{job="quoin", instance="a"}
        values: 0 0 1x20
      - series: quoin_scrub_damaged_total{job="quoin", instance="b"}
        values: 0x20
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 15m
        exp_samples:
          - labels: 'ALERTS{alertname="QuoinDamaged", alertstate="firing", instance="a", job="quoin", severity="critical"}'
            value: 1

  # The disk of one member is full, and the others go on. Another one was full for a moment.
  - interval: 1m
    input_series:
      - series: quoin_build_info{job="quoin", instance="a"}
        values: 1x20
      - series: quoin_disk_full{job="quoin", instance="a"}
        values: 0 0 1x20
      - series: quoin_disk_full{job="quoin", instance="b"}
        values: 0x13 1 0x5
      - series: etcd_debugging_server_alarms{job="quoin", instance="a", alarm_type="NOSPACE"}
        values: 0x20
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 15m
        exp_samples:
          - labels: 'ALERTS{alertname="QuoinDiskFull", alertstate="firing", instance="a", job="quoin", severity="critical"}'
            value: 1

  # Volumes of 20 000 bytes. Each instance is named after what its store does.
  - interval: 1m
    input_series:
      - series: quoin_volume_free_bytes{job="quoin", instance="grows", volume="data"}
        values: 12000-100x60
      - series: quoin_volume_size_bytes{job="quoin", instance="grows", volume="data"}
        values: 20000x60
      - series: quoin_volume_free_bytes{job="quoin", instance="creeps", volume="data"}
        values: 9000-1x60
      - series: quoin_volume_size_bytes{job="quoin", instance="creeps", volume="data"}
        values: 20000x60
      - series: quoin_volume_free_bytes{job="quoin", instance="shrinks", volume="data"}
        values: 3000+50x60
      - series: quoin_volume_size_bytes{job="quoin", instance="shrinks", volume="data"}
        values: 20000x60
      - series: quoin_volume_free_bytes{job="quoin", instance="begins", volume="data"}
        values: 19000-100x60
      - series: quoin_volume_size_bytes{job="quoin", instance="begins", volume="data"}
        values: 20000x60
      - series: quoin_volume_free_bytes{job="quoin", instance="compacts", volume="data"}
        values: 9000-200x4 9000-200x4 9000-200x4 9000-200x4 9000-200x4 9000-200x4 9000-200x4 9000-200x4 9000-200x4 9000-200x4 9000-200x4 9000-200x4
      - series: quoin_volume_size_bytes{job="quoin", instance="compacts", volume="data"}
        values: 20000x60
      - series: quoin_volume_free_bytes{job="quoin", instance="stays", volume="data"}
        values: 1000x60
      - series: quoin_volume_size_bytes{job="quoin", instance="stays", volume="data"}
        values: 20000x60
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 59m
        exp_samples:
          - labels: '{alertname="QuoinVolumeFillingUp", instance="grows"}'
            value: 1
          - labels: '{alertname="QuoinVolumeNearlyFull", instance="stays"}'
            value: 1

  # The same for the quota.
  - interval: 1m
    input_series:
      - series: quoin_build_info{job="quoin", instance="grows"}
        values: 1x60
      - series: etcd_mvcc_db_total_size_in_use_in_bytes{job="quoin", instance="grows"}
        values: 8000+100x60
      - series: etcd_server_quota_backend_bytes{job="quoin", instance="grows"}
        values: 20000x60
      - series: quoin_build_info{job="quoin", instance="shrinks"}
        values: 1x60
      - series: etcd_mvcc_db_total_size_in_use_in_bytes{job="quoin", instance="shrinks"}
        values: 15000-50x60
      - series: etcd_server_quota_backend_bytes{job="quoin", instance="shrinks"}
        values: 20000x60
      - series: quoin_build_info{job="quoin", instance="unlimited"}
        values: 1x60
      - series: etcd_mvcc_db_total_size_in_use_in_bytes{job="quoin", instance="unlimited"}
        values: 8000+100x60
      - series: etcd_server_quota_backend_bytes{job="quoin", instance="unlimited"}
        values: -1x60
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 59m
        exp_samples:
          - labels: '{alertname="QuoinQuotaFillingUp", instance="grows"}'
            value: 1

  # The first server has no quota, the second uses half of its own, and the third nearly all.
  - interval: 1m
    input_series:
      - series: quoin_build_info{job="quoin", instance="a"}
        values: 1x20
      - series: quoin_build_info{job="quoin", instance="b"}
        values: 1x20
      - series: quoin_build_info{job="quoin", instance="c"}
        values: 1x20
      - series: etcd_mvcc_db_total_size_in_use_in_bytes{job="quoin", instance="a"}
        values: 5000x20
      - series: etcd_server_quota_backend_bytes{job="quoin", instance="a"}
        values: -1x20
      - series: etcd_mvcc_db_total_size_in_use_in_bytes{job="quoin", instance="b"}
        values: 5000x20
      - series: etcd_server_quota_backend_bytes{job="quoin", instance="b"}
        values: 10000x20
      - series: etcd_mvcc_db_total_size_in_use_in_bytes{job="quoin", instance="c"}
        values: 9000x20
      - series: etcd_server_quota_backend_bytes{job="quoin", instance="c"}
        values: 10000x20
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 15m
        exp_samples:
          - labels: 'ALERTS{alertname="QuoinNearlyFull", alertstate="firing", instance="c", job="quoin", severity="warning"}'
            value: 1

  # One certificate expires after 13 days, the other after 15.
  - interval: 1m
    input_series:
      - series: quoin_certificate_expiry_timestamp_seconds{job="quoin", instance="a", file="soon"}
        values: 1123200x20
      - series: quoin_certificate_expiry_timestamp_seconds{job="quoin", instance="a", file="later"}
        values: 1296000x20
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 15m
        exp_samples:
          - labels: 'ALERTS{alertname="QuoinCertificateExpires", alertstate="firing", file="soon", instance="a", job="quoin", severity="warning"}'
            value: 1

  # Two jobs have lost their leader and a member, but only the first is quoin. A third one has the
  # name "quoin", and has never answered.
  - interval: 1m
    input_series:
      - series: quoin_build_info{job="kube-etcd", instance="a"}
        values: 1x20
      - series: etcd_server_has_leader{job="kube-etcd", instance="a"}
        values: 0x20
      - series: quoin_build_info{job="kube-etcd", instance="b"}
        values: 1 1 stale
      - series: up{job="kube-etcd", instance="b"}
        values: 1 1 0x20
      - series: etcd_server_has_leader{job="etcd", instance="a"}
        values: 0x20
      - series: up{job="etcd", instance="b"}
        values: 1 1 0x20
      - series: up{job="quoin", instance="c"}
        values: 0x20
    promql_expr_test:
      - expr: count by (alertname, job, instance) (ALERTS{alertstate="firing"})
        eval_time: 15m
        exp_samples:
          - labels: '{alertname="QuoinNoLeader", job="kube-etcd", instance="a"}'
            value: 1
          - labels: '{alertname="QuoinDown", job="kube-etcd", instance="b"}'
            value: 1
          - labels: '{alertname="QuoinDown", job="quoin", instance="c"}'
            value: 1

  # Archives, named after their state. A stopped archiver and a stopped timer look the same.
  - interval: 1m
    input_series:
      - series: quoin_archive_complete_timestamp_seconds{instance="a", dir="idle"}
        values: -150+60x20
      - series: quoin_archive_complete_timestamp_seconds{instance="a", dir="stopped"}
        values: 0+60x5 300x15
      - series: quoin_archive_complete_timestamp_seconds{instance="a", dir="missing"}
        values: 0x20
      - series: quoin_archive_complete_timestamp_seconds{instance="a", dir="unscraped"}
        values: 0 60 stale
      - series: quoin_archive_damaged_files{instance="a", dir="idle"}
        values: 0x20
      - series: quoin_archive_damaged_files{instance="a", dir="damaged"}
        values: 0 0 1x20
      - series: quoin_archive_failing_tasks{instance="a", dir="full"}
        values: 0 1x20
      - series: quoin_archive_unreadable_files{instance="a", dir="full"}
        values: 0x20
    promql_expr_test:
      - expr: count by (alertname, dir) (ALERTS{alertstate="firing"})
        eval_time: 15m
        exp_samples:
          - labels: '{alertname="QuoinArchiveOld", dir="stopped"}'
            value: 1
          - labels: '{alertname="QuoinArchiveOld", dir="missing"}'
            value: 1
          - labels: '{alertname="QuoinArchiveUnmonitored", dir="unscraped"}'
            value: 1
          - labels: '{alertname="QuoinArchiveDamaged", dir="damaged"}'
            value: 1
          - labels: '{alertname="QuoinArchiveFailing", dir="full"}'
            value: 1

  - interval: 5m
    input_series:
      - series: quoin_archive_undecided{instance="a", dir="wiped"}
        values: 0 1x80
      - series: quoin_archive_undecided{instance="a", dir="accepted"}
        values: 1 0x80
      - series: quoin_archive_check_timestamp_seconds{instance="a", dir="unchecked"}
        values: -90000x80
      - series: quoin_archive_check_timestamp_seconds{instance="a", dir="new"}
        values: -90000 300x80
    promql_expr_test:
      - expr: count by (alertname, dir) (ALERTS{alertstate="firing"})
        eval_time: 370m
        exp_samples:
          - labels: '{alertname="QuoinArchiveUndecided", dir="wiped"}'
            value: 1
          - labels: '{alertname="QuoinArchiveUnchecked", dir="unchecked"}'
            value: 1

  # Only a new gap in an archive counts, and only for an hour.
  - interval: 1m
    input_series:
      - series: quoin_archive_intervals{instance="a", dir="new"}
        values: 0 0 1x80
      - series: quoin_archive_intervals{instance="a", dir="remounted"}
        values: 2 2 0 0 2x80
      - series: quoin_archive_intervals{instance="a", dir="pruned"}
        values: 2 2 1x80
      - series: quoin_archive_intervals{instance="a", dir="gap"}
        values: 1 1 2x80
      - series: quoin_archive_intervals{instance="a", dir="pruned-then-gap"}
        values: 2 2 1 1 2x80
    promql_expr_test:
      - expr: count by (alertname, dir) (ALERTS{alertstate="firing"})
        eval_time: 15m
        exp_samples:
          - labels: '{alertname="QuoinArchiveGap", dir="gap"}'
            value: 1
          - labels: '{alertname="QuoinArchiveGap", dir="pruned-then-gap"}'
            value: 1
      - expr: count by (alertname, dir) (ALERTS{alertstate="firing"})
        eval_time: 70m
        exp_samples: []
