-- Claim, step 3 of 3: write the decision.

-- Return the metadata with a refused slot recorded, and how many slots in a row have been skipped.
-- The latest reason for a slot replaces an earlier one. 'overlap' is final, because it rules out a catch-up.
CREATE OR REPLACE FUNCTION {schema}.record_skip_9(
    request {schema}.claim_request_8, snapshot {schema}.claim_snapshot_8, p_reason text
) RETURNS jsonb LANGUAGE plpgsql STABLE AS $function$
DECLARE
    v_previous CONSTANT jsonb := {schema}.current_skip_8(snapshot.metadata, snapshot.horizon_ms);
    v_previous_slot_ms CONSTANT bigint := (v_previous -> 0)::bigint;
    v_never_started CONSTANT boolean := coalesce(snapshot.fence, 0) = 0;
    v_streak bigint := 1;
BEGIN
    IF v_never_started OR request.reason = 'manual' OR request.slot_ms < v_previous_slot_ms THEN
        RETURN snapshot.metadata;
    END IF;
    IF request.slot_ms = v_previous_slot_ms THEN
        IF v_previous ->> 1 = 'overlap' THEN
            RETURN snapshot.metadata;
        END IF;
        v_streak := (v_previous -> 2)::bigint;
    ELSIF v_previous IS NOT NULL AND NOT EXISTS (
        SELECT FROM {schema}.runs r
        WHERE r.namespace = request.namespace AND r.job = request.job
            AND r.slot_ms BETWEEN v_previous_slot_ms AND snapshot.horizon_ms
    ) THEN
        v_streak := (v_previous -> 2)::bigint + 1;
    END IF;
    RETURN jsonb_set(snapshot.metadata, '{skipped}', jsonb_build_array(request.slot_ms, p_reason, v_streak));
END
$function$;

-- Write a decision and return the response (see claim_9). Write nothing and return NULL if the snapshot is out of date.
CREATE OR REPLACE FUNCTION {schema}.apply_claim_9(
    request {schema}.claim_request_8, snapshot {schema}.claim_snapshot_8, p_decision text
) RETURNS json LANGUAGE plpgsql AS $function$
DECLARE
    v_outcome text := p_decision;
    v_run {schema}.runs;
    v_fence bigint;
    v_superseded bigint[] := '{}';
    v_metadata jsonb := snapshot.metadata;
BEGIN
    IF p_decision <> 'start_run' THEN
        IF p_decision IN ('overlap', 'repeated', 'superseded', 'late', 'paused') AND (snapshot.run).slot_ms IS NULL
            AND NOT {schema}.must_wait_9(request, p_decision)
        THEN
            v_metadata := {schema}.record_skip_9(request, snapshot, p_decision);
        END IF;
        IF {schema}.moves_due_time_9(request, snapshot.metadata, p_decision) THEN
            v_metadata := {schema}.record_due_8(request, v_metadata, snapshot.now_ms);
        END IF;
        IF v_metadata <> snapshot.metadata THEN
            IF NOT {schema}.try_store_metadata_8(request, snapshot, v_metadata) THEN
                RETURN NULL;
            END IF;
        END IF;
    END IF;

    CASE p_decision
    WHEN 'start_run' THEN
        v_fence := {schema}.record_start_8(request, snapshot);
        IF v_fence IS NULL THEN
            RETURN NULL;
        END IF;
        INSERT INTO {schema}.runs (
            namespace, job, slot_ms, status, attempt, handovers, token, runner, fence,
            lease_ms, lease_end_ms, released, reason, started_ms, past)
        VALUES (
            request.namespace, request.job, request.slot_ms, 'running', 1, 0, request.token, request.runner, v_fence,
            request.lease_ms, snapshot.now_ms + request.lease_ms, false, request.reason, snapshot.now_ms, '[]');
        IF request.run_input IS NOT NULL THEN
            INSERT INTO {schema}.run_inputs (namespace, job, slot_ms, run_input)
            VALUES (request.namespace, request.job, request.slot_ms, request.run_input)
            ON CONFLICT (namespace, job, slot_ms) DO UPDATE SET run_input = excluded.run_input;
        END IF;
        IF snapshot.kept - snapshot.running_count > request.history_size THEN
            PERFORM {schema}.trim_history_9(request, snapshot);
        END IF;
    WHEN 'running', 'finished', 'gone', 'early', 'rescheduled', 'superseded', 'late', 'paused' THEN
        v_run := snapshot.run;
    WHEN 'start_attempt' THEN
        v_outcome := 'won';
        v_run := {schema}.start_attempt_8(request, snapshot);
    WHEN 'renew' THEN
        -- The write also makes this response wait for a synchronous standby, as the lost response did.
        v_outcome := 'won';
        v_run := {schema}.restart_lease_8(snapshot.run, snapshot.now_ms);
    WHEN 'close_cancelled', 'close_superseded', 'close_max_attempts' THEN
        v_outcome := 'interrupted';
        v_run := {schema}.close_dead_run_8(
            request.namespace, request.job, request.slot_ms, snapshot.now_ms,
            p_cause => replace(p_decision, 'close_', ''));
    WHEN 'overlap' THEN
        v_run := coalesce({schema}.find_blocking_run_9(request, snapshot), snapshot.latest_run);
    WHEN 'repeated' THEN
        v_run := snapshot.latest_run;
    END CASE;

    IF cardinality(snapshot.dead_slots) > 0 THEN
        v_superseded := {schema}.find_superseded_8(request, snapshot, p_decision);
        PERFORM {schema}.close_dead_run_8(request.namespace, request.job, slot_ms, snapshot.now_ms, 'superseded')
        FROM unnest(v_superseded) AS slot_ms;
    END IF;

    IF p_decision = 'start_run' THEN
        RETURN json_build_array('won', snapshot.now_ms, v_superseded, v_fence);
    ELSIF v_run.slot_ms IS NULL THEN
        RETURN json_build_array(v_outcome, snapshot.now_ms, v_superseded, NULL);
    END IF;
    RETURN json_build_array(v_outcome, snapshot.now_ms, v_superseded, {schema}.encode_run_8(v_run));
END
$function$;
