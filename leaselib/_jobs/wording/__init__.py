"""The words that several layers show to users, so that errors, the log, alerts and the screens agree.

`remedies` says what to do about a problem, `missing_work` names slots that have not run, and `exception_text` describes
an application's exception. They format plain values and records. Only the CLI and the dashboard format views and
plans, with `_monitoring.reports.display` and `_monitoring.reports.repair_report`. A text that one module uses stays in
that module.
"""
