-- The job indexes. leaselib/_model/rules/indexes.py is the specification.

-- Return a JSON number as an integer, and NULL for any other value. Malformed metadata must not prevent the migration,
-- or the statement that repairs it. Values of other types sort before or after all numbers.
CREATE OR REPLACE FUNCTION {schema}.integer_or_null_8(p_value jsonb) RETURNS bigint LANGUAGE sql IMMUTABLE AS $function$
    SELECT CASE WHEN p_value BETWEEN '-1e16' AND '1e16' THEN p_value::bigint END
$function$;

-- Return the time of a job's `overdue` entry, if the job has no pause.
CREATE OR REPLACE FUNCTION {schema}.overdue_ms_8(p_metadata jsonb) RETURNS bigint LANGUAGE sql IMMUTABLE AS $function$
    SELECT {schema}.integer_or_null_8(p_metadata -> 'due') + {schema}.integer_or_null_8(p_metadata -> 'overdue_after')
$function$;

-- Write only the entries that a change of `jobs` affects. The lock on the job's row also protects its entries.
CREATE OR REPLACE FUNCTION {schema}.replace_entries_8(p_old {schema}.job_indexes[], p_new {schema}.job_indexes[])
RETURNS void LANGUAGE plpgsql AS $function$
DECLARE
    v_entry {schema}.job_indexes;
BEGIN
    FOREACH v_entry IN ARRAY p_old LOOP
        CONTINUE WHEN v_entry.time_ms IS NULL OR v_entry = ANY (p_new);
        DELETE FROM {schema}.job_indexes i
        WHERE i.namespace = v_entry.namespace AND i.index_key = v_entry.index_key AND i.time_ms = v_entry.time_ms
            AND i.job = v_entry.job;
    END LOOP;
    INSERT INTO {schema}.job_indexes
    SELECT entry.* FROM unnest(p_new) AS entry WHERE entry.time_ms IS NOT NULL AND entry <> ALL (p_old)
    ON CONFLICT DO NOTHING;
END
$function$;

CREATE OR REPLACE FUNCTION {schema}.index_added_or_deleted_job_8() RETURNS trigger LANGUAGE plpgsql AS $function$
BEGIN
    CASE TG_OP
    WHEN 'INSERT' THEN
        INSERT INTO {schema}.job_indexes
        SELECT entry.* FROM unnest({schema}.index_times_8(NEW.namespace, NEW.job, NEW.notes)) AS entry
        WHERE entry.time_ms IS NOT NULL
        ON CONFLICT DO NOTHING;
    WHEN 'DELETE' THEN
        PERFORM {schema}.replace_entries_8({schema}.index_times_8(OLD.namespace, OLD.job, OLD.notes), '{}');
    WHEN 'TRUNCATE' THEN
        DELETE FROM {schema}.job_indexes;
    END CASE;
    RETURN NULL;
END
$function$;

CREATE OR REPLACE FUNCTION {schema}.index_changed_job_8() RETURNS trigger LANGUAGE plpgsql AS $function$
DECLARE
    v_old_ms bigint;
    v_new_ms bigint;
BEGIN
    -- The usual start of a job that is defined in code moves only its `overdue` entry.
    IF (OLD.namespace, OLD.job) = (NEW.namespace, NEW.job)
        AND jsonb_typeof(OLD.notes) = 'object' AND jsonb_typeof(NEW.notes) = 'object'
        AND NOT NEW.notes ?| '{paused,handler}'
        AND OLD.notes - '{due,local,ran}'::text[] = NEW.notes - '{due,local,ran}'::text[]
    THEN
        v_old_ms := {schema}.overdue_ms_8(OLD.notes);
        v_new_ms := {schema}.overdue_ms_8(NEW.notes);
        IF v_old_ms <> v_new_ms THEN
            UPDATE {schema}.job_indexes i SET time_ms = v_new_ms
            WHERE i.namespace = OLD.namespace AND i.index_key = 'overdue' AND i.time_ms = v_old_ms AND i.job = OLD.job;
            IF FOUND THEN
                RETURN NULL;
            END IF;
        ELSIF v_old_ms IS NOT DISTINCT FROM v_new_ms THEN
            RETURN NULL;
        END IF;
    END IF;
    PERFORM {schema}.replace_entries_8(
        {schema}.index_times_8(OLD.namespace, OLD.job, OLD.notes),
        {schema}.index_times_8(NEW.namespace, NEW.job, NEW.notes));
    RETURN NULL;
END
$function$;
