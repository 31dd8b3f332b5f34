-- Rebuilding the job indexes. Only jobs whose entries look wrong are locked, and they are checked again under the lock.

-- Add or delete an index entry, according to the job's metadata.
CREATE OR REPLACE FUNCTION {schema}.repair_entry_9(p_entry {schema}.job_indexes) RETURNS void
LANGUAGE plpgsql SET lock_timeout = '1s' AS $function$
DECLARE
    v_expected {schema}.job_indexes[];
BEGIN
    SELECT {schema}.index_times_8(j.namespace, j.job, j.notes) INTO v_expected
    FROM {schema}.jobs j WHERE j.namespace = p_entry.namespace AND j.job = p_entry.job
    FOR NO KEY UPDATE;
    IF p_entry = ANY (v_expected) THEN
        PERFORM {schema}.replace_entries_8(p_old => '{}', p_new => ARRAY[p_entry]);
    ELSE
        PERFORM {schema}.replace_entries_8(p_old => ARRAY[p_entry], p_new => '{}');
    END IF;
END
$function$;

-- Delete the stale ones among the p_limit entries that follow p_after, which is [index_key, time_ms, job]. Return the
-- last entry that was checked in the same form, or NULL if none follows.
CREATE OR REPLACE FUNCTION {schema}.delete_stale_entries_9(p_namespace text, p_after jsonb, p_limit integer)
RETURNS jsonb LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET enable_sort = off AS $function$
DECLARE
    v_entry {schema}.job_indexes;
    v_last jsonb;
BEGIN
    FOR v_entry IN
        SELECT i.* FROM {schema}.job_indexes i
        WHERE i.namespace = p_namespace
            AND (i.index_key, i.time_ms, i.job) > (p_after ->> 0, (p_after -> 1)::bigint, p_after ->> 2)
        ORDER BY i.index_key, i.time_ms, i.job LIMIT p_limit
    LOOP
        IF NOT EXISTS (
            SELECT FROM {schema}.jobs j
            WHERE j.namespace = p_namespace AND j.job = v_entry.job
                AND v_entry = ANY ({schema}.index_times_8(j.namespace, j.job, j.notes))
        ) THEN
            PERFORM {schema}.repair_entry_9(v_entry);
        END IF;
        v_last := jsonb_build_array(v_entry.index_key, v_entry.time_ms, v_entry.job);
    END LOOP;
    RETURN v_last;
END
$function$;

-- Add the missing entries of the p_limit jobs whose names follow p_after. Return [[job, metadata], ...] for those jobs.
CREATE OR REPLACE FUNCTION {schema}.add_missing_entries_9(p_namespace text, p_after text, p_limit integer)
RETURNS json LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET enable_sort = off AS $function$
DECLARE
    v_job {schema}.jobs;
    v_entry {schema}.job_indexes;
    v_jobs json[] := '{}';
BEGIN
    FOR v_job IN
        SELECT j.* FROM {schema}.jobs j WHERE j.namespace = p_namespace AND j.job > p_after ORDER BY j.job LIMIT p_limit
    LOOP
        FOREACH v_entry IN ARRAY {schema}.index_times_8(p_namespace, v_job.job, v_job.notes) LOOP
            CONTINUE WHEN v_entry.time_ms IS NULL;
            PERFORM FROM {schema}.job_indexes i
            WHERE i.namespace = p_namespace AND i.index_key = v_entry.index_key AND i.time_ms = v_entry.time_ms
                AND i.job = v_entry.job;
            IF NOT FOUND THEN
                PERFORM {schema}.repair_entry_9(v_entry);
            END IF;
        END LOOP;
        v_jobs := v_jobs || json_build_array(v_job.job, v_job.notes);
    END LOOP;
    RETURN to_json(v_jobs);
END
$function$;
