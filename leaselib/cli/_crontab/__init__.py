"""The parser of crontab files, which only `leaselib cron` uses.

`reading` turns a file into jobs, and `syntax` parses its single lines. `mistakes` recognizes lines that were probably
meant differently, and `user` supplies the environment that cron would give the commands. `variables`
remembers which value each job gets.
"""
