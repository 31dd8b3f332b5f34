-- Entry points for clients of schema versions 1 to 7. They delegate to the current functions, so that old and new
-- instances follow the same rules during a deploy. Their names, parameter names and results must not change.
--
-- Current code must not call anything in this file: create_schema() in an old client overwrites these functions.
-- The internal functions of older versions are not dropped, because a request may be using them during the upgrade.

-- Remove the input from every run in a response. Older clients do not expect that element.
CREATE OR REPLACE FUNCTION {schema}.without_run_inputs_8(p_response jsonb) RETURNS jsonb
LANGUAGE plpgsql IMMUTABLE AS $function$
BEGIN
    IF jsonb_typeof(p_response) IS DISTINCT FROM 'array' THEN
        RETURN p_response;
    ELSIF jsonb_typeof(p_response -> 0) = 'string' AND jsonb_typeof(p_response -> 16) = 'array' THEN
        RETURN p_response - 17;  -- Only a run has a name first and a list of attempts at this position.
    END IF;
    RETURN to_jsonb(ARRAY(SELECT {schema}.without_run_inputs_8(jsonb_array_elements(p_response))));
END
$function$;

-- Version 7 uses the current request format.

CREATE OR REPLACE FUNCTION {schema}.trip_7(p_namespace text, p_calls jsonb, p_looks boolean, p_wait_ms integer)
RETURNS text LANGUAGE plpgsql AS $function$
DECLARE
    v_result CONSTANT jsonb := {schema}.execute_batch_8(p_namespace, p_calls, p_looks, p_wait_ms);
BEGIN
    RETURN to_jsonb(ARRAY(SELECT {schema}.without_run_inputs_8(jsonb_array_elements(v_result))));
END
$function$;

-- Versions 3 to 6 send batches too, but some requests and responses need translation.

CREATE OR REPLACE FUNCTION {schema}.from_legacy_request_8(p_request jsonb) RETURNS jsonb LANGUAGE sql AS $function$
    SELECT CASE p_request ->> 0
        WHEN 'States' THEN jsonb_build_array('Glances', p_request -> 1, p_request -> 2)
        WHEN 'Unfinished' THEN jsonb_build_array('Glances', p_request -> 1, 0)
        ELSE p_request
    END
$function$;

CREATE OR REPLACE FUNCTION {schema}.to_legacy_response_8(p_namespace text, p_request jsonb, p_response jsonb)
RETURNS jsonb LANGUAGE plpgsql AS $function$
DECLARE
    v_operation CONSTANT text := p_request ->> 0;
    v_length CONSTANT integer := jsonb_array_length(p_request);
BEGIN
    IF jsonb_typeof(p_response) = 'object' THEN
        RETURN p_response;  -- Errors have the same format in every version.
    ELSIF v_operation = 'ClaimRequest' AND v_length < 15 AND p_response ->> 0 IN ('paused', 'rescheduled') THEN
        -- A client that sends no schedule does not know these outcomes.
        RETURN jsonb_set(p_response, '{0}', '"superseded"');
    ELSIF v_operation = 'Heartbeat' AND v_length < 7 THEN
        -- This client expects a boolean, never a cancel request.
        RETURN to_jsonb(p_response <> 'false');
    ELSIF v_operation = 'States' THEN
        -- This client expects the latest skip in place of the job's metadata.
        RETURN to_jsonb(ARRAY(
            SELECT jsonb_build_array(state -> 0, state -> 1 -> 'skipped', state -> 2, state -> 3)
            FROM jsonb_array_elements(p_response) AS state));
    ELSIF v_operation = 'Unfinished' THEN
        RETURN to_jsonb(ARRAY(SELECT {schema}.unfinished_1(p_namespace, p_request -> 1)));
    END IF;
    RETURN p_response;
END
$function$;

CREATE OR REPLACE FUNCTION {schema}.trip_6(p_namespace text, p_calls jsonb, p_looks boolean, p_wait_ms integer)
RETURNS text LANGUAGE plpgsql AS $function$
DECLARE
    v_requests CONSTANT jsonb[] := ARRAY(SELECT {schema}.from_legacy_request_8(jsonb_array_elements(p_calls)));
    v_result CONSTANT jsonb := {schema}.execute_batch_8(p_namespace, to_jsonb(v_requests), p_looks, p_wait_ms);
    v_output jsonb[] := ARRAY[v_result -> 0];
BEGIN
    FOR n IN 1..cardinality(v_requests) LOOP
        v_output := v_output || {schema}.to_legacy_response_8(
            p_namespace, p_calls -> (n - 1), {schema}.without_run_inputs_8(v_result -> n));
    END LOOP;
    RETURN to_jsonb(v_output);
END
$function$;

CREATE OR REPLACE FUNCTION {schema}.trip_5(p_namespace text, p_calls jsonb, p_looks boolean, p_wait_ms integer)
RETURNS text LANGUAGE sql AS 'SELECT {schema}.trip_6($1, $2, $3, $4)';

CREATE OR REPLACE FUNCTION {schema}.trip_4(p_namespace text, p_calls jsonb, p_looks boolean, p_wait_ms integer)
RETURNS text LANGUAGE sql AS 'SELECT {schema}.trip_6($1, $2, $3, $4)';

CREATE OR REPLACE FUNCTION {schema}.trip_3(p_namespace text, p_calls jsonb, p_looks boolean, p_wait_ms integer)
RETURNS text LANGUAGE sql AS 'SELECT {schema}.trip_6($1, $2, $3, $4)';

-- Versions 2 to 7 call these two functions in a handler's transaction.

CREATE OR REPLACE FUNCTION {schema}.confirm_2(p_namespace text, p_job text, p_slot_ms bigint, p_token text)
RETURNS boolean LANGUAGE sql AS 'SELECT {schema}.confirm_8($1, $2, $3, $4)';

CREATE OR REPLACE FUNCTION {schema}.finish_in_2(
    p_namespace text, p_job text, p_slot_ms bigint, p_token text, p_status text
) RETURNS boolean LANGUAGE sql AS 'SELECT {schema}.finish_in_transaction_8($1, $2, $3, $4, $5)';

-- Versions 1 and 2 call one function per operation and expect errors to be raised.

CREATE OR REPLACE FUNCTION {schema}.execute_legacy_8(
    p_namespace text, p_request jsonb, p_wait_ms bigint, OUT epoch text, OUT response json
) LANGUAGE plpgsql AS $function$
DECLARE
    v_result CONSTANT json :=
        {schema}.trip_6(p_namespace, jsonb_build_array(p_request), false, greatest(p_wait_ms, 1)::integer);
BEGIN
    epoch := v_result ->> 0;
    response := v_result -> 1;
    IF json_typeof(response) = 'object' THEN
        RAISE EXCEPTION USING ERRCODE = response ->> 'sqlstate', MESSAGE = response ->> 'message';
    END IF;
END
$function$;

-- Return [token, outcome, now_ms, epoch, milliseconds until an early slot, slots of the superseded runs, run].
CREATE OR REPLACE FUNCTION {schema}.claim_1(
    p_namespace text, p_job text, p_slot_ms bigint, p_token text, p_runner text, p_lease_ms bigint,
    p_max_attempts bigint, p_overlap text, p_max_late_ms bigint, p_keep_ms bigint, p_history_size bigint,
    p_reason text, p_takeover_of bigint, p_wait_ms bigint
) RETURNS json LANGUAGE plpgsql AS $function$
DECLARE
    v_request CONSTANT jsonb := jsonb_build_array(
        'ClaimRequest', p_job, p_slot_ms, p_token, p_runner, p_lease_ms, p_max_attempts, p_overlap, p_max_late_ms,
        p_keep_ms, p_history_size, p_reason, p_takeover_of);
    v_claim record;
BEGIN
    SELECT epoch, response ->> 0 AS outcome, (response ->> 1)::bigint AS now_ms, response -> 2 AS superseded,
        response -> 3 AS run
    INTO v_claim FROM {schema}.execute_legacy_8(p_namespace, v_request, p_wait_ms);
    IF json_typeof(v_claim.run) = 'number' THEN
        -- These clients need the whole new run, not just its fence.
        v_claim.run := {schema}.get_run_8(p_namespace, p_job, p_slot_ms);
    END IF;
    RETURN json_build_array(
        p_token, v_claim.outcome, v_claim.now_ms, v_claim.epoch,
        CASE v_claim.outcome WHEN 'early' THEN p_slot_ms - v_claim.now_ms ELSE 0 END,
        v_claim.superseded, v_claim.run);
END
$function$;

CREATE OR REPLACE FUNCTION {schema}.heartbeat_1(
    p_namespace text, p_job text, p_slot_ms bigint, p_token text, p_lease_ms bigint, p_checkpoint text, p_wait_ms bigint
) RETURNS json LANGUAGE sql AS $function$
    SELECT json_build_array(p_token, response) FROM {schema}.execute_legacy_8(
        p_namespace, jsonb_build_array('Heartbeat', p_job, p_slot_ms, p_token, p_lease_ms, p_checkpoint), p_wait_ms)
$function$;

CREATE OR REPLACE FUNCTION {schema}.finish_1(
    p_namespace text, p_job text, p_slot_ms bigint, p_token text, p_status text, p_error text, p_wait_ms bigint
) RETURNS json LANGUAGE sql AS $function$
    SELECT json_build_array(p_token, response) FROM {schema}.execute_legacy_8(
        p_namespace, jsonb_build_array('Finish', p_job, p_slot_ms, p_token, p_status, p_error), p_wait_ms)
$function$;

CREATE OR REPLACE FUNCTION {schema}.release_1(
    p_namespace text, p_job text, p_slot_ms bigint, p_token text, p_checkpoint text, p_wait_ms bigint
) RETURNS json LANGUAGE sql AS $function$
    SELECT json_build_array(p_token, response) FROM {schema}.execute_legacy_8(
        p_namespace, jsonb_build_array('Release', p_job, p_slot_ms, p_token, p_checkpoint), p_wait_ms)
$function$;

CREATE OR REPLACE FUNCTION {schema}.purge_1(p_namespace text, p_job text, p_force boolean, p_wait_ms bigint)
RETURNS bigint LANGUAGE sql AS $function$
    SELECT response::text::bigint
    FROM {schema}.execute_legacy_8(p_namespace, jsonb_build_array('Purge', p_job, p_force), p_wait_ms)
$function$;

CREATE OR REPLACE FUNCTION {schema}.ping_1(p_namespace text, OUT now_ms bigint, OUT epoch text)
LANGUAGE sql AS $function$
    SELECT response::text::bigint, epoch FROM {schema}.execute_legacy_8(p_namespace, '["Ping", false]', 0)
$function$;

CREATE OR REPLACE FUNCTION {schema}.unfinished_1(p_namespace text, p_jobs jsonb) RETURNS SETOF json
LANGUAGE sql STABLE AS $function$
    SELECT {schema}.without_run_inputs_8({schema}.encode_run_8(r)::jsonb)::json
    FROM jsonb_array_elements_text(p_jobs) AS requested_job
    JOIN {schema}.runs r ON r.namespace = p_namespace AND r.job = requested_job AND r.status = 'running'
    ORDER BY r.slot_ms, r.job
$function$;

CREATE OR REPLACE FUNCTION {schema}.get_1(p_namespace text, p_job text, p_slot_ms bigint) RETURNS SETOF json
LANGUAGE sql STABLE AS $function$
    SELECT {schema}.without_run_inputs_8(run::jsonb)::json
    FROM {schema}.get_run_8(p_namespace, p_job, p_slot_ms) AS run WHERE run IS NOT NULL
$function$;

CREATE OR REPLACE FUNCTION {schema}.runs_1(p_namespace text, p_job text, p_limit bigint) RETURNS SETOF json
LANGUAGE sql STABLE AS $function$
    SELECT json_array_elements(
        {schema}.without_run_inputs_8({schema}.list_runs_8(p_namespace, p_job, p_limit)::jsonb)::json)
$function$;

CREATE OR REPLACE FUNCTION {schema}.jobs_1(p_namespace text) RETURNS SETOF text LANGUAGE sql AS $function$
    SELECT json_array_elements_text({schema}.list_jobs_8(p_namespace))
$function$;
