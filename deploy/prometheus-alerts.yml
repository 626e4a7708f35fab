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
