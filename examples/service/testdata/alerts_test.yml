# Cases for promtool. A value is one minute, and "stale" ends a series as a scrape without it does.
rule_files: [../alerts.yml]
evaluation_interval: 30s
tests:
  - name: a tenant whose jobs all fail, and whose only job is at times running
    interval: 1m
    input_series:
      - {series: 'service_retrying_jobs{instance="a",tenant="down"}', values: 0 1 0 1 1 0 1 1}
      - {series: 'service_failing_jobs{instance="a",tenant="down"}', values: 0 1 0 1 1 0 1 1}
    alert_rule_test:
      - {eval_time: 3m, alertname: TenantFailing}
      - eval_time: 4m
        alertname: TenantFailing
        exp_alerts: [{exp_labels: {tenant: down}, exp_annotations: {summary: 'No job of the tenant "down" succeeds.'}}]
  - name: tenants with some failures, of which only one copy has seen a success
    interval: 1m
    input_series:
      - {series: 'service_retrying_jobs{instance="a",tenant="flaky"}', values: 5x20}
      - {series: 'service_retrying_jobs{instance="b",tenant="flaky"}', values: 5x20}
      - {series: 'service_failing_jobs{instance="a",tenant="flaky"}', values: 5x20}
      - {series: 'service_failing_jobs{instance="b",tenant="flaky"}', values: 0x20}
    alert_rule_test:
      - {eval_time: 15m, alertname: TenantFailing}
  - name: a burst, after which the empty queue is not among the largest
    interval: 1m
    input_series:
      - {series: 'service_backlog_jobs{instance="a",tenant="burst"}', values: _ _ 5000 stale}
      - {series: 'service_backlog_jobs{instance="a",tenant=""}', values: 2000x20}
      - {series: 'service_backlog_jobs{instance="a",tenant="slow"}', values: 2000x20}
    alert_rule_test:
      - {eval_time: 5m, alertname: TenantBacklog}
      - eval_time: 12m
        alertname: TenantBacklog
        exp_alerts: [{exp_labels: {tenant: slow}, exp_annotations: {summary: 'The tenant "slow" has 2000 unfinished jobs.'}}]
  - name: a trim
    interval: 1m
    input_series:
      - {series: fullduplex_consumers_trimmed_total, values: 0 0 0 3x20}
    alert_rule_test:
      - {eval_time: 2m, alertname: JobsLost}
      - eval_time: 4m
        alertname: JobsLost
        exp_alerts: [{exp_annotations: {summary: Unfinished jobs were removed from their stream.}}]
