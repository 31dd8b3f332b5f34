"""The commands and procedures of the manual's page on backups, on real servers."""
