# Input for `promtool test rules`, which test_prometheus.py runs.
rule_files:
  - ../../../leaselib/integrations/prometheus_alerts.yml
evaluation_interval: 30s
tests:
  - name: a missing success alerts one minute after its deadline and resolves with the next success
    interval: 30s
    input_series:
      - series: leaselib_job_success_due_timestamp_seconds{job="shop", instance="a", job_name="sync"}
        values: "600x30 1800x20"
      - series: leaselib_job_success_due_timestamp_seconds{job="shop", instance="b", job_name="sync"}
        values: "600x30 1800x20"
    alert_rule_test:
      - { eval_time: 10m, alertname: LeaselibNoSuccess, exp_alerts: [] }
      - eval_time: 12m
        alertname: LeaselibNoSuccess
        exp_alerts:
          - exp_labels: { severity: critical, job: shop, job_name: sync }
            exp_annotations:
              summary: "sync has not succeeded for two scheduled runs"
              description: "A successful run was expected 2m 0s ago. Check recent runs with `leaselib runs URL JOB`."
      - { eval_time: 17m, alertname: LeaselibNoSuccess, exp_alerts: [] }

  - name: a single takeover alerts, even if it precedes the instance's first scrape
    interval: 30s
    input_series:
      - series: leaselib_run_starts_total{job="shop", instance="old", job_name="sync", reason="takeover"}
        values: "0x60 1x60"
      - series: leaselib_run_starts_total{job="shop", instance="new", job_name="report", reason="takeover"}
        values: "_x60 1x60"
      - series: leaselib_run_starts_total{job="shop", instance="old", job_name="sync", reason="scheduled"}
        values: "0+1x120"
    promql_expr_test:
      - expr: count(ALERTS{alertname="LeaselibTakeovers"}) or vector(0)
        eval_time: 29m
        exp_samples: [{ labels: "{}", value: 0 }]
      - expr: count by (job_name) (ALERTS{alertname="LeaselibTakeovers", alertstate="firing"})
        eval_time: 32m
        exp_samples: [{ labels: '{job_name="report"}', value: 1 }, { labels: '{job_name="sync"}', value: 1 }]
      - expr: count(ALERTS{alertname="LeaselibTakeovers"}) or vector(0)
        eval_time: 50m
        exp_samples: [{ labels: "{}", value: 0 }]

  - name: a store that one instance cannot read for a minute alerts under both names
    interval: 30s
    input_series:
      - series: leaselib_store_up{job="shop", instance="a"}
        values: "1x30"
      - series: leaselib_store_up{job="shop", instance="b"}
        values: "1x4 0 1x5 0x19"
    promql_expr_test:
      - expr: count(ALERTS{alertname=~"LeaselibStore(Unavailable|Away)", alertstate="firing"}) or vector(0)
        eval_time: 5m
        exp_samples: [{ labels: "{}", value: 0 }]
      - expr: count(ALERTS{alertname=~"LeaselibStore(Unavailable|Away)", alertstate="firing"}) or vector(0)
        eval_time: 8m
        exp_samples: [{ labels: "{}", value: 2 }]
