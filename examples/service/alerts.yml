# Prometheus rules for the gauges of metrics.go. Each copy of the service reports the same queues.
groups:
  - name: jobs
    rules:
      # A job that is being tried again does not count as retrying, so the rule looks back over a whole try. A copy that has
      # seen a success has the tenant among the retrying ones, but not among the failing ones.
      - alert: TenantFailing
        expr: |
          max by (tenant) (max_over_time(service_failing_jobs[2m])) > 0
          unless on (tenant) (service_retrying_jobs{tenant!=""} > 0 unless service_failing_jobs > 0)
        for: 3m
        annotations:
          summary: 'No job of the tenant "{{ $labels.tenant }}" succeeds.'
      - alert: TenantBacklog
        expr: max by (tenant) (service_backlog_jobs{tenant!=""}) > 1000
        for: 10m
        annotations:
          summary: 'The tenant "{{ $labels.tenant }}" has {{ $value }} unfinished jobs.'
      - alert: JobsDead
        expr: max by (tenant) (service_dead_jobs) > 0
        annotations:
          summary: 'The tenant "{{ $labels.tenant }}" has {{ $value }} dead jobs.'
      - alert: JobsLost
        expr: increase(fullduplex_consumers_trimmed_total[10m]) > 0
        annotations:
          summary: Unfinished jobs were removed from their stream.
