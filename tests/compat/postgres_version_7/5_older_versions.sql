-- How instances of older schema versions ask, in terms of today's calls, so that they work beside today's: their functions'
-- names, arguments and answers. There is one set of rules for all.

DO $leaselib$
DECLARE
    v_version integer;
BEGIN
    FOREACH v_version IN ARRAY '{3,4,5,6}'::integer[] LOOP
        EXECUTE format('CREATE OR REPLACE FUNCTION {schema}.trip_%s(p_namespace text, p_calls jsonb, p_looks boolean, '
            'p_wait_ms integer) RETURNS text LANGUAGE sql AS ''SELECT {schema}.trip_7($1, $2, $3, $4)''', v_version);
    END LOOP;
END
$leaselib$;
DROP FUNCTION IF EXISTS {schema}.claim_3(text, jsonb, boolean, boolean);

CREATE OR REPLACE FUNCTION {schema}.once_3(p_namespace text, c jsonb, p_wait_ms bigint, OUT epoch text, OUT answer json)
LANGUAGE plpgsql AS $leaselib$
DECLARE
    v_told json := {schema}.trip_7(p_namespace, jsonb_build_array(c), false, greatest(p_wait_ms, 1)::integer);
BEGIN
    epoch := v_told ->> 0;
    answer := v_told -> 1;
    IF json_typeof(answer) = 'object' THEN
        RAISE EXCEPTION USING ERRCODE = answer ->> 'sqlstate', MESSAGE = answer ->> 'message';
    ELSIF json_typeof(answer -> 3) = 'number' THEN    -- of a new run they need more than its fence
        answer := json_build_array(answer -> 0, answer -> 1, answer -> 2,
            (SELECT r FROM {schema}.get_1(p_namespace, c ->> 1, (c -> 2)::bigint) AS r));
    END IF;
END
$leaselib$;

CREATE OR REPLACE FUNCTION {schema}.claim_1(
    p_namespace text, p_job text, p_slot_ms bigint, p_token text, p_runner text, p_lease_ms bigint,
    p_max_attempts bigint, p_overlap text, p_max_late_ms bigint, p_keep_ms bigint, p_history_size bigint,
    p_reason text, p_takeover_of bigint, p_wait_ms bigint
) RETURNS json LANGUAGE sql AS $leaselib$
    SELECT json_build_array(p_token, o.answer -> 0, o.answer -> 1, o.epoch,
        CASE o.answer ->> 0 WHEN 'early' THEN p_slot_ms - (o.answer ->> 1)::bigint ELSE 0 END,
        o.answer -> 2, o.answer -> 3)
    FROM {schema}.once_3(p_namespace, jsonb_build_array('ClaimRequest', p_job, p_slot_ms, p_token, p_runner, p_lease_ms,
        p_max_attempts, p_overlap, p_max_late_ms, p_keep_ms, p_history_size, p_reason, p_takeover_of), p_wait_ms) AS o
$leaselib$;

CREATE OR REPLACE FUNCTION {schema}.heartbeat_1(
    p_namespace text, p_job text, p_slot_ms bigint, p_token text, p_lease_ms bigint, p_checkpoint text, p_wait_ms bigint
) RETURNS json LANGUAGE sql AS $leaselib$
    SELECT json_build_array(p_token, o.answer) FROM {schema}.once_3(p_namespace,
        jsonb_build_array('Heartbeat', p_job, p_slot_ms, p_token, p_lease_ms, p_checkpoint), p_wait_ms) AS o
$leaselib$;

CREATE OR REPLACE FUNCTION {schema}.finish_1(
    p_namespace text, p_job text, p_slot_ms bigint, p_token text, p_status text, p_error text, p_wait_ms bigint
) RETURNS json LANGUAGE sql AS $leaselib$
    SELECT json_build_array(p_token, o.answer) FROM {schema}.once_3(p_namespace,
        jsonb_build_array('Finish', p_job, p_slot_ms, p_token, p_status, p_error), p_wait_ms) AS o
$leaselib$;

CREATE OR REPLACE FUNCTION {schema}.release_1(
    p_namespace text, p_job text, p_slot_ms bigint, p_token text, p_checkpoint text, p_wait_ms bigint
) RETURNS json LANGUAGE sql AS $leaselib$
    SELECT json_build_array(p_token, o.answer) FROM {schema}.once_3(p_namespace,
        jsonb_build_array('Release', p_job, p_slot_ms, p_token, p_checkpoint), p_wait_ms) AS o
$leaselib$;

CREATE OR REPLACE FUNCTION {schema}.purge_1(p_namespace text, p_job text, p_force boolean, p_wait_ms bigint)
RETURNS bigint LANGUAGE sql AS $leaselib$
    SELECT o.answer::text::bigint
    FROM {schema}.once_3(p_namespace, jsonb_build_array('Purge', p_job, p_force), p_wait_ms) AS o
$leaselib$;

-- These four answer today's calls too.
CREATE OR REPLACE FUNCTION {schema}.unfinished_1(p_namespace text, p_jobs jsonb) RETURNS SETOF json
LANGUAGE sql STABLE AS $leaselib$
    SELECT {schema}.run_3(r) FROM jsonb_array_elements_text(p_jobs) AS asked
    JOIN {schema}.runs r ON r.namespace = p_namespace AND r.job = asked AND r.status = 'running'
    ORDER BY r.slot_ms, r.job
$leaselib$;

CREATE OR REPLACE FUNCTION {schema}.get_1(p_namespace text, p_job text, p_slot_ms bigint) RETURNS SETOF json
LANGUAGE sql STABLE AS $leaselib$
    SELECT {schema}.run_3(r) FROM {schema}.runs r
    WHERE r.namespace = p_namespace AND r.job = p_job AND r.slot_ms = p_slot_ms
$leaselib$;

CREATE OR REPLACE FUNCTION {schema}.runs_1(p_namespace text, p_job text, p_limit bigint) RETURNS SETOF json
LANGUAGE sql STABLE AS $leaselib$
    SELECT {schema}.run_3(r) FROM {schema}.runs r
    WHERE r.namespace = p_namespace AND r.job = p_job ORDER BY r.slot_ms DESC LIMIT greatest(0, p_limit)
$leaselib$;

CREATE OR REPLACE FUNCTION {schema}.jobs_1(p_namespace text) RETURNS SETOF text LANGUAGE sql STABLE AS $leaselib$
    SELECT j.job FROM {schema}.jobs j
    WHERE j.namespace = p_namespace AND (j.kept > 0 OR NOT {schema}.forgettable_4(j)) ORDER BY j.job
$leaselib$;

CREATE OR REPLACE FUNCTION {schema}.ping_1(p_namespace text, OUT now_ms bigint, OUT epoch text)
LANGUAGE sql AS $leaselib$
    SELECT o.answer::text::bigint, o.epoch FROM {schema}.once_3(p_namespace, '["Ping", false]', 0) AS o
$leaselib$;

REVOKE ALL ON FUNCTION
    {schema}.run_3, {schema}.ran_4, {schema}.note_gone_4, {schema}.forgettable_4, {schema}.claim_4, {schema}.state_6,
    {schema}.purge_4, {schema}.trip_7, {schema}.keepalive_4, {schema}.trip_6, {schema}.trip_5, {schema}.trip_4, {schema}.trip_3,
    {schema}.finish_6, {schema}.once_3, {schema}.confirm_2, {schema}.finish_in_2, {schema}.claim_1, {schema}.finish_1,
    {schema}.purge_1, {schema}.heartbeat_1, {schema}.release_1, {schema}.unfinished_1, {schema}.get_1, {schema}.runs_1,
    {schema}.jobs_1, {schema}.ping_1
FROM PUBLIC;
