"""Stored records, store requests and the lease rules. This package performs no I/O.

The code uses these terms besides those of the manual:

- A job's *record* is what the store keeps for it apart from its runs. Most of it is the JSON object in `metadata`.
- The *entry table* holds the texts that belong to no job's record. See `entries`.
- An unfinished run is *live* until its lease expires or is released. It is then *dead*, and a claim either takes it
  over or *closes* it, which ends it without another attempt.
- A *lapse* is a period in which a lease had expired, after which the same attempt renewed or released it.
- A slot is *settled* once it has a run or a recorded reason for having none. It is *lost* if nobody intended to skip
  it. See `settling` and `missing`.
- The *fleet* is all known instances. Each publishes a *report* about itself in the entry table. See `fleet`.
- A job in code has one *registration* for each *holder*. That is a *group* of instances that started with the same
  jobs, or one instance that has added or removed the job since. See `registry`.
- *Trimming* deletes a job's oldest runs. The *watermark* is the highest slot that was ever trimmed or purged.
- The *horizon* is the latest slot that may start now. See `rules.horizon_ms`.

These types hold a job and its runs, here and in the layers above:

| type | what it is |
| --- | --- |
| `RunRecord` | One run, as the store keeps it. Its public form is `Run`. |
| `JobRecord` | What the store keeps about a job apart from its runs: counters and the metadata |
| `JobMetadata`, `JobFacts` | The JSON object in that record, and a typed view of it |
| `JobState` | A job as it is read: its metadata, newest run and unfinished runs. Its public form is `JobStatus`. |
| `Entry` | A row of the entry table |
| `LoadedJob` | A job in an instance's memory, with its claims |
| `Review` | A `JobState` with the effects of its ended runs applied |
| `MissingWork` | The slots that a `Review` shows to need a rerun, each once |
| `DefinedJob`, `JobView` | A `JobState` with its definition and instances, and the public summary made of it |
"""
