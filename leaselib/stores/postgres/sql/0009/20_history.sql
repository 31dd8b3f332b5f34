-- Return the slot of a job's newest successful run that is not a rerun.
CREATE OR REPLACE FUNCTION {schema}.last_success_9(p_namespace text, p_job text) RETURNS bigint
LANGUAGE plpgsql STABLE AS $function$
BEGIN
    RETURN (
        SELECT r.slot_ms FROM {schema}.runs r
        WHERE r.namespace = p_namespace AND r.job = p_job AND r.status = 'success' AND (
            SELECT starts_with(i.run_input, '{"rerun_of":') FROM {schema}.run_inputs i
            WHERE i.namespace = r.namespace AND i.job = r.job AND i.slot_ms = r.slot_ms
        ) IS NOT TRUE
        ORDER BY r.slot_ms DESC LIMIT 1);
END
$function$;

-- Delete a few of the oldest ended runs beyond the history size, provided that no claim can still request them.
-- Keep the last success and the recent failures, unless the history size is 0.
CREATE OR REPLACE FUNCTION {schema}.trim_history_9(request {schema}.claim_request_8, snapshot {schema}.claim_snapshot_8)
RETURNS void LANGUAGE plpgsql AS $function$
DECLARE
    c_late_tolerance_ms CONSTANT bigint := 10000;
    c_trim_margin_ms CONSTANT bigint := 60000;
    c_trim_batch CONSTANT bigint := 16;
    c_min_gap_ms CONSTANT bigint := 60000;
    v_before_ms CONSTANT bigint := snapshot.now_ms - request.keep_ms - c_late_tolerance_ms - c_trim_margin_ms;
    v_kept_failures CONSTANT bigint[] := {schema}.kept_failures_8(request.history_size, snapshot.metadata);
    v_excess CONSTANT bigint := snapshot.kept - snapshot.running_count - request.history_size;
    v_limit CONSTANT bigint := least(c_trim_batch + cardinality(v_kept_failures), v_excess);
    v_last_success_ms CONSTANT bigint :=
        CASE WHEN request.history_size > 0 THEN {schema}.last_success_9(request.namespace, request.job) END;
    v_slots bigint[];
BEGIN
    -- Match by ctid: matching by slot would make the planner read the job's whole history.
    WITH deleted AS (
        DELETE FROM {schema}.runs r
        WHERE r.ctid = ANY (ARRAY(
            SELECT oldest.ctid FROM {schema}.runs oldest
            WHERE oldest.namespace = request.namespace AND oldest.job = request.job
                AND oldest.status <> 'running' AND oldest.slot_ms < v_before_ms
            ORDER BY oldest.slot_ms LIMIT v_limit))
            AND r.slot_ms <> ALL (v_kept_failures) AND r.slot_ms IS DISTINCT FROM v_last_success_ms
        RETURNING r.slot_ms
    )
    SELECT array_agg(deleted.slot_ms ORDER BY deleted.slot_ms) INTO v_slots FROM deleted;
    IF v_slots IS NULL THEN
        RETURN;
    END IF;
    DELETE FROM {schema}.run_inputs i
    WHERE i.namespace = request.namespace AND i.job = request.job
        AND i.slot_ms BETWEEN v_slots[1] AND v_slots[cardinality(v_slots)] AND i.slot_ms = ANY (v_slots);

    IF v_slots[1] > snapshot.floor_ms AND v_slots[cardinality(v_slots)] <= snapshot.floor_ms + c_min_gap_ms THEN
        -- The slots continue the last range, so raising the watermark is enough.
        UPDATE {schema}.jobs j
        SET kept = j.kept - cardinality(v_slots), floor_ms = v_slots[cardinality(v_slots)]
        WHERE j.namespace = request.namespace AND j.job = request.job;
    ELSE
        PERFORM {schema}.record_trimmed_8(
            request.namespace, request.job, {schema}.trimmed_ranges_8(snapshot.metadata, snapshot.floor_ms), v_slots);
    END IF;
END
$function$;
