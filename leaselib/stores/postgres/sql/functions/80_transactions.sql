-- Functions that run in the application's own transaction, so that its writes and leaselib's commit together.
-- They do not pass through execute_batch_11, so they repeat the planner settings that they need from it.

-- Detect a vanished client within 30 seconds instead of the default two hours, until the transaction ends. The run
-- cannot be taken over while the transaction is open.
CREATE OR REPLACE FUNCTION {schema}.shorten_keepalive_8() RETURNS void LANGUAGE plpgsql AS $function$
BEGIN
    -- Keepalive covers an idle connection, and tcp_user_timeout one on which a response is unacknowledged.
    PERFORM set_config('tcp_keepalives_idle', '15', true),
        set_config('tcp_keepalives_interval', '5', true),
        set_config('tcp_keepalives_count', '3', true),
        set_config('tcp_user_timeout', '30s', true);
    BEGIN
        -- Otherwise the server looks at the connection only when a long statement has ended.
        PERFORM set_config('client_connection_check_interval', '1s', true);
    EXCEPTION WHEN undefined_object OR invalid_parameter_value THEN
        NULL;  -- PostgreSQL 13 lacks the setting, and some operating systems do not support it.
    END;
END
$function$;

-- Return whether the attempt still holds its run. If it does, the run cannot be taken over, superseded or released
-- until the caller's transaction ends.
CREATE OR REPLACE FUNCTION {schema}.confirm_8(p_namespace text, p_job text, p_slot_ms bigint, p_token text)
RETURNS boolean LANGUAGE plpgsql SET enable_seqscan = off AS $function$
BEGIN
    PERFORM {schema}.shorten_keepalive_8();
    -- FOR KEY SHARE does not block the runner's own heartbeats. However, it also succeeds on a row version that an
    -- update has just replaced, so the row must be checked again afterwards.
    PERFORM FROM {schema}.runs r
    WHERE r.namespace = p_namespace AND r.job = p_job AND r.slot_ms = p_slot_ms AND r.token = p_token
    FOR KEY SHARE;

    IF current_setting('transaction_isolation') IN ('repeatable read', 'serializable') THEN
        -- At these levels a second read would see the same snapshot. A stronger lock raises serialization_failure if
        -- the row has changed. Rolling back the subtransaction releases that lock again.
        BEGIN
            PERFORM FROM {schema}.runs r
            WHERE r.namespace = p_namespace AND r.job = p_job AND r.slot_ms = p_slot_ms
            FOR NO KEY UPDATE;
            RAISE SQLSTATE 'LEASE';
        EXCEPTION WHEN SQLSTATE 'LEASE' THEN
            NULL;
        END;
    END IF;

    PERFORM FROM {schema}.runs r
    WHERE r.namespace = p_namespace AND r.job = p_job AND r.slot_ms = p_slot_ms
        AND r.token = p_token AND r.status = 'running' AND NOT r.released;
    RETURN FOUND;
END
$function$;

-- Finish the run in the caller's transaction, with the caller's durability settings.
CREATE OR REPLACE FUNCTION {schema}.finish_in_transaction_8(
    p_namespace text, p_job text, p_slot_ms bigint, p_token text, p_status text
) RETURNS boolean LANGUAGE sql SET enable_seqscan = off AS $function$
    SELECT {schema}.shorten_keepalive_8();
    SELECT {schema}.finish_8(p_namespace, p_job, p_slot_ms, p_token, p_status, p_error => NULL, p_payload => NULL)
$function$;

-- Execute one request with the caller's lock timeout and durability settings, and return [response].
--
-- p_epoch is the namespace's unique ID, as read on the store's own connection. If the namespace has another epoch here,
-- or is missing, this may be the wrong database, so do nothing and return NULL. The namespace is not created here,
-- because all other jobs would have to wait for the caller's transaction.
--
-- There is one exception. A transaction with a single snapshot cannot see a namespace that was created later. So if the
-- namespace is missing, but p_epoch is at least as new as such a transaction, execute the request. An epoch has the
-- form '<creation time in ms>-<random hex>'.
CREATE OR REPLACE FUNCTION {schema}.execute_in_transaction_9(p_namespace text, p_epoch text, p_request jsonb)
RETURNS text LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
SET plan_cache_mode = force_generic_plan
SET enable_seqscan = off
AS $function$
DECLARE
    v_epoch CONSTANT text := (SELECT n.epoch FROM {schema}.namespaces n WHERE n.namespace = p_namespace);
    -- An epoch starts with its creation time. A transaction with a single snapshot cannot see a newer namespace.
    v_is_invisible CONSTANT boolean := v_epoch IS NULL
        AND current_setting('transaction_isolation') IN ('repeatable read', 'serializable')
        AND split_part(p_epoch, '-', 1)::bigint >= floor(extract(epoch FROM transaction_timestamp()) * 1000);
BEGIN
    IF v_epoch IS DISTINCT FROM p_epoch AND NOT v_is_invisible THEN
        RETURN NULL;
    END IF;
    PERFORM {schema}.shorten_keepalive_8();
    RETURN '[' || {schema}.execute_request_9(
        p_namespace, p_request, {schema}.now_ms_8(), p_has_waited => true, p_nowait => false) || ']';
END
$function$;
