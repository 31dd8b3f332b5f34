-- Claim, step 2 of 3: decide. The file of the same name in version 8 lists the decisions.

-- Return the unfinished run that keeps a new run from starting, or NULL.
CREATE OR REPLACE FUNCTION {schema}.find_blocking_run_9(
    request {schema}.claim_request_8, snapshot {schema}.claim_snapshot_8
) RETURNS {schema}.runs LANGUAGE sql IMMUTABLE AS $function$
    SELECT CASE
        WHEN (request.skip_overlap OR {schema}.is_one_off_8(request)) AND (snapshot.live_run).slot_ms IS NOT NULL
            THEN snapshot.live_run
        -- The start of a manual run or a one-off would supersede a run that is waiting for a takeover.
        WHEN request.reason = 'manual' OR {schema}.is_one_off_8(request) THEN snapshot.dead_run
    END
$function$;

-- Return whether a slot is on record as lost and has not become due again. Another instance must not run it.
-- `lost` is stored as [[first_ms, last_ms, ...], ...].
CREATE OR REPLACE FUNCTION {schema}.was_lost_9(p_slot_ms bigint, p_metadata jsonb, p_horizon_ms bigint)
RETURNS boolean LANGUAGE plpgsql IMMUTABLE AS $function$
BEGIN
    RETURN ((p_metadata -> 'due')::bigint <= p_slot_ms) IS NOT TRUE AND EXISTS (
        SELECT FROM jsonb_array_elements(p_metadata -> 'lost') AS entry
        WHERE p_slot_ms BETWEEN (entry -> 0)::bigint AND (entry -> 1)::bigint AND (entry -> 1)::bigint <= p_horizon_ms);
END
$function$;

-- Decide a claim for a slot that has no stored run.
CREATE OR REPLACE FUNCTION {schema}.decide_new_run_9(
    request {schema}.claim_request_8, snapshot {schema}.claim_snapshot_8
) RETURNS text LANGUAGE plpgsql IMMUTABLE AS $function$
DECLARE
    c_late_tolerance_ms CONSTANT bigint := 10000;
    v_blocked text := {schema}.find_outdated_8(request, snapshot.metadata, snapshot.now_ms);
BEGIN
    IF snapshot.metadata ? 'lost' AND request.reason <> 'manual'
        AND {schema}.was_lost_9(request.slot_ms, snapshot.metadata, snapshot.horizon_ms)
    THEN
        v_blocked := 'rescheduled';
    END IF;
    IF v_blocked IS NULL AND (request.overridden OR snapshot.metadata ? 'paused' OR snapshot.metadata ? 'schedule') THEN
        v_blocked := {schema}.blocked_by_operator_8(request, snapshot.metadata, snapshot.now_ms, snapshot.horizon_ms);
    END IF;
    RETURN CASE
        WHEN request.takeover_of IS NOT NULL THEN 'gone'
        WHEN request.slot_ms > snapshot.horizon_ms THEN 'early'
        WHEN v_blocked IS NOT NULL THEN v_blocked
        -- IS TRUE avoids the call when the job has no watermark.
        WHEN (request.slot_ms <= snapshot.floor_ms) IS TRUE AND {schema}.may_have_run_8(request.slot_ms, snapshot)
            THEN CASE WHEN request.skip_overlap THEN 'superseded' ELSE 'late' END
        WHEN snapshot.now_ms - request.slot_ms > request.max_late_ms + c_late_tolerance_ms THEN 'late'
        WHEN snapshot.running_count > 0 AND ({schema}.find_blocking_run_9(request, snapshot)).slot_ms IS NOT NULL
            THEN 'overlap'
        WHEN request.reason = 'catch-up' AND NOT {schema}.is_one_off_8(request)
            AND {schema}.was_refused_as_overlap_8(request.slot_ms, snapshot) THEN 'overlap'
        WHEN request.local_time IS NOT NULL
            AND {schema}.repeats_local_time_8(request.slot_ms, request.local_time, snapshot.metadata) THEN 'repeated'
        WHEN request.skip_overlap AND snapshot.newer_run_started THEN 'superseded'
        ELSE 'start_run'
    END;
END
$function$;

CREATE OR REPLACE FUNCTION {schema}.decide_claim_9(request {schema}.claim_request_8, snapshot {schema}.claim_snapshot_8)
RETURNS text LANGUAGE sql IMMUTABLE AS $function$
    SELECT CASE
        WHEN (snapshot.run).slot_ms IS NULL THEN {schema}.decide_new_run_9(request, snapshot)
        ELSE {schema}.decide_existing_run_8(request, snapshot, snapshot.run)
    END
$function$;

-- Return whether a refused slot stays due and is not recorded as skipped.
CREATE OR REPLACE FUNCTION {schema}.must_wait_9(request {schema}.claim_request_8, p_decision text) RETURNS boolean
LANGUAGE sql IMMUTABLE AS $function$
    SELECT p_decision IN ('overlap', 'paused', 'superseded', 'late') AND {schema}.is_one_off_8(request)
$function$;

-- Return whether a claim that starts no new run moves the job's due time to the next slot. The first claim to find
-- that the due slot was started or skipped does.
CREATE OR REPLACE FUNCTION {schema}.moves_due_time_9(
    request {schema}.claim_request_8, p_metadata jsonb, p_decision text
) RETURNS boolean LANGUAGE sql IMMUTABLE AS $function$
    SELECT request.sets_due AND request.version IS NOT DISTINCT FROM p_metadata ->> 'version'
        AND (p_metadata -> 'due')::bigint <= request.slot_ms
        AND p_decision NOT IN ('early', 'late', 'gone', 'rescheduled')
        AND NOT {schema}.must_wait_9(request, p_decision)
$function$;
