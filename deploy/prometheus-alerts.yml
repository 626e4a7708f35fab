# Prometheus alerting rules. 'holdfast status' shows the details of each problem and what to do.
groups:
  - name: holdfast
    rules:
      - alert: HoldfastDataOutOfReach
        expr: max(holdfast_problems{grade="out_of_reach"}) > 0
        for: 1m
        labels: { severity: critical }
        annotations: { summary: "Some data is unavailable for reading or writing; see 'holdfast status'" }
      - alert: HoldfastDataInDanger
        expr: max(holdfast_problems{grade="danger"}) > 0
        for: 5m
        labels: { severity: critical }
        annotations: { summary: "Data is at risk: one more failure may lose it; see 'holdfast status'" }
      - alert: HoldfastMending
        expr: max(holdfast_problems{grade="mending"}) > 0
        for: 6h
        labels: { severity: warning }
        annotations: { summary: "The cluster has been degraded for 6 hours; see 'holdfast status'" }
      - alert: HoldfastFull
        expr: sum(holdfast_disk_available_bytes) / sum(holdfast_disk_size_bytes) < 0.15
        for: 10m
        labels: { severity: warning }
        annotations: { summary: "The disks are more than 85% full; add disks with 'holdfast disk add'" }
      - alert: HoldfastMetadataMemory
        expr: holdfast_metadata_memory_bytes / holdfast_metadata_memory_limit_bytes > 0.85
        for: 10m
        labels: { severity: warning }
        annotations: { summary: "A metanode is above 85% of its memory limit; delete files or raise the limit" }
      - alert: HoldfastSilent
        expr: absent(holdfast_problems)
        for: 2m
        labels: { severity: critical }
        annotations: { summary: "No volume manager is reporting cluster health" }
      - alert: HoldfastDutyFailing
        expr: max by (duty, scope) (holdfast_duty_failing) > 0
        for: 5m
        labels: { severity: warning }
        annotations: { summary: "The background duty {{ $labels.duty }} of {{ $labels.scope }} keeps failing; see 'holdfast status'" }
      - alert: HoldfastPathBroken
        expr: max by (from, to, cause) (holdfast_path_broken) > 0
        for: 2m
        labels: { severity: warning }
        annotations: { summary: "The network path from {{ $labels.from }} to {{ $labels.to }} is broken ({{ $labels.cause }}); see 'holdfast status'" }
      # Without the repairs that may take hours, which HoldfastMending covers.
      - alert: HoldfastNeedsAttention
        expr: max by (kind) (holdfast_problems_by_kind{grade="mending", kind!~"broken_path|duty_failed|open_slots|removed_datanode|misplaced_slots|replicas_change"}) > 0
        for: 15m
        labels: { severity: warning }
        annotations: { summary: "The problem {{ $labels.kind }} has lasted 15 minutes; see 'holdfast status'" }
      - alert: HoldfastCredentialExpiring
        expr: max(holdfast_credentials_expiring) > 0
        for: 15m
        labels: { severity: warning }
        annotations: { summary: "A credential expires soon or has expired; see 'holdfast status', and run 'holdfast credential renew'" }
      - alert: HoldfastRotationPending
        expr: max by (kind) (holdfast_problems_by_kind{kind=~"ca_rotation|ca_key_exposed|key_rotation"}) > 0
        for: 1d
        labels: { severity: warning }
        annotations: { summary: "The CA needs a rotation, or a rotation is unfinished; see 'holdfast status'" }
      - alert: HoldfastNbdExportDown
        expr: holdfast_nbd_up == 0
        for: 1m
        labels: { severity: critical }
        annotations: { summary: "The NBD export of {{ $labels.image }} is down; see the gateway's log" }
      - alert: HoldfastNbdErrors
        expr: increase(holdfast_nbd_errors_total[10m]) > 0
        for: 1m
        labels: { severity: warning }
        annotations: { summary: "Requests to the NBD export of {{ $labels.image }} have failed; see the gateway's log" }
      - alert: HoldfastQuotaNearlyFull
        expr: max by (volume, quota) (holdfast_quota_used_percent) >= 90
        for: 15m
        labels: { severity: warning }
        annotations: { summary: "A quota of {{ $labels.volume }} is {{ $value }}% used: {{ $labels.quota }}" }
      - alert: HoldfastBackupMissing
        expr: max by (volume) (holdfast_backup_overdue + holdfast_backup_broken) > 0
        for: 15m
        labels: { severity: warning }
        annotations: { summary: "The latest backup of {{ $labels.volume }} is overdue or damaged; see 'holdfast backup schedule'" }
