# Prometheus alerting rules. Add this file to `rule_files`.
# The `job` label is the scrape target. The `job_name` label is the leaselib job.
groups:
  - name: leaselib
    rules:
      - alert: LeaselibNoSuccess
        # Compare with the scrape time and allow for the 5 s cache, so that frequent jobs do not appear late.
        expr: |
          min by (job, job_name) (
            timestamp(leaselib_job_success_due_timestamp_seconds) - leaselib_job_success_due_timestamp_seconds
          ) > 10
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.job_name }} has not succeeded for two scheduled runs"
          description: "A successful run was expected {{ $value | humanizeDuration }} ago. Check recent runs with `leaselib runs URL JOB`."

      - alert: LeaselibTakeovers
        # increase() misses a takeover before an instance's first scrape. The `or` clause covers that case.
        expr: |
          sum by (job, job_name) (
            increase(leaselib_run_starts_total{reason="takeover"}[15m]) > 0
            or (
              leaselib_run_starts_total{reason="takeover"} > 0
              unless leaselib_run_starts_total{reason="takeover"} offset 15m
            )
          )
        labels:
          severity: warning
        annotations:
          summary: "Runs of {{ $labels.job_name }} were taken over"
          description: "An instance crashed, froze or lost its connection to the store, and another instance restarted its runs. Some work may have been done twice."

      - alert: LeaselibStoreUnavailable
        expr: min by (job) (leaselib_store_up) == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "The job store of {{ $labels.job }} is unavailable"
          description: "No runs can start, and active runs are aborted when their leases expire. Diagnose the store with `leaselib check URL`."

      # An alias of LeaselibStoreUnavailable. Delete it unless an Alertmanager route matches this name.
      # It has no severity, so routes that match on severity notify only once.
      - alert: LeaselibStoreAway
        expr: min by (job) (leaselib_store_up) == 0
        for: 1m
        annotations:
          summary: "The job store of {{ $labels.job }} is unavailable"
          description: "This alert is an alias of LeaselibStoreUnavailable."
