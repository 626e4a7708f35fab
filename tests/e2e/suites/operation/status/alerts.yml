# For `promtool test rules`: each fault fires its alert, and a running rebuild or a working export fires none.
rule_files: [../../../../../deploy/prometheus-alerts.yml]
tests:
  - interval: 1m
    input_series:
      - { series: 'holdfast_problems{grade="mending"}', values: 3+0x30 }
      - { series: 'holdfast_problems_by_kind{kind="open_slots",grade="mending"}', values: 1+0x30 }
      - { series: 'holdfast_problems_by_kind{kind="low_space",grade="mending"}', values: 1+0x30 }
      - { series: 'holdfast_duty_failing{duty="scrub"}', values: 1+0x30 }
      - { series: 'holdfast_duty_failing{duty="repack"}', values: 0+0x30 }
      - { series: 'holdfast_path_broken{from="a",to="b",cause="mtu"}', values: 1+0x30 }
      - { series: 'holdfast_credentials_expiring', values: 1+0x30 }
      - { series: 'holdfast_nbd_up{image="a"}', values: 0+0x30 }
      - { series: 'holdfast_nbd_up{image="b"}', values: 1+0x30 }
      - { series: 'holdfast_nbd_errors_total{image="a"}', values: 0+1x30 }
      - { series: 'holdfast_nbd_errors_total{image="b"}', values: 5+0x30 }
      - { series: 'holdfast_quota_used_percent{volume="a",quota="user 7"}', values: 95+0x30 }
      - { series: 'holdfast_quota_used_percent{volume="a",quota="volume"}', values: 60+0x30 }
      - { series: 'holdfast_backup_overdue{volume="a"}', values: 1+0x30 }
      - { series: 'holdfast_backup_broken{volume="a"}', values: 0+0x30 }
      - { series: 'holdfast_backup_overdue{volume="b"}', values: 0+0x30 }
      - { series: 'holdfast_backup_broken{volume="b"}', values: 0+0x30 }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="HoldfastNeedsAttention"}', value: 1 }
          - { labels: '{alertname="HoldfastDutyFailing"}', value: 1 }
          - { labels: '{alertname="HoldfastPathBroken"}', value: 1 }
          - { labels: '{alertname="HoldfastCredentialExpiring"}', value: 1 }
          - { labels: '{alertname="HoldfastNbdExportDown"}', value: 1 }
          - { labels: '{alertname="HoldfastNbdErrors"}', value: 1 }
          - { labels: '{alertname="HoldfastQuotaNearlyFull"}', value: 1 }
          - { labels: '{alertname="HoldfastBackupMissing"}', value: 1 }
