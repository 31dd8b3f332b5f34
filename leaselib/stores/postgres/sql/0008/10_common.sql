-- Types and helpers that the other functions share. PostgreSQL inlines the single-expression SQL functions.

-- Types have no CREATE OR REPLACE. These two exist already only when this migration is repeated as a repair.
DROP TYPE IF EXISTS {schema}.claim_request_8, {schema}.claim_snapshot_8 CASCADE;

CREATE TYPE {schema}.claim_request_8 AS (
    namespace text,
    job text,
    slot_ms bigint,
    token text,
    runner text,
    lease_ms bigint,
    max_attempts bigint,
    skip_overlap boolean,
    max_late_ms bigint,  -- How late this claim may be.
    keep_ms bigint,      -- How late any claim of the job may be. Younger runs are not trimmed.
    history_size bigint,
    reason text,
    takeover_of bigint,  -- The attempt that a backup observed, or NULL to request a new run.
    local_time text,     -- For example '2026-01-31T06:00:00 Europe/Paris', or NULL.
    schedule text
);

-- Everything that a claim needs to know about a job. Fields are NULL if the corresponding row does not exist.
CREATE TYPE {schema}.claim_snapshot_8 AS (
    now_ms bigint,
    horizon_ms bigint,         -- Later slots are in the future: they cannot start and do not count as newer runs.
    fence bigint,
    floor_ms bigint,
    kept bigint,
    metadata jsonb,
    run {schema}.runs,         -- The requested run.
    latest_run {schema}.runs,  -- The newest other unfinished run.
    live_run {schema}.runs,    -- The newest other unfinished run that is not known to be dead.
    running_count integer,     -- The number of other unfinished runs that were loaded.
    truncated boolean,         -- There were too many unfinished runs to load them all.
    dead_slots bigint[],       -- Unfinished runs whose lease has expired or was released.
    newer_run_started boolean,
    needs_clamping boolean     -- A lease ends too far ahead, because the clock was set back.
);

-- Return the current time, which keeps advancing during a transaction.
CREATE OR REPLACE FUNCTION {schema}.now_ms_8() RETURNS bigint LANGUAGE sql AS $function$
    SELECT pg_catalog.floor(extract(epoch FROM pg_catalog.clock_timestamp()) * 1000)::bigint
$function$;

-- Encode a run for the client. The order of the elements is part of the wire format.
CREATE OR REPLACE FUNCTION {schema}.encode_run_8(r {schema}.runs) RETURNS json LANGUAGE sql STABLE AS $function$
    SELECT pg_catalog.json_build_array(
        r.job, r.slot_ms, r.status, r.attempt, r.handovers, r.token, r.runner, r.fence, r.lease_ms, r.lease_end_ms,
        r.released, r.reason, r.started_ms, r.ended_ms, r.error, r.checkpoint, r.past)
$function$;

-- End a run that no longer has a runner, and return it. A cancelled run fails; any other run is interrupted.
CREATE OR REPLACE FUNCTION {schema}.close_dead_run_8(
    p_namespace text, p_job text, p_slot_ms bigint, p_now_ms bigint, p_cause text
) RETURNS {schema}.runs LANGUAGE plpgsql AS $function$
DECLARE
    v_run {schema}.runs;
BEGIN
    UPDATE {schema}.runs r
    SET status = CASE WHEN r.error IS NULL THEN 'interrupted' ELSE 'failed' END,
        error = coalesce(r.error, p_cause),
        ended_ms = p_now_ms,
        checkpoint = NULL
    WHERE r.namespace = p_namespace AND r.job = p_job AND r.slot_ms = p_slot_ms AND r.status = 'running'
    RETURNING r.* INTO v_run;
    RETURN v_run;
END
$function$;
