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

  - name: a store that one instance cannot read for a minute alerts
    interval: 30s
    input_series:
      - series: leaselib_store_up{job="shop", instance="a"}
        values: "1x30"
      - series: leaselib_store_up{job="shop", instance="b"}
        values: "1x4 0 1x5 0x19"
    promql_expr_test:
      - expr: count(ALERTS{alertname="LeaselibStoreUnavailable", alertstate="firing"}) or vector(0)
        eval_time: 5m
        exp_samples: [{ labels: "{}", value: 0 }]
      - expr: count(ALERTS{alertname="LeaselibStoreUnavailable", alertstate="firing"}) or vector(0)
        eval_time: 8m
        exp_samples: [{ labels: "{}", value: 1 }]

  - name: a failed run alerts however it becomes visible, and successes and old failures do not
    interval: 30s
    input_series:
      - series: leaselib_runs_total{job="shop", instance="a", job_name="counted", status="failed"}
        values: "0x60 1x60"
      - series: leaselib_runs_total{job="shop", instance="a", job_name="first", status="failed"}
        values: "_x60 1x60"
      - series: leaselib_runs_total{job="shop", instance="a", job_name="superseded", status="interrupted"}
        values: "_x60 1x60"
      - series: leaselib_job_failed{job="shop", instance="b", job_name="exited"}
        values: "0x60 1x20 0x40"
      - series: leaselib_handler_failed_jobs{job="shop", instance="a", job_name="missed"}
        values: "3x60 4x60"
      - series: leaselib_runs_total{job="shop", instance="a", job_name="healthy", status="success"}
        values: "0+1x120"
    promql_expr_test:
      - { expr: 'ALERTS{alertname="LeaselibRunFailed"}', eval_time: 29m, exp_samples: [] }
      - expr: count by (job_name) (ALERTS{alertname="LeaselibRunFailed", alertstate="firing"})
        eval_time: 31m
        exp_samples:
          - { labels: '{job_name="counted"}', value: 1 }
          - { labels: '{job_name="first"}', value: 1 }
          - { labels: '{job_name="superseded"}', value: 1 }
          - { labels: '{job_name="exited"}', value: 1 }
          - { labels: '{job_name="missed"}', value: 1 }
      - { expr: 'ALERTS{alertname="LeaselibRunFailed"}', eval_time: 50m, exp_samples: [] }

  - name: exhausted attempts alert the first time and again later
    interval: 30s
    input_series:
      - series: leaselib_runs_exhausted_total{job="shop", instance="a", job_name="sync"}
        values: "_x20 1x60 2x20"
    promql_expr_test:
      - { expr: &exhausted 'count(ALERTS{alertname="LeaselibAttemptsExhausted", alertstate="firing"})', eval_time: 9m, exp_samples: [] }
      - { expr: *exhausted, eval_time: 11m, exp_samples: [{ labels: "{}", value: 1 }] }
      - { expr: *exhausted, eval_time: 35m, exp_samples: [] }
      - { expr: *exhausted, eval_time: 42m, exp_samples: [{ labels: "{}", value: 1 }] }

  - name: overdue, blocked and stalled alert when they last for a minute, and resolve
    interval: 30s
    input_series:
      - { series: 'leaselib_job_overdue{job="shop", job_name="sync"}', values: &lasting "0 1 0x8 1x10 0x10" }
      - { series: 'leaselib_handler_overdue_jobs{job="shop", job_name="busy"}', values: *lasting }
      - { series: 'leaselib_handler_instances{job="shop", job_name="busy"}', values: "2x40" }
      - { series: 'leaselib_handler_overdue_jobs{job="shop", job_name="gone"}', values: *lasting }
      - { series: 'leaselib_handler_instances{job="shop", job_name="gone"}', values: "0x40" }
      - { series: 'leaselib_job_blocked{job="shop", job_name="hung"}', values: *lasting }
      - { series: 'leaselib_handler_blocked_jobs{job="shop", job_name="slow"}', values: *lasting }
      - { series: 'leaselib_scheduler_stalled{job="shop", instance="a"}', values: *lasting }
      - { series: 'leaselib_store_up{job="shop"}', values: "1x40" }
    promql_expr_test:
      - { expr: 'max_over_time(ALERTS{alertstate="firing"}[5m])', eval_time: 5m, exp_samples: [] }
      - expr: count by (alertname, job_name, instance) (ALERTS{alertstate="firing"})
        eval_time: 8m
        exp_samples:
          - { labels: '{alertname="LeaselibJobOverdue", job_name="sync"}', value: 1 }
          - { labels: '{alertname="LeaselibJobOverdue", job_name="busy"}', value: 1 }
          - { labels: '{alertname="LeaselibJobOverdue", job_name="gone"}', value: 1 }
          - { labels: '{alertname="LeaselibHandlerMissing", job_name="gone"}', value: 1 }
          - { labels: '{alertname="LeaselibJobBlocked", job_name="hung"}', value: 1 }
          - { labels: '{alertname="LeaselibJobBlocked", job_name="slow"}', value: 1 }
          - { labels: '{alertname="LeaselibSchedulerStalled", instance="a"}', value: 1 }
      - { expr: ALERTS, eval_time: 13m, exp_samples: [] }

  - name: a handler that keeps failing alerts at once, once for all instances, and despite a failed scrape
    interval: 30s
    input_series:
      - { series: 'leaselib_handler_failing{job="shop", job_name="mail", instance="a"}', values: "0x3 1x3 stale _ 1x5 0x10" }
      - { series: 'leaselib_handler_failing{job="shop", job_name="mail", instance="b"}', values: "0x3 1x3 stale" }
      - { series: 'leaselib_handler_failing{job="shop", job_name="export", instance="a"}', values: "0x30" }
      - { series: 'leaselib_store_up{job="shop"}', values: "1x30" }
    promql_expr_test:
      - { expr: ALERTS, eval_time: 90s, exp_samples: [] }
      - expr: count by (alertname, job_name, severity) (ALERTS{alertstate="firing"})
        eval_time: 2m
        exp_samples: &failing
          - { labels: '{alertname="LeaselibHandlerFailing", job_name="mail", severity="critical"}', value: 1 }
      - expr: count by (alertname, job_name, severity) (ALERTS{alertstate="firing"})
        eval_time: 270s
        exp_samples: *failing
      - { expr: ALERTS, eval_time: 8m, exp_samples: [] }

  - name: a service whose instances are all down alerts, but a restart or one lost instance does not
    interval: 30s
    input_series:
      - { series: 'leaselib_store_up{job="down", instance="a"}', values: "1x10 stale" }
      - { series: 'leaselib_store_errors_total{job="without-store-metrics", reason="reset"}', values: "0x10 stale" }
      - { series: 'leaselib_instances{job="exporter"}', values: "2x10 0x30" }
      - { series: 'leaselib_store_up{job="degraded", instance="a"}', values: "1x10 stale" }
      - { series: 'leaselib_store_up{job="degraded", instance="b"}', values: "1x40" }
      - { series: 'leaselib_store_up{job="restarted", instance="a"}', values: "1x10 stale _ 1x30" }
    promql_expr_test:
      - { expr: 'max_over_time(ALERTS{alertstate="firing"}[7m])', eval_time: 7m, exp_samples: [] }
      - expr: count by (job) (ALERTS{alertname="LeaselibAllInstancesDown", alertstate="firing"})
        eval_time: 8m
        exp_samples:
          - { labels: '{job="down"}', value: 1 }
          - { labels: '{job="without-store-metrics"}', value: 1 }
          - { labels: '{job="exporter"}', value: 1 }

  - name: the absence of all metrics alerts until the first instance appears
    interval: 30s
    input_series:
      - { series: 'leaselib_store_up{job="shop", instance="a"}', values: "_x10 1x10" }
    promql_expr_test:
      - expr: count(ALERTS{alertname="LeaselibAllInstancesDown", alertstate="firing"})
        eval_time: 3m
        exp_samples: [{ labels: "{}", value: 1 }]
      - { expr: ALERTS, eval_time: 6m, exp_samples: [] }

  - name: failed scrapes do not make old counts look new
    interval: 1m
    input_series:
      - { series: 'leaselib_runs_total{job="shop", job_name="sync", status="failed"}', values: &gaps "1x40 stale 1x4 stale _x10 1x40" }
      - { series: 'leaselib_runs_exhausted_total{job="shop", job_name="sync"}', values: *gaps }
      - { series: 'leaselib_run_starts_total{job="shop", job_name="sync", reason="takeover"}', values: *gaps }
      - { series: 'leaselib_store_up{job="shop"}', values: "1x100" }
    promql_expr_test:
      - { expr: 'max_over_time(ALERTS[70m])', eval_time: 90m, exp_samples: [] }

  - name: a count that changes during a long gap in the scrapes alerts
    interval: 1m
    input_series:
      - { series: 'leaselib_runs_exhausted_total{job="shop", job_name="sync"}', values: "1x30 stale _x20 2x10" }
    promql_expr_test:
      - { expr: *exhausted, eval_time: 53m, exp_samples: [{ labels: "{}", value: 1 }] }

  - name: lost slots alert, also through a failed scrape, until they are rerun
    interval: 1m
    input_series:
      - { series: 'leaselib_job_lost_slots{job="shop", job_name="sync"}', values: &losses "0x5 2x3 stale 2x3 0x10" }
      - { series: 'leaselib_handler_lost_slots{job="shop", job_name="digest"}', values: *losses }
    promql_expr_test:
      - { expr: &lost 'count(ALERTS{alertname="LeaselibSlotsLost", alertstate="firing"})', eval_time: 5m, exp_samples: [] }
      - { expr: *lost, eval_time: 10m, exp_samples: [{ labels: "{}", value: 2 }] }
      - { expr: *lost, eval_time: 16m, exp_samples: [] }

  - name: a growing or uncountable backlog alerts, but not one that shrinks, is paused or is fresh
    interval: 1m
    input_series:
      - { series: 'leaselib_handler_due_jobs{job="shop", job_name="growing"}', values: "0+50x12 stale 700+50x26" }
      - { series: 'leaselib_handler_oldest_due_age_seconds{job="shop", job_name="growing"}', values: "0+30x12 stale 420+30x26" }
      - { series: 'leaselib_handler_due_jobs{job="shop", job_name="huge"}', values: "10000x40" }
      - { series: 'leaselib_handler_oldest_due_age_seconds{job="shop", job_name="huge"}', values: "0+60x40" }
      - { series: 'leaselib_handler_due_jobs{job="shop", job_name="batch"}', values: "0x9 3000-100x30" }
      - { series: 'leaselib_handler_oldest_due_age_seconds{job="shop", job_name="batch"}', values: "0x9 0+60x30" }
      - { series: 'leaselib_handler_due_jobs{job="shop", job_name="paused"}', values: "0+50x40" }
      - { series: 'leaselib_handler_oldest_due_age_seconds{job="shop", job_name="paused"}', values: "0+60x40" }
      - { series: 'leaselib_handler_paused{job="shop", job_name="paused"}', values: "1x40" }
      - { series: 'leaselib_handler_due_jobs{job="shop", job_name="fresh"}', values: "0+1x40" }
      - { series: 'leaselib_handler_oldest_due_age_seconds{job="shop", job_name="fresh"}', values: "2x40" }
    promql_expr_test:
      - expr: count by (job_name) (max_over_time(ALERTS{alertname="LeaselibBacklogGrowing", alertstate="firing"}[40m]))
        eval_time: 40m
        exp_samples: [{ labels: '{job_name="growing"}', value: 1 }, { labels: '{job_name="huge"}', value: 1 }]
      - expr: count(ALERTS{alertname="LeaselibBacklogGrowing", alertstate="firing", job_name="growing"})
        eval_time: 22m
        exp_samples: [{ labels: "{}", value: 1 }]

  - name: a backlog that grows in batches alerts without a break, but not batches that drain or a steady backlog
    interval: 1m
    input_series:
      - series: leaselib_handler_due_jobs{job="shop", job_name="half-hourly"}
        values: "1000-20x29 1400-20x29 1800-20x29 2200-20x29 2600-20x29 3000-20x29 3400-20x29 3800-20x29 4200-20x29 4600-20x29 5000-20x29 5400-20x29"
      - series: leaselib_handler_oldest_due_age_seconds{job="shop", job_name="half-hourly"}
        values: "0+24x359"
      - series: leaselib_handler_due_jobs{job="shop", job_name="hourly"}
        values: "1000-10x59 1400-10x59 1800-10x59 2200-10x59 2600-10x59 3000-10x59"
      - series: leaselib_handler_oldest_due_age_seconds{job="shop", job_name="hourly"}
        values: "0+24x359"
      - series: leaselib_handler_due_jobs{job="shop", job_name="redeployed", instance="a"}
        values: "1000-10x59 1400-10x59 1800-10x59 2200-10x19 stale"
      - series: leaselib_handler_oldest_due_age_seconds{job="shop", job_name="redeployed", instance="a"}
        values: "0+24x199 stale"
      - series: leaselib_handler_due_jobs{job="shop", job_name="redeployed", instance="b"}
        values: "_x200 2000-10x39 2600-10x59 3000-10x59"
      - series: leaselib_handler_oldest_due_age_seconds{job="shop", job_name="redeployed", instance="b"}
        values: "_x200 4800+24x159"
      - series: leaselib_handler_due_jobs{job="shop", job_name="drains-each-time"}
        values: "1000-20x49 0x9 1000-20x49 0x9 1000-20x49 0x9 1000-20x49 0x9 1000-20x49 0x9 1000-20x49 0x9"
      - series: leaselib_handler_oldest_due_age_seconds{job="shop", job_name="drains-each-time"}
        values: "0+60x49 0x9 0+60x49 0x9 0+60x49 0x9 0+60x49 0x9 0+60x49 0x9 0+60x49 0x9"
      - series: leaselib_handler_due_jobs{job="shop", job_name="drains-slowly"}
        values: "0x89 5400-20x269"
      - series: leaselib_handler_oldest_due_age_seconds{job="shop", job_name="drains-slowly"}
        values: "0x89 0+60x269"
      - series: leaselib_handler_due_jobs{job="shop", job_name="never-idle"}
        values: "3x89 5400-20x269"
      - series: leaselib_handler_oldest_due_age_seconds{job="shop", job_name="never-idle"}
        values: "1x89 0+60x269"
      - series: leaselib_handler_due_jobs{job="shop", job_name="steady"}
        values: "1000-20x29 1000-20x29 1000-20x29 1000-20x29 1000-20x29 1000-20x29 1000-20x29 1000-20x29 1000-20x29 1000-20x29 1000-20x29 1000-20x29"
      - series: leaselib_handler_oldest_due_age_seconds{job="shop", job_name="steady"}
        values: "1200x359"
      - series: leaselib_handler_due_jobs{job="shop", job_name="resumed"}
        values: "0+20x179 3600-20x179"
      - series: leaselib_handler_oldest_due_age_seconds{job="shop", job_name="resumed"}
        values: "0+60x179 10800-60x179"
      - { series: 'leaselib_handler_paused{job="shop", job_name="resumed"}', values: "1x179 0x179" }
    promql_expr_test:
      - expr: count by (job_name) (max_over_time(ALERTS{alertname="LeaselibBacklogGrowing", alertstate="firing"}[6h]))
        eval_time: 359m
        exp_samples: &batched
          - { labels: '{job_name="half-hourly"}', value: 1 }
          - { labels: '{job_name="hourly"}', value: 1 }
          - { labels: '{job_name="redeployed"}', value: 1 }
      - # The rules are evaluated 420 times in 210 minutes.
        expr: count by (job_name) (count_over_time(ALERTS{alertname="LeaselibBacklogGrowing", alertstate="firing"}[210m]) >= 420)
        eval_time: 359m
        exp_samples: *batched

  - name: a healthy staging namespace hides none of production's alerts
    interval: 30s
    input_series:
      - series: leaselib_job_success_due_timestamp_seconds{namespace="production", job="shop", job_name="sync"}
        values: "60x40"
      - series: leaselib_job_success_due_timestamp_seconds{namespace="staging", job="shop", job_name="sync"}
        values: "9000x40"
      - series: leaselib_instances{namespace="production", job="shop"}
        values: "0x40"
      - series: leaselib_instances{namespace="staging", job="shop"}
        values: "2x40"
      - series: leaselib_store_up{namespace="production", job="blog"}
        values: "1x4 stale"
      - series: leaselib_store_up{namespace="staging", job="blog"}
        values: "1x40"
      - series: leaselib_handler_oldest_due_age_seconds{namespace="production", job="shop", job_name="mail"}
        values: "900x40"
      - series: leaselib_handler_due_jobs{namespace="production", job="shop", job_name="mail"}
        values: "20000x40"
      - series: leaselib_handler_paused{namespace="staging", job="shop", job_name="mail"}
        values: "1x40"
    promql_expr_test:
      - expr: count by (namespace, job, severity) (ALERTS{alertstate="firing"})
        eval_time: 15m
        exp_samples:
          - { labels: '{namespace="production", job="shop", severity="critical"}', value: 2 }
          - { labels: '{namespace="production", job="shop", severity="warning"}', value: 1 }
          - { labels: '{namespace="production", job="blog", severity="critical"}', value: 1 }
