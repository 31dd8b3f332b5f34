"""Run a process that only executes jobs, for `leaselib worker` and `leaselib cron`.

- `service` sets up the log, the stop timeout and the liveness probe around `Scheduler.run_forever()`.
- `liveness` answers that probe, which a container platform sends.
- `forced_exit` ends the process if a handler outlasts the stop.
- `crontab_owners` refuses a crontab that shares a job with that of another user.
- `open_files` fits the number of a crontab's simultaneous shell commands to the limit on open files.
"""
