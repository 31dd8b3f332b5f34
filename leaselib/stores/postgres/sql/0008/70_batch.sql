-- The operations that execute_request_9 passes on, and helpers of execute_batch_9.

-- Execute one request and return its response as JSON text. A repair replaces this function in an upgraded schema, so
-- it keeps 'Finish' for an instance that was overlooked in a deploy.
CREATE OR REPLACE FUNCTION {schema}.execute_request_8(
    p_namespace text, request jsonb, p_now_ms bigint, p_has_waited boolean
) RETURNS text LANGUAGE plpgsql AS $function$
BEGIN
    CASE request ->> 0
    WHEN 'Finish' THEN
        RETURN {schema}.finish_8(
            p_namespace, p_job => request ->> 1, p_slot_ms => (request -> 2)::bigint, p_token => request ->> 3,
            p_status => request ->> 4, p_error => request ->> 5, p_payload => request ->> 6);
    WHEN 'Heartbeat' THEN
        RETURN {schema}.heartbeat_8(
            p_namespace, p_job => request ->> 1, p_slot_ms => (request -> 2)::bigint, p_token => request ->> 3,
            p_lease_ms => (request -> 4)::bigint, p_checkpoint => request ->> 5);
    WHEN 'Release' THEN
        RETURN {schema}.release_8(
            p_namespace, p_job => request ->> 1, p_slot_ms => (request -> 2)::bigint, p_token => request ->> 3,
            p_checkpoint => request ->> 4);
    WHEN 'Cancel' THEN
        RETURN {schema}.cancel_8(
            p_namespace, p_job => request ->> 1, p_slot_ms => (request -> 2)::bigint,
            p_cancel_request => request ->> 3, p_now_ms => p_now_ms);
    WHEN 'Look' THEN
        RETURN {schema}.scan_expired_8(p_namespace, p_since_ms => (request -> 1)::bigint, p_now_ms => p_now_ms);
    WHEN 'Get' THEN
        RETURN {schema}.get_run_8(p_namespace, p_job => request ->> 1, p_slot_ms => (request -> 2)::bigint);
    WHEN 'PreviewClaims' THEN
        RETURN {schema}.preview_claims_8(p_namespace, p_jobs => request -> 1, p_slots_ms => request -> 2);
    WHEN 'Runs' THEN
        RETURN {schema}.list_runs_8(p_namespace, p_job => request ->> 1, p_limit => (request -> 2)::bigint);
    WHEN 'Jobs' THEN
        RETURN {schema}.list_jobs_8(p_namespace);
    WHEN 'Glances' THEN
        RETURN {schema}.job_states_8(p_namespace, p_jobs => request -> 1, p_counted => (request -> 2)::integer);
    WHEN 'Steer' THEN
        RETURN {schema}.update_metadata_8(
            p_namespace, p_job => request ->> 1, p_changes => (request ->> 2)::jsonb,
            p_expected => (request ->> 3)::jsonb);
    WHEN 'DeleteExpiredJob' THEN
        RETURN {schema}.delete_expired_job_8(p_namespace, p_job => request ->> 1);
    WHEN 'Post' THEN
        RETURN {schema}.put_entry_8(
            p_namespace, p_kind => request ->> 1, p_name => request ->> 2, p_text => request ->> 3,
            p_keep => (request -> 4)::integer, p_now_ms => p_now_ms);
    WHEN 'Board' THEN
        RETURN {schema}.list_entries_8(p_namespace, p_kind => request ->> 1, p_since_ms => (request -> 2)::bigint);
    WHEN 'Purge' THEN
        RETURN {schema}.purge_8(p_namespace, p_job => request ->> 1, p_force => (request -> 2)::boolean);
    WHEN 'Ping' THEN
        RETURN {schema}.ping_8(p_namespace, p_write => (request -> 1)::boolean);
    END CASE;
END
$function$;

-- Return the current time. With p_write, also verify that the server accepts writes.
CREATE OR REPLACE FUNCTION {schema}.ping_8(p_namespace text, p_write boolean) RETURNS bigint
LANGUAGE plpgsql AS $function$
BEGIN
    IF p_write THEN
        UPDATE {schema}.namespaces n SET epoch = n.epoch WHERE n.namespace = p_namespace;
    END IF;
    RETURN {schema}.now_ms_8();
END
$function$;

-- Create a namespace and return its epoch. If another instance is creating it, wait and return that instance's epoch.
CREATE OR REPLACE FUNCTION {schema}.create_namespace_8(p_namespace text) RETURNS text
LANGUAGE sql SET lock_timeout = '1s' AS $function$
    INSERT INTO {schema}.namespaces AS n (namespace, epoch)
    VALUES (p_namespace, {schema}.now_ms_8() || '-' || replace(gen_random_uuid()::text, '-', ''))
    ON CONFLICT (namespace) DO UPDATE SET epoch = n.epoch
    RETURNING n.epoch
$function$;
