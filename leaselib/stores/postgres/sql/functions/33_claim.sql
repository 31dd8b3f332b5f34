-- The claim itself. It loads a snapshot of the job, decides, and applies the decision (files 30 to 32). If the snapshot
-- turns out to be out of date, it repeats these steps.

-- Return whether a decision may be applied only with a snapshot that was loaded under the job's lock.
CREATE OR REPLACE FUNCTION {schema}.needs_job_lock_8(snapshot {schema}.claim_snapshot_8, p_decision text)
RETURNS boolean LANGUAGE sql IMMUTABLE AS $function$
    SELECT snapshot.needs_clamping
        OR snapshot.truncated
        -- If no other run is unfinished, record_start_8 detects every conflicting change by itself.
        OR (p_decision = 'start_run' AND snapshot.running_count > 0)
        OR p_decision IN ('start_attempt', 'renew', 'close_cancelled', 'close_superseded', 'close_max_attempts')
$function$;

-- Lock a job's row, or fail at once. Even the shortest lock_timeout would cost a millisecond for each locked job.
CREATE OR REPLACE FUNCTION {schema}.lock_job_or_fail_9(p_namespace text, p_job text) RETURNS void
LANGUAGE plpgsql AS $function$
BEGIN
    PERFORM FROM {schema}.jobs j WHERE j.namespace = p_namespace AND j.job = p_job FOR NO KEY UPDATE NOWAIT;
END
$function$;

-- Claim a run or its next attempt. Return [outcome, now_ms, slots of the superseded runs, run].
--
-- For the outcome 'overlap', `run` is the blocking run. For a new run it is just the run's `ctx.fence`, because the
-- client knows the other fields. It is null if there is no run.
--
-- Pass 1 loads its snapshot without a lock, so a claim that is refused normally does not wait. If the snapshot turns
-- out to be out of date, another claim has usually won the slot. So pass 2 also loads without a lock, to find that run.
-- Later passes hold the job's lock. So does pass 2, if needs_job_lock_8 has demanded the lock in pass 1.
-- Pass 4 is needed only if the job's row was created concurrently.
--
-- `p_has_waited` says that this request has already waited for the job's locks once. See lock_dead_run_8.
-- With `p_nowait`, a claim that needs the job's lock fails at once if another transaction holds it.
CREATE OR REPLACE FUNCTION {schema}.claim_9(request {schema}.claim_request_8, p_has_waited boolean, p_nowait boolean)
RETURNS json LANGUAGE plpgsql AS $function$
DECLARE
    snapshot {schema}.claim_snapshot_8;
    v_job_locked boolean := false;
    v_decision text;
    v_response json;
BEGIN
    FOR v_pass IN 1..4 LOOP
        snapshot := {schema}.load_claim_8(request, v_job_locked, p_has_waited);
        v_decision := {schema}.decide_claim_9(request, snapshot);
        IF p_nowait AND (v_decision = 'start_run' OR {schema}.needs_job_lock_8(snapshot, v_decision)) THEN
            PERFORM {schema}.lock_job_or_fail_9(request.namespace, request.job);
        END IF;
        IF v_job_locked OR NOT {schema}.needs_job_lock_8(snapshot, v_decision) THEN
            v_response := {schema}.apply_claim_9(request, snapshot, v_decision);
            IF v_response IS NOT NULL THEN
                RETURN v_response;
            END IF;
            CONTINUE WHEN v_pass = 1;
        END IF;
        PERFORM {schema}.lock_job_8(request.namespace, request.job);
        v_job_locked := true;
    END LOOP;
    RAISE lock_not_available USING MESSAGE = 'The job was modified repeatedly during the claim';
END
$function$;
