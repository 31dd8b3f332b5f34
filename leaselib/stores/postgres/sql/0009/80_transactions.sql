-- Execute one request with the caller's lock timeout and durability settings, and return [response].
--
-- Do nothing and return NULL unless the namespace has the epoch p_epoch, which shows that this is the right database.
-- The namespace is not created here, because all other jobs would have to wait for the caller's transaction.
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
