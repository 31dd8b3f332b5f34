"""The rules about jobs that no store enforces. This package sends no request to a store.

It reads the records of `_leases`, whose docstring lists the types that hold a job. Each row imports only from those
below it:

| package | concerns |
| --- | --- |
| `config` | The validation of options, handlers and arguments |
| `missing` | Lost and failed work |
| `wording` | Texts that errors, the log, alerts and screens share |
| `fleet` | What instances know about each other |
| `one_offs`, `pauses` | Work that happens once; what a pause means |
| `definitions` | A job's stored definition, with its options and slots |
"""
