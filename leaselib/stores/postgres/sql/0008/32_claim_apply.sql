-- Claim, step 3 of 3: write the decision.

-- Return the metadata with the due time moved past the claimed slot. A stored job expires after its last slot.
CREATE OR REPLACE FUNCTION {schema}.record_due_8(request {schema}.claim_request_8, p_metadata jsonb, p_now_ms bigint)
RETURNS jsonb LANGUAGE sql STABLE AS $function$
    SELECT CASE
        WHEN request.next_slot_ms IS NOT NULL THEN jsonb_set(p_metadata, '{due}', to_jsonb(request.next_slot_ms))
        WHEN {schema}.is_one_off_8(request) AND p_metadata ? 'retention'
            THEN jsonb_set(p_metadata - 'due', '{expires}', to_jsonb(p_now_ms + (p_metadata -> 'retention')::bigint))
        ELSE p_metadata - 'due'
    END
$function$;

-- Update the job's row for a new run and return the run's fence. Return NULL if the snapshot is out of date.
--
-- Every start, every purge and every change of the metadata creates a new version of the row. If the loaded version is
-- still the latest, the definition is therefore current, the run request pending and the job not paused. A fence is at
-- least the current time, so that fences keep increasing after data loss.
CREATE OR REPLACE FUNCTION {schema}.record_start_8(request {schema}.claim_request_8, snapshot {schema}.claim_snapshot_8)
RETURNS bigint LANGUAGE plpgsql AS $function$
DECLARE
    v_fence CONSTANT bigint := greatest(snapshot.fence + 1, snapshot.now_ms);
    v_metadata jsonb := coalesce(snapshot.metadata, '{}');
    v_stored_slot_ms bigint;
BEGIN
    IF v_metadata ? 'removed' THEN  -- Some instance still has the job.
        v_metadata := v_metadata - 'removed' - 'expires';
    END IF;
    IF request.request_id IS NOT NULL THEN
        v_metadata := jsonb_set(v_metadata, ARRAY['request:' || request.request_id, '1'], to_jsonb(request.slot_ms));
    END IF;
    IF request.keep_ms > coalesce((v_metadata -> 'keep')::bigint, -1) THEN
        v_metadata := jsonb_set(v_metadata, '{keep}', to_jsonb(request.keep_ms));
    END IF;
    IF request.local_time IS NOT NULL THEN
        v_stored_slot_ms := (v_metadata -> 'local' -> 0)::bigint;
        IF v_stored_slot_ms IS NULL OR v_stored_slot_ms NOT BETWEEN request.slot_ms AND snapshot.horizon_ms THEN
            v_metadata := jsonb_set(v_metadata, '{local}', jsonb_build_array(request.slot_ms, request.local_time));
        END IF;
    END IF;
    IF v_metadata ? 'skipped' THEN
        -- Remove the skip if its slot runs after all, or if it is in the future.
        v_stored_slot_ms := (v_metadata -> 'skipped' -> 0)::bigint;
        IF v_stored_slot_ms = request.slot_ms OR v_stored_slot_ms > snapshot.horizon_ms THEN
            v_metadata := v_metadata - 'skipped';
        END IF;
    END IF;
    IF request.sets_due THEN
        v_metadata := {schema}.record_due_8(request, v_metadata, snapshot.now_ms);
    END IF;

    IF snapshot.fence IS NULL THEN
        INSERT INTO {schema}.jobs (namespace, job, fence, kept, notes)
        VALUES (request.namespace, request.job, v_fence, 1, v_metadata)
        ON CONFLICT (namespace, job) DO NOTHING;
    ELSE
        UPDATE {schema}.jobs j SET fence = v_fence, kept = j.kept + 1, notes = v_metadata
        WHERE j.ctid = snapshot.row_ctid AND j.xmin = snapshot.row_xmin;
    END IF;
    RETURN CASE WHEN FOUND THEN v_fence END;
END
$function$;

-- Start the next attempt of a dead run, and return the run. The caller has locked the job and the run.
CREATE OR REPLACE FUNCTION {schema}.start_attempt_8(
    request {schema}.claim_request_8, snapshot {schema}.claim_snapshot_8
) RETURNS {schema}.runs LANGUAGE plpgsql AS $function$
DECLARE
    c_max_past_attempts CONSTANT integer := 20;
    c_max_safe_integer CONSTANT bigint := 9007199254740992;
    v_fence CONSTANT bigint := greatest(snapshot.fence + 1, snapshot.now_ms);
    v_run {schema}.runs := snapshot.run;
    v_past jsonb := v_run.past;
    v_ended_attempt CONSTANT jsonb := jsonb_build_array(
        v_run.attempt, v_run.runner, v_run.started_ms, v_run.lease_end_ms,
        CASE WHEN v_run.released THEN 'handed-over' ELSE 'expired' END);
BEGIN
    -- These values are about to be overwritten, so the client would have no chance to validate them.
    IF v_run.fence NOT BETWEEN 0 AND c_max_safe_integer OR v_run.lease_ms NOT BETWEEN 0 AND c_max_safe_integer THEN
        RAISE data_corrupted USING MESSAGE = format(
            'Stored data is malformed: slot %s has fence %s and lease_ms %s',
            v_run.slot_ms, v_run.fence, v_run.lease_ms);
    END IF;
    IF jsonb_array_length(v_past) >= c_max_past_attempts THEN
        v_past := v_past - 0;  -- Removes the element at index 0.
    END IF;

    INSERT INTO {schema}.jobs (namespace, job, fence, kept) VALUES (request.namespace, request.job, v_fence, 1)
    ON CONFLICT (namespace, job) DO UPDATE SET fence = v_fence;

    UPDATE {schema}.runs r
    SET attempt = r.attempt + 1,
        token = request.token,
        runner = request.runner,
        fence = v_fence,
        lease_ms = request.lease_ms,
        lease_end_ms = snapshot.now_ms + request.lease_ms,
        released = false,
        reason = CASE WHEN r.released THEN 'hand-over' ELSE 'takeover' END,
        started_ms = snapshot.now_ms,
        past = v_past || jsonb_build_array(v_ended_attempt)
    WHERE r.namespace = request.namespace AND r.job = request.job AND r.slot_ms = request.slot_ms
    RETURNING r.* INTO v_run;
    RETURN v_run;
END
$function$;

-- Store the metadata of a claim that starts no new run. Write nothing and return false if the snapshot is out of date.
--
-- Do not wait for the job's lock. Its holder is usually recording the same skip or starting a run. Otherwise the slot
-- stays due until the next claim.
CREATE OR REPLACE FUNCTION {schema}.try_store_metadata_8(
    request {schema}.claim_request_8, snapshot {schema}.claim_snapshot_8, p_metadata jsonb
) RETURNS boolean LANGUAGE plpgsql AS $function$
BEGIN
    PERFORM FROM {schema}.jobs j
    WHERE j.namespace = request.namespace AND j.job = request.job
        AND j.fence = snapshot.fence AND j.notes = snapshot.metadata
    FOR NO KEY UPDATE SKIP LOCKED;
    IF FOUND THEN
        UPDATE {schema}.jobs j SET notes = p_metadata WHERE j.namespace = request.namespace AND j.job = request.job;
        RETURN true;
    END IF;
    RETURN EXISTS (
        SELECT FROM {schema}.jobs j
        WHERE j.namespace = request.namespace AND j.job = request.job
            AND j.fence = snapshot.fence AND j.notes = snapshot.metadata);
END
$function$;
