-- Read-only operations. They use PL/pgSQL because it caches query plans across transactions.

CREATE OR REPLACE FUNCTION {schema}.get_run_8(p_namespace text, p_job text, p_slot_ms bigint) RETURNS json
LANGUAGE plpgsql STABLE AS $function$
BEGIN
    RETURN (
        SELECT {schema}.encode_run_8(r) FROM {schema}.runs r
        WHERE r.namespace = p_namespace AND r.job = p_job AND r.slot_ms = p_slot_ms);
END
$function$;

-- Tell an instance which of its claims would lose, so that it need not send them. For each job and slot, return the
-- refusal that a claim with a new token would get: 'finished' or 'running'.
--
-- Return null if the claim might change something. It might start an attempt, end a dead run, move a due time that has
-- not yet passed the slot, or shorten a lease that ends too far ahead because the clock was set back.
--
-- Subqueries, unlike joins, are always planned as index lookups. The due time is compared as JSON, so a malformed one
-- cannot make the request fail.
CREATE OR REPLACE FUNCTION {schema}.preview_claims_8(p_namespace text, p_jobs jsonb, p_slots_ms jsonb) RETURNS json
LANGUAGE plpgsql STABLE AS $function$
DECLARE
    v_now_ms CONSTANT bigint := {schema}.now_ms_8();
BEGIN
    RETURN to_json(ARRAY(
        SELECT (
            SELECT CASE
                WHEN (
                    SELECT j.notes -> 'due' <= claim.slot_ms FROM {schema}.jobs j
                    WHERE j.namespace = r.namespace AND j.job = r.job
                ) THEN NULL
                WHEN r.status <> 'running' THEN 'finished'
                WHEN NOT r.released AND r.lease_end_ms - v_now_ms BETWEEN 1 AND r.lease_ms THEN 'running'
            END
            FROM {schema}.runs r
            WHERE r.namespace = p_namespace AND r.job = claim.job AND r.slot_ms = claim.slot_ms::bigint)
        FROM ROWS FROM (jsonb_array_elements_text(p_jobs), jsonb_array_elements(p_slots_ms))
            WITH ORDINALITY AS claim (job, slot_ms, position)
        ORDER BY claim.position));
END
$function$;

-- Return a job's runs, newest first.
CREATE OR REPLACE FUNCTION {schema}.list_runs_8(p_namespace text, p_job text, p_limit bigint) RETURNS json
LANGUAGE plpgsql STABLE AS $function$
BEGIN
    RETURN to_json(ARRAY(
        SELECT {schema}.encode_run_8(r) FROM {schema}.runs r
        WHERE r.namespace = p_namespace AND r.job = p_job
        ORDER BY r.slot_ms DESC LIMIT greatest(p_limit, 0)));
END
$function$;

CREATE OR REPLACE FUNCTION {schema}.list_jobs_8(p_namespace text) RETURNS json LANGUAGE plpgsql AS $function$
BEGIN
    RETURN to_json(ARRAY(
        SELECT j.job FROM {schema}.jobs j
        WHERE j.namespace = p_namespace AND {schema}.is_listed_8(j)
        ORDER BY j.job));
END
$function$;

-- Return [unfinished runs, metadata, newest run, counts by status of the newest p_counted runs] for each job.
CREATE OR REPLACE FUNCTION {schema}.job_states_8(p_namespace text, p_jobs jsonb, p_counted integer) RETURNS json
LANGUAGE plpgsql STABLE AS $function$
DECLARE
    v_job text;
    v_unfinished json[];
    v_metadata jsonb;
    v_newest json;
    v_counts json;
    v_states json[] := '{}';
BEGIN
    FOR v_job IN SELECT * FROM jsonb_array_elements_text(p_jobs) LOOP
        v_unfinished := ARRAY(
            SELECT {schema}.encode_run_8(r) FROM {schema}.runs r
            WHERE r.namespace = p_namespace AND r.job = v_job AND r.status = 'running'
            ORDER BY r.slot_ms);
        SELECT j.notes INTO v_metadata FROM {schema}.jobs j WHERE j.namespace = p_namespace AND j.job = v_job;
        IF p_counted > 0 THEN
            v_newest := {schema}.list_runs_8(p_namespace, v_job, p_limit => 1) -> 0;
        END IF;
        v_counts := '{}';
        IF v_newest IS NOT NULL THEN
            WITH recent AS (
                SELECT r.status FROM {schema}.runs r
                WHERE r.namespace = p_namespace AND r.job = v_job
                ORDER BY r.slot_ms DESC LIMIT p_counted
            ), counts AS (
                SELECT status, count(*) AS total FROM recent GROUP BY status
            )
            SELECT json_object_agg(status, total) INTO v_counts FROM counts;
        END IF;
        v_states := v_states || json_build_array(v_unfinished, v_metadata, v_newest, v_counts);
    END LOOP;
    RETURN to_json(v_states);
END
$function$;

-- Return [now_ms, number of unfinished runs, the runs whose lease expired or was released since p_since_ms].
CREATE OR REPLACE FUNCTION {schema}.scan_expired_8(p_namespace text, p_since_ms bigint, p_now_ms bigint) RETURNS json
LANGUAGE plpgsql STABLE AS $function$
DECLARE
    v_running_count bigint;
    v_expired json;
BEGIN
    SELECT count(*), json_agg({schema}.encode_run_8(r)) FILTER (WHERE r.lease_end_ms BETWEEN p_since_ms AND p_now_ms)
    INTO v_running_count, v_expired
    FROM {schema}.runs r WHERE r.namespace = p_namespace AND r.status = 'running';
    RETURN json_build_array(p_now_ms, v_running_count, coalesce(v_expired, '[]'));
END
$function$;
