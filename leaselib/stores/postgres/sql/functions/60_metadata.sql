-- Two kinds of data that clients write directly: a job's metadata, which is the JSON object in `jobs.notes`, and the
-- entry table `board`, which holds data such as the audit log and presence reports.

-- Return whether the metadata has these values. A null value requires its key to be absent.
CREATE OR REPLACE FUNCTION {schema}.has_expected_values_8(p_metadata jsonb, p_expected jsonb) RETURNS boolean
LANGUAGE plpgsql IMMUTABLE AS $function$
BEGIN
    RETURN NOT EXISTS (SELECT FROM jsonb_each(p_expected) WHERE value <> coalesce(p_metadata -> key, 'null'));
END
$function$;

-- Merge p_changes into a job's metadata, and return whether it had the expected values. A null value removes its key.
--
-- A job without a row counts as having empty metadata. So the row may be created only if empty metadata satisfies
-- p_expected. Otherwise only an existing row can match.
--
-- After waiting for a concurrent writer, both statements evaluate their condition again on that writer's row.
CREATE OR REPLACE FUNCTION {schema}.update_metadata_8(p_namespace text, p_job text, p_changes jsonb, p_expected jsonb)
RETURNS boolean LANGUAGE plpgsql AS $function$
DECLARE
    v_removed_keys CONSTANT text[] := ARRAY(SELECT key FROM jsonb_each(p_changes) WHERE value = 'null');
BEGIN
    IF {schema}.has_expected_values_8('{}', p_expected) THEN
        INSERT INTO {schema}.jobs AS j (namespace, job, fence, kept, notes)
        VALUES (p_namespace, p_job, 0, 0, p_changes - v_removed_keys)
        ON CONFLICT (namespace, job) DO UPDATE SET notes = (j.notes || p_changes) - v_removed_keys
        WHERE {schema}.has_expected_values_8(j.notes, p_expected);
    ELSE
        UPDATE {schema}.jobs j SET notes = (j.notes || p_changes) - v_removed_keys
        WHERE j.namespace = p_namespace AND j.job = p_job AND {schema}.has_expected_values_8(j.notes, p_expected);
    END IF;
    RETURN FOUND;
END
$function$;

-- Delete all but the newest p_keep entries of a kind. Recent entries are always kept, because some instances may not
-- have read them yet.
--
-- Skip the entries that another transaction has locked, as when it is deleting them too. That may be an application's
-- own transaction (`connection=`), which can stay open for long.
CREATE OR REPLACE FUNCTION {schema}.trim_entries_8(p_namespace text, p_kind text, p_keep integer, p_now_ms bigint)
RETURNS void LANGUAGE plpgsql AS $function$
DECLARE
    c_min_entry_age_ms CONSTANT bigint := 120000;
BEGIN
    DELETE FROM {schema}.board e
    WHERE e.ctid = ANY (ARRAY(
        SELECT oldest.ctid FROM {schema}.board oldest
        WHERE oldest.namespace = p_namespace AND oldest.kind = p_kind AND oldest.at_ms < p_now_ms - c_min_entry_age_ms
            AND oldest.name NOT IN (
                SELECT newest.name FROM {schema}.board newest
                WHERE newest.namespace = p_namespace AND newest.kind = p_kind
                ORDER BY newest.at_ms DESC, newest.text DESC LIMIT p_keep)
        FOR UPDATE SKIP LOCKED));
EXCEPTION WHEN serialization_failure THEN
    NULL;  -- The entries were trimmed after the caller's transaction took its snapshot.
END
$function$;

-- Store an entry and return whether it existed. An empty p_text deletes the entry; NULL only refreshes its timestamp.
-- If p_keep is positive, also trim the entries of the kind.
CREATE OR REPLACE FUNCTION {schema}.put_entry_8(
    p_namespace text, p_kind text, p_name text, p_text text, p_keep integer, p_now_ms bigint
) RETURNS boolean LANGUAGE plpgsql AS $function$
DECLARE
    v_existed boolean;
BEGIN
    IF p_text = '' THEN
        DELETE FROM {schema}.board e WHERE e.namespace = p_namespace AND e.kind = p_kind AND e.name = p_name;
    ELSE
        UPDATE {schema}.board e SET at_ms = p_now_ms, text = coalesce(p_text, e.text)
        WHERE e.namespace = p_namespace AND e.kind = p_kind AND e.name = p_name;
    END IF;
    v_existed := FOUND;

    IF NOT v_existed AND p_text <> '' THEN
        INSERT INTO {schema}.board (namespace, kind, name, at_ms, text)
        VALUES (p_namespace, p_kind, p_name, p_now_ms, p_text)
        ON CONFLICT (namespace, kind, name) DO UPDATE SET at_ms = p_now_ms, text = p_text;
    END IF;

    IF p_keep > 0 THEN
        PERFORM {schema}.trim_entries_8(p_namespace, p_kind, p_keep, p_now_ms);
    END IF;
    RETURN v_existed;
END
$function$;

-- Return [name, at_ms, text] for each entry of a kind that was written since p_since_ms, oldest first.
CREATE OR REPLACE FUNCTION {schema}.list_entries_8(p_namespace text, p_kind text, p_since_ms bigint) RETURNS json
LANGUAGE plpgsql STABLE AS $function$
BEGIN
    RETURN to_json(ARRAY(
        SELECT json_build_array(e.name, e.at_ms, e.text) FROM {schema}.board e
        WHERE e.namespace = p_namespace AND e.kind = p_kind AND e.at_ms >= p_since_ms
        ORDER BY e.at_ms, e.text));
END
$function$;
