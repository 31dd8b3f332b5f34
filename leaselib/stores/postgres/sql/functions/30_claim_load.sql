-- Claim, step 1 of 3: load the state of the job into a snapshot, whose fields tables/0008.sql describes.
-- 33_claim.sql calls the three steps.

-- Lock a run whose lease has ended, and return whether it is really dead.
--
-- If another transaction has locked the row, such as a handler's after ctx.confirm(), the run counts as live. But the
-- lock holder may also be a finish that is about to commit. So the claim first fails with a lock error, and the client
-- resends it with a wait for the job's locks, which sets p_has_waited. A claim that has already won this run does not
-- fail, because its decision does not depend on whether the run is dead.
CREATE OR REPLACE FUNCTION {schema}.lock_dead_run_8(p_run {schema}.runs, p_claim_token text, p_has_waited boolean)
RETURNS boolean LANGUAGE plpgsql AS $function$
BEGIN
    PERFORM FROM {schema}.runs r
    WHERE r.namespace = p_run.namespace AND r.job = p_run.job AND r.slot_ms = p_run.slot_ms
        AND r.token = p_run.token AND r.status = 'running' AND r.lease_end_ms = p_run.lease_end_ms
    FOR UPDATE SKIP LOCKED;
    IF NOT FOUND AND NOT p_has_waited AND p_run.token <> p_claim_token THEN
        RAISE lock_not_available USING MESSAGE = 'A run of this job is locked';
    END IF;
    RETURN FOUND;
END
$function$;

-- Make a run's lease end one lease duration from now, and return the run.
CREATE OR REPLACE FUNCTION {schema}.restart_lease_8(p_run {schema}.runs, p_now_ms bigint) RETURNS {schema}.runs
LANGUAGE sql AS $function$
    UPDATE {schema}.runs r
    SET lease_end_ms = p_now_ms + r.lease_ms, (started_ms, past) = (SELECT * FROM {schema}.note_lapse_11(r, p_now_ms))
    WHERE r.namespace = p_run.namespace AND r.job = p_run.job AND r.slot_ms = p_run.slot_ms
    RETURNING r.*
$function$;

-- Build the snapshot for a claim. The cost does not depend on the length of the job's history.
--
-- To detect that a newer slot has started, one newer run that has ended is enough. Of the other unfinished runs, at
-- most c_max_running are examined. Any further ones might be live, so one more is loaded and is treated as live.
--
-- If the caller has locked the job's row, also lock the dead runs and *clamp* the leases: shorten those that end more
-- than one lease duration from now, which happens when the clock is set back.
CREATE OR REPLACE FUNCTION {schema}.load_claim_8(
    request {schema}.claim_request_8, p_job_locked boolean, p_has_waited boolean
) RETURNS {schema}.claim_snapshot_8 LANGUAGE plpgsql AS $function$
DECLARE
    c_early_ms CONSTANT bigint := 1000;
    c_max_running CONSTANT integer := 1000;
    snapshot {schema}.claim_snapshot_8;
    v_run {schema}.runs;
BEGIN
    snapshot.now_ms := {schema}.now_ms_8();
    snapshot.horizon_ms := snapshot.now_ms + c_early_ms;
    snapshot.running_count := 0;
    snapshot.dead_slots := '{}';
    snapshot.newer_run_started := false;
    snapshot.needs_clamping := false;

    SELECT j.ctid, j.xmin, j.fence, j.floor_ms, j.kept, j.notes
    INTO snapshot.row_ctid, snapshot.row_xmin, snapshot.fence, snapshot.floor_ms, snapshot.kept, snapshot.metadata
    FROM {schema}.jobs j WHERE j.namespace = request.namespace AND j.job = request.job;

    IF request.slot_ms <= snapshot.floor_ms THEN
        -- A newer run counts even if it has been trimmed.
        snapshot.newer_run_started := EXISTS (
            SELECT FROM unnest({schema}.trimmed_ranges_8(snapshot.metadata, snapshot.floor_ms)) AS bound
            WHERE bound > request.slot_ms AND bound <= snapshot.horizon_ms);
    END IF;

    -- Arrays of whole rows are much cheaper to set up than a cursor over a union.
    FOREACH v_run IN ARRAY
        -- The requested run, and the next newer run that has ended.
        ARRAY(
            SELECT r FROM {schema}.runs r
            WHERE r.namespace = request.namespace AND r.job = request.job AND r.slot_ms >= request.slot_ms
                AND (r.slot_ms = request.slot_ms OR r.status <> 'running')
            ORDER BY r.slot_ms LIMIT 2)
        -- The other unfinished runs, oldest first. The one beyond the limit represents the rest and counts as live.
        || ARRAY(
            SELECT r FROM {schema}.runs r
            WHERE r.namespace = request.namespace AND r.job = request.job AND r.slot_ms <> request.slot_ms
                AND r.status = 'running'
            ORDER BY r.slot_ms LIMIT c_max_running + 1)
    LOOP
        IF v_run.slot_ms > request.slot_ms AND v_run.slot_ms <= snapshot.horizon_ms THEN
            snapshot.newer_run_started := true;
        END IF;

        IF v_run.status = 'running' THEN
            IF (v_run.released OR v_run.lease_end_ms <= snapshot.now_ms) AND snapshot.running_count < c_max_running THEN
                IF NOT p_job_locked OR {schema}.lock_dead_run_8(v_run, request.token, p_has_waited) THEN
                    snapshot.dead_slots := snapshot.dead_slots || v_run.slot_ms;
                END IF;
            ELSIF v_run.lease_end_ms > snapshot.now_ms + v_run.lease_ms THEN
                IF p_job_locked THEN
                    v_run := {schema}.restart_lease_8(v_run, snapshot.now_ms);
                ELSE
                    snapshot.needs_clamping := true;
                END IF;
            END IF;
        END IF;

        IF v_run.slot_ms = request.slot_ms THEN
            snapshot.run := v_run;
        ELSIF v_run.status = 'running' THEN
            snapshot.running_count := snapshot.running_count + 1;
            snapshot.latest_run := v_run;
            IF v_run.slot_ms <> ALL (snapshot.dead_slots) THEN
                snapshot.live_run := v_run;
            ELSE
                snapshot.dead_run := v_run;
            END IF;
        END IF;
    END LOOP;

    snapshot.truncated := snapshot.running_count > c_max_running;
    RETURN snapshot;
END
$function$;
