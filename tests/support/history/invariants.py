"""The invariants that the checkers report, by identifier. S stands for safety and L for liveness.

A run is live while it is running, not released and within its lease. A `skip` job is one whose claims all use
`overlap="skip"`. A check is a handler's call of `ctx.check()`. Liveness invariants apply while no fault is active.

The invariants also hold when the store's clock is stepped, except for the parts of S1 and S17 about checks. S2 and S9
do not apply to data that the history records as lost.
"""

INVARIANTS = {
    "S1": "A `skip` job has at most one live run, and a `skip` claim never starts an attempt while another run is "
    "live. In a `skip` job no check passes after an attempt of another run has begun.",
    "S2": "A run's attempts are numbered consecutively from 1, each has a unique token, and the store knows them all.",
    "S3": "The next attempt starts only after the current lease has expired or been released.",
    "S4": "A heartbeat, finish or release needs the current token of a running, unreleased run. Repeating an accepted "
    "finish or release also succeeds. A refused or repeated request changes nothing.",
    "S5": "A released run stays released until its next attempt. Neither a heartbeat nor a resent claim renews it.",
    "S6": "An ended run never changes. Only a claim sets `interrupted`. Only the finish of a started handler sets "
    "`success` or `failed`, except that a cancelled run fails as soon as it has no live runner.",
    "S7": "In a `skip` job, a new run never starts after the run of a later slot, unless that slot is in the future.",
    "S8": "In a `skip` job, a run is never taken over after a later run has started. The store remembers only the "
    "highest deleted slot; while that slot is in the future, deleted runs do not count.",
    "S9": "Attempt 1 of a slot starts only once, even after trimming, purging or a clock step.",
    "S10": "A run starts at most `max_attempts` times, not counting starts after a hand-over.",
    "S11": "A new run starts at most 10 seconds after its allowed lateness.",
    "S12": "A new run starts at most one second early.",
    "S13": "A run is interrupted only if it is not live, and it has no attempts left or a newer run has started. "
    "After the clock was set back, a `skip` claim also interrupts a dead run if either slot is in the future.",
    "S14": "Every `won` response for a token, and the handler that it starts, has the same run, attempt and fence.",
    "S15": "A handler starts only with a token for which the store started an attempt.",
    "S16": "A token's handler starts once across all processes, and only started handlers have effects.",
    "S17": "No check passes after a later attempt of the run has begun, unless `on_store_loss` is `continue`.",
    "S18": "After a heartbeat is refused, the store accepts no change with that token, and the handler is aborted.",
    "S19": "If a process exits normally, each of its attempts has exactly one final event, except that the stored "
    "outcome and one hang may follow `lost`. The events `success` and `failed` agree with the store.",
    "S20": "Each start of a job has a higher fence than all earlier ones. The fence never changes otherwise, and the "
    "handler receives it. After data loss combined with a backward clock step, only surviving fences count.",
    "S21": "A run holds its last accepted checkpoint until it ends, and the next attempt resumes from it.",
    "S22": "A claim deletes only ended runs beyond `history_size` that no late claim can still request. A purge "
    "deletes running runs only with `force`. Successes do not evict recent failures. A whole job is deleted only "
    "once it has expired and none of its runs can continue or be repeated.",
    "S23": "A handler starts within 100 ms after its claim is won or its process resumes. It never waits for a worker.",
    "S24": "A request for one job changes no other job or namespace.",
    "S25": "An instance sends no claim after `stop()` is called, and no check passes after it emits `stopped`.",
    "S26": "A runner name and a token's handler each belong to one process, even after a fork.",
    "S27": "The fields of every stored record are consistent with each other. A run's past holds the leases that "
    "ended before a takeover, and the first lease of each attempt that was renewed or released after it had expired.",
    "S28": "The response to a claim contains the claim's token.",
    "S29": "A failure of the store, or of one job's records, is reported once when it begins and once after it ends.",
    "S30": "In a `skip` job, each scheduled local time runs once, even if instances have different time zone data. "
    "The store remembers only the latest local time, and ignores it while its slot is in the future.",
    "S31": "The latest slot that was refused as an overlap is not caught up, so the earlier run survives a restart.",
    "S32": "No slot that is due before the end of a pause starts a new run. Operator actions change no run, except "
    "the one that a cancellation names.",
    "S33": "After a schedule change, only slots of the new schedule that are due after the change start new runs.",
    "S34": "No attempt or handler of a run starts after the store has accepted its cancellation.",
    "S35": "A run request starts at most one run, however many instances see it, and none after its deadline or its "
    "withdrawal. The run is the one that the request names, and has the request's original slot if it is a rerun.",
    "S36": "A new run of a stored job starts only under the definition in force. All its attempts have that input.",
    "S37": "A manual run displaces no scheduled work: it interrupts no run, and keeps no one-off from running.",
    "S38": "A claim moves a job's due slot to the next one when it starts the slot, and otherwise only if the slot "
    "will never start. A slot that is missed, and a one-off that is paused, overlapped or superseded, stay due.",
    "S39": "A stored one-off starts only after every other run of its job has ended, so it supersedes none.",
    "S40": "A `skip` event follows from the store's record. A lost slot never ran, and only one instance reports it.",
    "S41": "Housekeeping and other programs neither delete a job's runs nor change whether it is paused.",
    "S42": "A write that moves a job's due time past a slot holds its run, skip or loss, or is a named exemption.",
    "S43": "A slot leaves the list of lost slots only when a rerun has done its work or an operator has dismissed it.",
    "S44": "A slot never runs twice at once, and is not rerun after its work is done unless an operator names it.",
    "S45": "Each slot has succeeded, is listed, was dismissed, was skipped by a pause or behind another slot's work, "
    "or was dropped with a warning. The first slot during a rerun, an extra run or a run that is continued after a "
    "downtime is not skipped, nor is a slot that was due before the run that blocks it started. A pause of all jobs "
    "skips no slot.",
    "S46": "A bulk repair reruns no slot whose last try was cancelled, or whose call is known to hang. A rerun "
    "without a slot does not choose a hung one either. Both also hold while its instance stalls for under a minute.",
    "S47": "While its calls succeed, a repair does not make a job's list of missing work longer.",
    "S48": "No try of a one-off comes early, beyond its limit, or after a success, a new time, a deletion, a "
    "dismissal or a cancellation. A failure that another try follows sends no alert.",
    "L1": "Every due slot promptly gets a run or a reported reason, and that reason is true.",
    "L2": "A run is taken over or closed within two heartbeats, plus request time, after its lease ends.",
    "L6": "Without the store, a handler is aborted within 250 ms after its local deadline or its process resumes.",
    "L7": "A process that is asked to stop does so within its stop timeout.",
    "L8": "A starting instance claims a slot that is eligible for catch-up within its jitter, plus request time.",
    "L9": "No instance keeps a pending takeover long after the run, and its own attempt of it, have ended.",
    "L10": "In the first second after an outage, an instance sends at most three requests per run, scan or slot, in "
    "addition to its heartbeats.",
    "L11": "An instance requests the store's time within one second after its own clock is stepped.",
    "L12": "Nothing leaks: an idle process holds the same resources as when it was last idle.",
    "L13": "If SQLite's lock is only held briefly, 99% of waits for it end within half a second, and none times out.",
    "L14": "A lease is renewed for at most one lease duration after `max_runtime` has passed, and no heartbeat is "
    "sent after its attempt has closed.",
    "L15": "A missed slot is not caught up within one second, or half an interval if shorter, of the next slot.",
    "L16": "A job keeps running after a store clock that was far ahead is corrected.",
    "L17": "The handler of a cancelled run is aborted within two heartbeats.",
    "L18": "A stored one-off runs exactly once. If its options limit its lateness, it may instead be reported missed.",
    "L19": "A job that stays overdue is reported. No slot is reported twice, or if it ran or was skipped on purpose.",
    "L20": "Every slot of a job that has an instance is started, or the store records why it was not.",
    "L21": "A slot waits only while no worker is idle and other sources have fewer runs or alternate with its own.",
    "L22": "In the end, each slot has run, was skipped, is listed as lost, or was repaired or dismissed. A past slot "
    "can be rerun, and a successful rerun takes it off the list.",
    "L23": "Once handlers work again, the bulk reruns make each lost slot and each kept failure succeed. A failed "
    "extra run and a cancelled run need nothing, and a one-off needs one success after its time. Once a "
    "recurring job has become a one-off, its earlier failures need no rerun. If that one-off is cancelled, its "
    "earlier lost slots only have to stay listed.",
    "L24": "Healthy instances get an attempt of most runs that kill an instance and each of its restarts.",
    "L25": "A dead run that no instance has taken over keeps no request from starting. One repair does its work and "
    "that of the lost slots.",
    "L26": "A one-off with later tries succeeds, or is listed after its last try or an interruption. One repair then "
    "does its work.",
    "L27": "While the store takes up to three seconds to answer, a dead run is taken over, or an alert reports it.",
    "L28": "On such a store, jobs keep starting, and a healthy runner with the default lease keeps that lease.",
    "L29": "On such a store, a problem sends one alert, and no instance reports an outage.",
    "L30": "A run with the default lease survives 15 seconds in which the store rejects every request.",
}
