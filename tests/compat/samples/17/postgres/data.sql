SET statement_timeout = 0;
SET lock_timeout = 0;
SET idle_in_transaction_session_timeout = 0;
SET client_encoding = 'UTF8';
SET standard_conforming_strings = on;
SELECT pg_catalog.set_config('search_path', '', false);
SET check_function_bodies = false;
SET xmloption = content;
SET client_min_messages = warning;
SET row_security = off;
CREATE SCHEMA leaselib;
CREATE TYPE leaselib.claim_request_8 AS (
	namespace text,
	job text,
	slot_ms bigint,
	token text,
	runner text,
	lease_ms bigint,
	max_attempts bigint,
	skip_overlap boolean,
	max_late_ms bigint,
	keep_ms bigint,
	history_size bigint,
	reason text,
	takeover_of bigint,
	local_time text,
	schedule text,
	overridden boolean,
	sets_due boolean,
	next_slot_ms bigint,
	version text,
	request_id text,
	run_input text
);
SET default_tablespace = '';
SET default_table_access_method = heap;
CREATE TABLE leaselib.runs (
    namespace text NOT NULL COLLATE pg_catalog."C",
    job text NOT NULL COLLATE pg_catalog."C",
    slot_ms bigint NOT NULL,
    status text NOT NULL COLLATE pg_catalog."C",
    attempt bigint NOT NULL,
    handovers bigint NOT NULL,
    token text NOT NULL COLLATE pg_catalog."C",
    runner text NOT NULL COLLATE pg_catalog."C",
    fence bigint NOT NULL,
    lease_ms bigint NOT NULL,
    lease_end_ms bigint NOT NULL,
    released boolean NOT NULL,
    reason text NOT NULL COLLATE pg_catalog."C",
    started_ms bigint NOT NULL,
    ended_ms bigint,
    error text COLLATE pg_catalog."C",
    checkpoint text COLLATE pg_catalog."C",
    past jsonb NOT NULL
)
WITH (fillfactor='70');
CREATE TYPE leaselib.claim_snapshot_8 AS (
	now_ms bigint,
	horizon_ms bigint,
	row_ctid tid,
	row_xmin xid,
	fence bigint,
	floor_ms bigint,
	kept bigint,
	metadata jsonb,
	run leaselib.runs,
	latest_run leaselib.runs,
	live_run leaselib.runs,
	dead_run leaselib.runs,
	running_count integer,
	truncated boolean,
	dead_slots bigint[],
	newer_run_started boolean,
	needs_clamping boolean
);
CREATE FUNCTION leaselib.add_missing_entries_9(p_namespace text, p_after text, p_limit integer) RETURNS json
    LANGUAGE plpgsql
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET enable_sort TO 'off'
    AS $$
DECLARE
    v_job "leaselib".jobs;
    v_entry "leaselib".job_indexes;
    v_jobs json[] := '{}';
BEGIN
    FOR v_job IN
        SELECT j.* FROM "leaselib".jobs j WHERE j.namespace = p_namespace AND j.job > p_after ORDER BY j.job LIMIT p_limit
    LOOP
        FOREACH v_entry IN ARRAY "leaselib".index_times_8(p_namespace, v_job.job, v_job.notes) LOOP
            CONTINUE WHEN v_entry.time_ms IS NULL;
            PERFORM FROM "leaselib".job_indexes i
            WHERE i.namespace = p_namespace AND i.index_key = v_entry.index_key AND i.time_ms = v_entry.time_ms
                AND i.job = v_entry.job;
            IF NOT FOUND THEN
                PERFORM "leaselib".repair_entry_9(v_entry);
            END IF;
        END LOOP;
        v_jobs := v_jobs || json_build_array(v_job.job, v_job.notes);
    END LOOP;
    RETURN to_json(v_jobs);
END
$$;
CREATE FUNCTION leaselib.apply_claim_9(request leaselib.claim_request_8, snapshot leaselib.claim_snapshot_8, p_decision text) RETURNS json
    LANGUAGE plpgsql
    AS $$
DECLARE
    v_outcome text := p_decision;
    v_run "leaselib".runs;
    v_fence bigint;
    v_superseded bigint[] := '{}';
    v_metadata jsonb := snapshot.metadata;
BEGIN
    IF p_decision = 'overlap' THEN
        v_run := coalesce("leaselib".find_blocking_run_9(request, snapshot), snapshot.latest_run);
    END IF;
    IF p_decision <> 'start_run' AND "leaselib".is_lapsed_time_11(request.slot_ms, v_run, snapshot.horizon_ms) IS NOT TRUE THEN
        IF p_decision IN ('overlap', 'repeated', 'superseded', 'late', 'paused') AND (snapshot.run).slot_ms IS NULL
            AND NOT "leaselib".must_wait_9(request, p_decision)
        THEN
            v_metadata := "leaselib".record_skip_9(request, snapshot, p_decision);
        END IF;
        IF "leaselib".moves_due_time_9(request, snapshot.metadata, p_decision) THEN
            v_metadata := "leaselib".record_due_8(request, v_metadata, snapshot.now_ms);
        END IF;
        IF v_metadata <> snapshot.metadata THEN
            IF NOT "leaselib".try_store_metadata_8(request, snapshot, v_metadata) THEN
                RETURN NULL;
            END IF;
        END IF;
    END IF;
    CASE p_decision
    WHEN 'start_run' THEN
        v_fence := "leaselib".record_start_8(request, snapshot);
        IF v_fence IS NULL THEN
            RETURN NULL;
        END IF;
        INSERT INTO "leaselib".runs (
            namespace, job, slot_ms, status, attempt, handovers, token, runner, fence,
            lease_ms, lease_end_ms, released, reason, started_ms, past)
        VALUES (
            request.namespace, request.job, request.slot_ms, 'running', 1, 0, request.token, request.runner, v_fence,
            request.lease_ms, snapshot.now_ms + request.lease_ms, false, request.reason, snapshot.now_ms, '[]');
        IF request.run_input IS NOT NULL THEN
            INSERT INTO "leaselib".run_inputs (namespace, job, slot_ms, run_input)
            VALUES (request.namespace, request.job, request.slot_ms, request.run_input)
            ON CONFLICT (namespace, job, slot_ms) DO UPDATE SET run_input = excluded.run_input;
        END IF;
        IF snapshot.kept - snapshot.running_count > request.history_size THEN
            PERFORM "leaselib".trim_history_9(request, snapshot);
        END IF;
    WHEN 'running', 'finished', 'gone', 'early', 'rescheduled', 'superseded', 'late', 'paused' THEN
        v_run := snapshot.run;
    WHEN 'start_attempt' THEN
        v_outcome := 'won';
        v_run := "leaselib".start_attempt_8(request, snapshot);
    WHEN 'renew' THEN
        -- The write also makes this response wait for a synchronous standby, as the lost response did.
        v_outcome := 'won';
        v_run := "leaselib".restart_lease_8(snapshot.run, snapshot.now_ms);
    WHEN 'close_cancelled', 'close_superseded', 'close_max_attempts' THEN
        v_outcome := 'interrupted';
        v_run := "leaselib".close_dead_run_8(
            request.namespace, request.job, request.slot_ms, snapshot.now_ms,
            p_cause => replace(p_decision, 'close_', ''));
    WHEN 'overlap' THEN
        NULL;  -- The run was chosen above.
    WHEN 'repeated' THEN
        v_run := snapshot.latest_run;
    END CASE;
    IF cardinality(snapshot.dead_slots) > 0 THEN
        v_superseded := "leaselib".find_superseded_8(request, snapshot, p_decision);
        PERFORM "leaselib".close_dead_run_8(request.namespace, request.job, slot_ms, snapshot.now_ms, 'superseded')
        FROM unnest(v_superseded) AS slot_ms;
    END IF;
    IF p_decision = 'start_run' THEN
        RETURN json_build_array('won', snapshot.now_ms, v_superseded, v_fence);
    ELSIF v_run.slot_ms IS NULL THEN
        RETURN json_build_array(v_outcome, snapshot.now_ms, v_superseded, NULL);
    END IF;
    RETURN json_build_array(v_outcome, snapshot.now_ms, v_superseded, "leaselib".encode_run_8(v_run));
END
$$;
CREATE FUNCTION leaselib.blocked_by_operator_8(request leaselib.claim_request_8, p_metadata jsonb, p_now_ms bigint, p_horizon_ms bigint) RETURNS text
    LANGUAGE plpgsql IMMUTABLE
    AS $$
DECLARE
    v_paused_until_ms CONSTANT bigint := p_metadata -> 'paused' ->> 0;
    v_paused_since_ms CONSTANT bigint := p_metadata -> 'paused' ->> 1;
    v_schedule_override CONSTANT text := p_metadata -> 'schedule' ->> 0;
    v_rescheduled_ms CONSTANT bigint := p_metadata -> 'schedule' ->> 1;
    v_start_ms CONSTANT bigint := CASE WHEN "leaselib".is_one_off_8(request) THEN p_now_ms ELSE request.slot_ms END;
    -- A resume is stored as a pause that ends when it begins.
    v_resumed_in_future CONSTANT boolean := v_paused_until_ms = v_paused_since_ms AND v_paused_since_ms > p_horizon_ms;
BEGIN
    RETURN CASE
        WHEN request.reason = 'manual' THEN NULL
        WHEN p_metadata ? 'paused' AND v_paused_until_ms IS NULL THEN 'paused'
        WHEN v_start_ms < v_paused_until_ms AND NOT v_resumed_in_future THEN 'paused'
        WHEN request.slot_ms < v_rescheduled_ms AND v_rescheduled_ms <= p_horizon_ms THEN 'rescheduled'
        WHEN v_schedule_override IS NULL AND request.overridden THEN 'rescheduled'
        WHEN v_schedule_override <> coalesce(request.schedule, '') THEN 'rescheduled'
    END;
END
$$;
CREATE FUNCTION leaselib.cancel_8(p_namespace text, p_job text, p_slot_ms bigint, p_cancel_request text, p_now_ms bigint) RETURNS boolean
    LANGUAGE plpgsql
    AS $$
BEGIN
    PERFORM "leaselib".lock_job_8(p_namespace, p_job) FROM "leaselib".runs r
    WHERE r.namespace = p_namespace AND r.job = p_job AND r.slot_ms = p_slot_ms AND r.status = 'running'
        AND (r.released OR r.lease_end_ms <= p_now_ms);
    UPDATE "leaselib".runs r SET error = p_cancel_request
    WHERE r.namespace = p_namespace AND r.job = p_job AND r.slot_ms = p_slot_ms AND r.status = 'running';
    IF NOT FOUND THEN
        RETURN false;
    END IF;
    PERFORM "leaselib".close_dead_run_8(p_namespace, p_job, p_slot_ms, p_now_ms, 'cancelled')
    FROM "leaselib".runs r
    WHERE r.namespace = p_namespace AND r.job = p_job AND r.slot_ms = p_slot_ms
        AND (r.released OR r.lease_end_ms <= p_now_ms);
    RETURN true;
END
$$;
CREATE FUNCTION leaselib.claim_9(request leaselib.claim_request_8, p_has_waited boolean, p_nowait boolean) RETURNS json
    LANGUAGE plpgsql
    AS $$
DECLARE
    snapshot "leaselib".claim_snapshot_8;
    v_job_locked boolean := false;
    v_decision text;
    v_response json;
BEGIN
    FOR v_pass IN 1..4 LOOP
        snapshot := "leaselib".load_claim_8(request, v_job_locked, p_has_waited);
        v_decision := "leaselib".decide_claim_9(request, snapshot);
        IF p_nowait AND (v_decision = 'start_run' OR "leaselib".needs_job_lock_8(snapshot, v_decision)) THEN
            PERFORM "leaselib".lock_job_or_fail_9(request.namespace, request.job);
        END IF;
        IF v_job_locked OR NOT "leaselib".needs_job_lock_8(snapshot, v_decision) THEN
            v_response := "leaselib".apply_claim_9(request, snapshot, v_decision);
            IF v_response IS NOT NULL THEN
                RETURN v_response;
            END IF;
            CONTINUE WHEN v_pass = 1;
        END IF;
        PERFORM "leaselib".lock_job_8(request.namespace, request.job);
        v_job_locked := true;
    END LOOP;
    RAISE lock_not_available USING MESSAGE = 'The job was modified repeatedly during the claim';
END
$$;
CREATE FUNCTION leaselib.close_dead_run_8(p_namespace text, p_job text, p_slot_ms bigint, p_now_ms bigint, p_cause text) RETURNS leaselib.runs
    LANGUAGE plpgsql
    AS $$
DECLARE
    v_run "leaselib".runs;
BEGIN
    UPDATE "leaselib".runs r
    SET status = CASE WHEN r.error IS NULL THEN 'interrupted' ELSE 'failed' END,
        error = coalesce(r.error, p_cause),
        ended_ms = p_now_ms,
        checkpoint = NULL
    WHERE r.namespace = p_namespace AND r.job = p_job AND r.slot_ms = p_slot_ms AND r.status = 'running'
    RETURNING r.* INTO v_run;
    IF FOUND THEN
        PERFORM "leaselib".record_end_8(p_namespace, p_job, p_slot_ms, v_run.status);
    END IF;
    RETURN v_run;
END
$$;
CREATE FUNCTION leaselib.confirm_8(p_namespace text, p_job text, p_slot_ms bigint, p_token text) RETURNS boolean
    LANGUAGE plpgsql
    SET enable_seqscan TO 'off'
    AS $$
BEGIN
    PERFORM "leaselib".shorten_keepalive_8();
    -- FOR KEY SHARE does not block the runner's own heartbeats. However, it also succeeds on a row version that an
    -- update has just replaced, so the row must be checked again afterwards.
    PERFORM FROM "leaselib".runs r
    WHERE r.namespace = p_namespace AND r.job = p_job AND r.slot_ms = p_slot_ms AND r.token = p_token
    FOR KEY SHARE;
    IF current_setting('transaction_isolation') IN ('repeatable read', 'serializable') THEN
        -- At these levels a second read would see the same snapshot. A stronger lock raises serialization_failure if
        -- the row has changed. Rolling back the subtransaction releases that lock again.
        BEGIN
            PERFORM FROM "leaselib".runs r
            WHERE r.namespace = p_namespace AND r.job = p_job AND r.slot_ms = p_slot_ms
            FOR NO KEY UPDATE;
            RAISE SQLSTATE 'LEASE';
        EXCEPTION WHEN SQLSTATE 'LEASE' THEN
            NULL;
        END;
    END IF;
    PERFORM FROM "leaselib".runs r
    WHERE r.namespace = p_namespace AND r.job = p_job AND r.slot_ms = p_slot_ms
        AND r.token = p_token AND r.status = 'running' AND NOT r.released;
    RETURN FOUND;
END
$$;
CREATE FUNCTION leaselib.create_namespace_8(p_namespace text) RETURNS text
    LANGUAGE sql
    SET lock_timeout TO '1s'
    AS $$
    INSERT INTO "leaselib".namespaces AS n (namespace, epoch)
    VALUES (p_namespace, "leaselib".now_ms_8() || '-' || replace(gen_random_uuid()::text, '-', ''))
    ON CONFLICT (namespace) DO UPDATE SET epoch = n.epoch
    RETURNING n.epoch
$$;
CREATE FUNCTION leaselib.current_skip_8(p_metadata jsonb, p_horizon_ms bigint) RETURNS jsonb
    LANGUAGE sql IMMUTABLE
    AS $$
    SELECT CASE WHEN (p_metadata -> 'skipped' -> 0)::bigint <= p_horizon_ms THEN p_metadata -> 'skipped' END
$$;
CREATE FUNCTION leaselib.decide_claim_9(request leaselib.claim_request_8, snapshot leaselib.claim_snapshot_8) RETURNS text
    LANGUAGE sql IMMUTABLE
    AS $$
    SELECT CASE
        WHEN (snapshot.run).slot_ms IS NULL THEN "leaselib".decide_new_run_9(request, snapshot)
        ELSE "leaselib".decide_existing_run_8(request, snapshot, snapshot.run)
    END
$$;
CREATE FUNCTION leaselib.decide_existing_run_8(request leaselib.claim_request_8, snapshot leaselib.claim_snapshot_8, run leaselib.runs) RETURNS text
    LANGUAGE plpgsql IMMUTABLE
    AS $$
BEGIN
    IF run.status <> 'running' THEN
        RETURN 'finished';
    ELSIF run.token = request.token THEN
        -- The claim was sent again. A released lease must stay released.
        RETURN CASE WHEN run.released THEN 'running' ELSE 'renew' END;
    ELSIF run.slot_ms <> ALL (snapshot.dead_slots) THEN
        RETURN 'running';
    END IF;
    RETURN CASE
        WHEN run.error IS NOT NULL THEN 'close_cancelled'
        WHEN request.takeover_of <> run.attempt THEN 'gone'
        WHEN snapshot.newer_run_started THEN 'close_superseded'
        WHEN NOT run.released AND run.attempt - run.handovers >= request.max_attempts THEN 'close_max_attempts'
        -- This may be a delayed copy of the claim that won an earlier attempt, and a token must not win twice.
        WHEN request.takeover_of IS NULL AND run.attempt > 1 THEN 'running'
        WHEN request.skip_overlap AND (snapshot.live_run).slot_ms IS NOT NULL THEN 'overlap'
        ELSE 'start_attempt'
    END;
END
$$;
CREATE FUNCTION leaselib.decide_new_run_9(request leaselib.claim_request_8, snapshot leaselib.claim_snapshot_8) RETURNS text
    LANGUAGE plpgsql IMMUTABLE
    AS $$
DECLARE
    c_late_tolerance_ms CONSTANT bigint := 10000;
    v_blocked text := "leaselib".find_outdated_8(request, snapshot.metadata, snapshot.now_ms);
BEGIN
    IF snapshot.metadata ? 'lost' AND request.reason <> 'manual'
        AND "leaselib".was_lost_9(request.slot_ms, snapshot.metadata, snapshot.horizon_ms)
    THEN
        v_blocked := 'rescheduled';
    END IF;
    IF v_blocked IS NULL AND (request.overridden OR snapshot.metadata ? 'paused' OR snapshot.metadata ? 'schedule') THEN
        v_blocked := "leaselib".blocked_by_operator_8(request, snapshot.metadata, snapshot.now_ms, snapshot.horizon_ms);
    END IF;
    RETURN CASE
        WHEN request.takeover_of IS NOT NULL THEN 'gone'
        WHEN request.slot_ms > snapshot.horizon_ms THEN 'early'
        WHEN v_blocked IS NOT NULL THEN v_blocked
        -- IS TRUE avoids the call when the job has no watermark.
        WHEN (request.slot_ms <= snapshot.floor_ms) IS TRUE AND "leaselib".may_have_run_8(request.slot_ms, snapshot)
            THEN CASE WHEN request.skip_overlap THEN 'superseded' ELSE 'late' END
        WHEN snapshot.now_ms - request.slot_ms > request.max_late_ms + c_late_tolerance_ms THEN 'late'
        WHEN snapshot.running_count > 0 AND ("leaselib".find_blocking_run_9(request, snapshot)).slot_ms IS NOT NULL
            THEN 'overlap'
        WHEN request.reason = 'catch-up' AND NOT "leaselib".is_one_off_8(request)
            AND "leaselib".was_refused_as_overlap_8(request.slot_ms, snapshot) THEN 'overlap'
        WHEN request.local_time IS NOT NULL
            AND "leaselib".repeats_local_time_8(request.slot_ms, request.local_time, snapshot.metadata) THEN 'repeated'
        WHEN request.skip_overlap AND snapshot.newer_run_started THEN 'superseded'
        ELSE 'start_run'
    END;
END
$$;
CREATE FUNCTION leaselib.delete_expired_job_8(p_namespace text, p_job text) RETURNS boolean
    LANGUAGE plpgsql
    AS $$
DECLARE
    v_job "leaselib".jobs;
    v_unfinished "leaselib".runs[];
BEGIN
    SELECT j.* INTO v_job FROM "leaselib".jobs j
    WHERE j.namespace = p_namespace AND j.job = p_job AND j.notes ? 'expires'
    FOR UPDATE;
    IF NOT FOUND THEN
        RETURN false;
    END IF;
    -- The lock keeps a stalled runner from renewing its lease between the check and the deletion.
    v_unfinished := ARRAY(
        SELECT r FROM "leaselib".runs r WHERE r.namespace = p_namespace AND r.job = p_job AND r.status = 'running'
        FOR NO KEY UPDATE);
    IF NOT "leaselib".has_expired_8(v_job, v_unfinished, "leaselib".now_ms_8()) THEN
        RETURN false;
    END IF;
    DELETE FROM "leaselib".runs r WHERE r.namespace = p_namespace AND r.job = p_job;
    DELETE FROM "leaselib".run_inputs i WHERE i.namespace = p_namespace AND i.job = p_job;
    DELETE FROM "leaselib".jobs j WHERE j.namespace = p_namespace AND j.job = p_job;
    RETURN true;
END
$$;
CREATE FUNCTION leaselib.delete_stale_entries_9(p_namespace text, p_after jsonb, p_limit integer) RETURNS jsonb
    LANGUAGE plpgsql
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET enable_sort TO 'off'
    AS $$
DECLARE
    v_entry "leaselib".job_indexes;
    v_last jsonb;
BEGIN
    FOR v_entry IN
        SELECT i.* FROM "leaselib".job_indexes i
        WHERE i.namespace = p_namespace
            AND (i.index_key, i.time_ms, i.job) > (p_after ->> 0, (p_after -> 1)::bigint, p_after ->> 2)
        ORDER BY i.index_key, i.time_ms, i.job LIMIT p_limit
    LOOP
        IF NOT EXISTS (
            SELECT FROM "leaselib".jobs j
            WHERE j.namespace = p_namespace AND j.job = v_entry.job
                AND v_entry = ANY ("leaselib".index_times_8(j.namespace, j.job, j.notes))
        ) THEN
            PERFORM "leaselib".repair_entry_9(v_entry);
        END IF;
        v_last := jsonb_build_array(v_entry.index_key, v_entry.time_ms, v_entry.job);
    END LOOP;
    RETURN v_last;
END
$$;
CREATE FUNCTION leaselib.encode_run_8(r leaselib.runs) RETURNS json
    LANGUAGE plpgsql STABLE
    AS $$
DECLARE
    v_run_input text;
BEGIN
    SELECT i.run_input INTO v_run_input FROM "leaselib".run_inputs i
    WHERE i.namespace = r.namespace AND i.job = r.job AND i.slot_ms = r.slot_ms;
    IF NOT FOUND THEN
        RETURN json_build_array(
            r.job, r.slot_ms, r.status, r.attempt, r.handovers, r.token, r.runner, r.fence, r.lease_ms, r.lease_end_ms,
            r.released, r.reason, r.started_ms, r.ended_ms, r.error, r.checkpoint, r.past);
    END IF;
    RETURN json_build_array(
        r.job, r.slot_ms, r.status, r.attempt, r.handovers, r.token, r.runner, r.fence, r.lease_ms, r.lease_end_ms,
        r.released, r.reason, r.started_ms, r.ended_ms, r.error, r.checkpoint, r.past, v_run_input);
END
$$;
CREATE FUNCTION leaselib.execute_batch_11(p_namespace text, p_requests jsonb, p_read_only boolean, p_wait_ms integer) RETURNS text
    LANGUAGE plpgsql
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_seqscan TO 'off'
    SET lock_timeout TO '5ms'
    AS $$
DECLARE
    v_now_ms CONSTANT bigint := "leaselib".now_ms_8();
    v_epoch text;
    v_request jsonb;
    v_job text;
    v_locked_job text;
    v_nowait boolean := false;
    v_response text;
    v_output text[];
BEGIN
    IF pg_is_in_recovery() THEN
        -- Reads are refused too, because a standby's data may be stale.
        RAISE read_only_sql_transaction USING MESSAGE = 'This server is a standby';
    END IF;
    IF current_setting('synchronous_commit') NOT IN ('on', 'remote_apply') THEN
        PERFORM set_config('synchronous_commit', 'on', true);
    END IF;
    IF current_setting('client_min_messages') NOT IN ('notice', 'warning') THEN
        -- The client must receive the warning that reports a cancelled wait for a synchronous standby.
        PERFORM set_config('client_min_messages', 'warning', true);
    END IF;
    SELECT n.epoch INTO v_epoch FROM "leaselib".namespaces n WHERE n.namespace = p_namespace;
    IF v_epoch IS NULL AND NOT p_read_only THEN
        v_epoch := "leaselib".create_namespace_8(p_namespace);
    END IF;
    v_output := ARRAY[to_json(v_epoch)::text];
    FOR v_position IN 0..jsonb_array_length(p_requests) - 1 LOOP
        BEGIN
            v_request := p_requests -> v_position;
            v_job := v_request ->> 1;
            IF v_job = v_locked_job THEN
                RAISE lock_not_available USING MESSAGE = 'An earlier request for this job is waiting for a lock';
            ELSIF p_wait_ms > 0 AND v_position = 0 THEN
                PERFORM "leaselib".wait_for_job_9(p_namespace, v_job, p_wait_ms);
            END IF;
            v_response := "leaselib".execute_request_9(
                p_namespace, v_request, v_now_ms, p_has_waited => p_wait_ms > 0, p_nowait => v_nowait);
        EXCEPTION WHEN OTHERS THEN
            v_response := json_build_object('sqlstate', SQLSTATE, 'message', SQLERRM);
            IF SQLSTATE = '55P03' THEN  -- lock_not_available
                v_locked_job := CASE WHEN p_wait_ms = 0 THEN v_job END;
                v_nowait := true;
                PERFORM set_config('lock_timeout', '1ms', true);  -- For the rows of runs and entries.
            END IF;
        END;
        v_output := array_append(v_output, v_response);
    END LOOP;
    RETURN '[' || array_to_string(v_output, ',', 'null') || ']';
END
$$;
CREATE FUNCTION leaselib.execute_in_transaction_9(p_namespace text, p_epoch text, p_request jsonb) RETURNS text
    LANGUAGE plpgsql
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_seqscan TO 'off'
    AS $$
DECLARE
    v_epoch CONSTANT text := (SELECT n.epoch FROM "leaselib".namespaces n WHERE n.namespace = p_namespace);
    -- An epoch starts with its creation time. A transaction with a single snapshot cannot see a newer namespace.
    v_is_invisible CONSTANT boolean := v_epoch IS NULL
        AND current_setting('transaction_isolation') IN ('repeatable read', 'serializable')
        AND split_part(p_epoch, '-', 1)::bigint >= floor(extract(epoch FROM transaction_timestamp()) * 1000);
BEGIN
    IF v_epoch IS DISTINCT FROM p_epoch AND NOT v_is_invisible THEN
        RETURN NULL;
    END IF;
    PERFORM "leaselib".shorten_keepalive_8();
    RETURN '[' || "leaselib".execute_request_9(
        p_namespace, p_request, "leaselib".now_ms_8(), p_has_waited => true, p_nowait => false) || ']';
END
$$;
CREATE FUNCTION leaselib.execute_request_9(p_namespace text, request jsonb, p_now_ms bigint, p_has_waited boolean, p_nowait boolean) RETURNS text
    LANGUAGE plpgsql
    AS $$
BEGIN
    IF p_nowait AND request ->> 0 IN ('Steer', 'DeleteExpiredJob', 'Purge') THEN
        PERFORM "leaselib".lock_job_or_fail_9(p_namespace, request ->> 1);
    END IF;
    CASE request ->> 0
    WHEN 'ClaimRequest' THEN
        RETURN "leaselib".claim_9(ROW(
            p_namespace,
            request ->> 1,           -- job
            request -> 2,            -- slot_ms
            request ->> 3,           -- token
            request ->> 4,           -- runner
            request -> 5,            -- lease_ms
            request -> 6,            -- max_attempts
            request ->> 7 = 'skip',  -- skip_overlap
            request -> 8,            -- max_late_ms
            request -> 9,            -- keep_ms
            request -> 10,           -- history_size
            request ->> 11,          -- reason
            request ->> 12,          -- takeover_of
            request ->> 13,          -- local_time
            request ->> 14,          -- schedule
            request ->> 15 IS NOT DISTINCT FROM 'true',  -- overridden
            request ->> 16 IS NOT DISTINCT FROM 'true',  -- sets_due
            request ->> 17,          -- next_slot_ms
            request ->> 18,          -- version
            request ->> 19,          -- request_id
            request ->> 20           -- run_input
        )::"leaselib".claim_request_8, p_has_waited, p_nowait);
    WHEN 'Finish' THEN
        RETURN "leaselib".finish_8(
            p_namespace, p_job => request ->> 1, p_slot_ms => (request -> 2)::bigint, p_token => request ->> 3,
            p_status => request ->> 4, p_error => request ->> 5, p_payload => request ->> 6);
    WHEN 'FindJobs' THEN
        RETURN "leaselib".find_jobs_9(
            p_namespace, p_index_name => request ->> 1, p_handler => request ->> 2,
            p_min_ms => (request -> 3)::bigint, p_max_ms => (request -> 4)::bigint, p_offset => (request -> 5)::bigint,
            p_limit => (request -> 6)::bigint, p_count_limit => (request -> 7)::bigint, p_min_name => request ->> 8,
            p_now_ms => p_now_ms);
    WHEN 'Heartbeat' THEN
        RETURN "leaselib".heartbeat_8(
            p_namespace, p_job => request ->> 1, p_slot_ms => (request -> 2)::bigint, p_token => request ->> 3,
            p_lease_ms => (request -> 4)::bigint, p_checkpoint => request ->> 5);
    WHEN 'Release' THEN
        RETURN "leaselib".release_8(
            p_namespace, p_job => request ->> 1, p_slot_ms => (request -> 2)::bigint, p_token => request ->> 3,
            p_checkpoint => request ->> 4);
    WHEN 'Cancel' THEN
        RETURN "leaselib".cancel_8(
            p_namespace, p_job => request ->> 1, p_slot_ms => (request -> 2)::bigint,
            p_cancel_request => request ->> 3, p_now_ms => p_now_ms);
    WHEN 'Look' THEN
        RETURN "leaselib".scan_expired_8(p_namespace, p_since_ms => (request -> 1)::bigint, p_now_ms => p_now_ms);
    WHEN 'Get' THEN
        RETURN "leaselib".get_run_8(p_namespace, p_job => request ->> 1, p_slot_ms => (request -> 2)::bigint);
    WHEN 'PreviewClaims' THEN
        RETURN "leaselib".preview_claims_8(p_namespace, p_jobs => request -> 1, p_slots_ms => request -> 2);
    WHEN 'Runs' THEN
        RETURN "leaselib".list_runs_8(p_namespace, p_job => request ->> 1, p_limit => (request -> 2)::bigint);
    WHEN 'Jobs' THEN
        RETURN "leaselib".list_jobs_8(p_namespace);
    WHEN 'Glances' THEN
        RETURN "leaselib".job_states_8(p_namespace, p_jobs => request -> 1, p_counted => (request -> 2)::integer);
    WHEN 'Steer' THEN
        RETURN "leaselib".update_metadata_8(
            p_namespace, p_job => request ->> 1, p_changes => (request ->> 2)::jsonb,
            p_expected => (request ->> 3)::jsonb);
    WHEN 'DeleteExpiredJob' THEN
        RETURN "leaselib".delete_expired_job_8(p_namespace, p_job => request ->> 1);
    WHEN 'Post' THEN
        RETURN "leaselib".put_entry_8(
            p_namespace, p_kind => request ->> 1, p_name => request ->> 2, p_text => request ->> 3,
            p_keep => (request -> 4)::integer, p_now_ms => p_now_ms);
    WHEN 'Board' THEN
        RETURN "leaselib".list_entries_8(p_namespace, p_kind => request ->> 1, p_since_ms => (request -> 2)::bigint);
    WHEN 'Purge' THEN
        RETURN "leaselib".purge_8(p_namespace, p_job => request ->> 1, p_force => (request -> 2)::boolean);
    WHEN 'Ping' THEN
        RETURN "leaselib".ping_8(p_namespace, p_write => (request -> 1)::boolean);
    END CASE;
END
$$;
CREATE FUNCTION leaselib.find_blocking_run_9(request leaselib.claim_request_8, snapshot leaselib.claim_snapshot_8) RETURNS leaselib.runs
    LANGUAGE sql IMMUTABLE
    AS $$
    SELECT CASE
        WHEN (request.skip_overlap OR "leaselib".is_one_off_8(request)) AND (snapshot.live_run).slot_ms IS NOT NULL
            THEN snapshot.live_run
        -- The start of a manual run or a one-off would supersede a run that is waiting for a takeover.
        WHEN request.reason = 'manual' OR "leaselib".is_one_off_8(request) THEN snapshot.dead_run
    END
$$;
CREATE FUNCTION leaselib.find_jobs_9(p_namespace text, p_index_name text, p_handler text, p_min_ms bigint, p_min_name text, p_max_ms bigint, p_offset bigint, p_limit bigint, p_count_limit bigint, p_now_ms bigint) RETURNS json
    LANGUAGE plpgsql STABLE
    SET enable_bitmapscan TO 'off'
    SET enable_sort TO 'off'
    AS $$
DECLARE
    v_index_key CONSTANT text := CASE p_index_name WHEN 'due' THEN 'due:' || p_handler ELSE p_index_name END;
    v_jobs text[] := '{}';
BEGIN
    IF p_index_name IN ('running', 'abandoned') THEN
        IF 0 BETWEEN p_min_ms AND p_max_ms THEN
            v_jobs := "leaselib".jobs_with_unfinished_runs_9(
                p_namespace, p_index_name = 'abandoned', p_now_ms, CASE p_min_ms WHEN 0 THEN p_min_name ELSE '' END,
                greatest(p_offset + p_limit, p_count_limit));
        END IF;
        RETURN json_build_array(
            ARRAY(SELECT json_build_array(0, job) FROM unnest(v_jobs) AS job OFFSET p_offset LIMIT p_limit),
            least(cardinality(v_jobs), p_count_limit));
    END IF;
    RETURN json_build_array(
        ARRAY(
            SELECT json_build_array(page.time_ms, page.job) FROM (
                SELECT i.time_ms, i.job FROM "leaselib".job_indexes i
                WHERE i.namespace = p_namespace AND i.index_key = v_index_key
                    AND (i.time_ms, i.job) >= (p_min_ms, p_min_name) AND i.time_ms <= p_max_ms
                ORDER BY i.time_ms, i.job OFFSET p_offset LIMIT p_limit
            ) AS page),
        (
            SELECT count(*) FROM (
                SELECT FROM "leaselib".job_indexes i
                WHERE i.namespace = p_namespace AND i.index_key = v_index_key
                    AND (i.time_ms, i.job) >= (p_min_ms, p_min_name) AND i.time_ms <= p_max_ms
                LIMIT p_count_limit
            ) AS counted));
END
$$;
CREATE FUNCTION leaselib.find_outdated_8(request leaselib.claim_request_8, p_metadata jsonb, p_now_ms bigint) RETURNS text
    LANGUAGE sql IMMUTABLE
    AS $$
    SELECT CASE
        WHEN request.version IS DISTINCT FROM p_metadata ->> 'version' THEN 'rescheduled'
        WHEN request.request_id IS NULL THEN NULL
        WHEN p_metadata -> ('request:' || request.request_id) -> 1 = 'null'
            AND p_now_ms <= (p_metadata -> ('request:' || request.request_id) -> 0)::bigint THEN NULL
        ELSE 'gone'
    END
$$;
CREATE FUNCTION leaselib.find_superseded_8(request leaselib.claim_request_8, snapshot leaselib.claim_snapshot_8, p_decision text) RETURNS bigint[]
    LANGUAGE plpgsql IMMUTABLE
    AS $$
BEGIN
    RETURN ARRAY(
        SELECT dead_slot_ms FROM unnest(snapshot.dead_slots) AS dead_slot_ms
        WHERE dead_slot_ms <> request.slot_ms AND (
            (p_decision = 'start_run' AND dead_slot_ms < request.slot_ms)
            -- If overlaps are forbidden, no stalled runner may renew its lease beside the new attempt.
            OR (p_decision IN ('start_run', 'start_attempt') AND request.skip_overlap)
            -- Reduce an oversized backlog, which would otherwise block the job permanently.
            OR snapshot.truncated)
        ORDER BY dead_slot_ms);
END
$$;
CREATE FUNCTION leaselib.finish_8(p_namespace text, p_job text, p_slot_ms bigint, p_token text, p_status text, p_error text, p_payload text) RETURNS boolean
    LANGUAGE plpgsql
    AS $$
DECLARE
    v_changes_job boolean;
BEGIN
    SELECT p_status <> 'success' OR j.notes ? 'failed' INTO v_changes_job
    FROM "leaselib".jobs j WHERE j.namespace = p_namespace AND j.job = p_job;
    IF v_changes_job THEN
        PERFORM "leaselib".lock_job_8(p_namespace, p_job) FROM "leaselib".runs r
        WHERE r.namespace = p_namespace AND r.job = p_job AND r.slot_ms = p_slot_ms
            AND r.token = p_token AND r.status = 'running' AND NOT r.released;
    END IF;
    UPDATE "leaselib".runs r
    SET status = p_status, error = p_error, checkpoint = p_payload, ended_ms = "leaselib".now_ms_8()
    WHERE r.namespace = p_namespace AND r.job = p_job AND r.slot_ms = p_slot_ms
        AND r.token = p_token AND r.status = 'running' AND NOT r.released;
    IF NOT FOUND THEN
        -- A row lock counts as a write, so a repeated finish also waits for a synchronous standby.
        PERFORM FROM "leaselib".runs r
        WHERE r.namespace = p_namespace AND r.job = p_job AND r.slot_ms = p_slot_ms
            AND r.token = p_token AND r.status = p_status
        FOR NO KEY UPDATE;
        RETURN FOUND;
    END IF;
    IF v_changes_job THEN
        PERFORM "leaselib".record_end_8(p_namespace, p_job, p_slot_ms, p_status);
    END IF;
    RETURN true;
END
$$;
CREATE FUNCTION leaselib.finish_in_transaction_8(p_namespace text, p_job text, p_slot_ms bigint, p_token text, p_status text) RETURNS boolean
    LANGUAGE sql
    SET enable_seqscan TO 'off'
    AS $$
    SELECT "leaselib".shorten_keepalive_8();
    SELECT "leaselib".finish_8(p_namespace, p_job, p_slot_ms, p_token, p_status, p_error => NULL, p_payload => NULL)
$$;
CREATE TABLE leaselib.jobs (
    namespace text NOT NULL COLLATE pg_catalog."C",
    job text NOT NULL COLLATE pg_catalog."C",
    fence bigint NOT NULL,
    floor_ms bigint,
    kept bigint NOT NULL,
    notes jsonb DEFAULT '{}'::jsonb NOT NULL
)
WITH (fillfactor='50');
CREATE FUNCTION leaselib.forgettable_8(p_job leaselib.jobs) RETURNS boolean
    LANGUAGE plpgsql
    AS $$
DECLARE
    c_late_tolerance_ms CONSTANT bigint := 10000;
    c_trim_margin_ms CONSTANT bigint := 60000;
    v_paused_until_ms CONSTANT bigint := p_job.notes -> 'paused' ->> 0;
    v_schedule_override CONSTANT text := p_job.notes -> 'schedule' ->> 0;
    v_rescheduled_ms CONSTANT bigint := p_job.notes -> 'schedule' ->> 1;
    v_keep_ms CONSTANT bigint := coalesce((p_job.notes -> 'keep')::bigint, 0);
    -- A fence is never less than the start time of its attempt.
    v_last_activity_ms CONSTANT bigint := greatest(p_job.fence, p_job.floor_ms, v_paused_until_ms, v_rescheduled_ms);
BEGIN
    IF p_job.notes ? 'since' OR (p_job.notes ? 'paused' AND v_paused_until_ms IS NULL)
        OR v_schedule_override IS NOT NULL
    THEN
        RETURN false;
    END IF;
    RETURN "leaselib".now_ms_8() - v_last_activity_ms > v_keep_ms + c_late_tolerance_ms + c_trim_margin_ms;
END
$$;
CREATE FUNCTION leaselib.get_run_8(p_namespace text, p_job text, p_slot_ms bigint) RETURNS json
    LANGUAGE plpgsql STABLE
    AS $$
BEGIN
    RETURN (
        SELECT "leaselib".encode_run_8(r) FROM "leaselib".runs r
        WHERE r.namespace = p_namespace AND r.job = p_job AND r.slot_ms = p_slot_ms);
END
$$;
CREATE FUNCTION leaselib.has_expected_values_8(p_metadata jsonb, p_expected jsonb) RETURNS boolean
    LANGUAGE plpgsql IMMUTABLE
    AS $$
BEGIN
    RETURN NOT EXISTS (SELECT FROM jsonb_each(p_expected) WHERE value <> coalesce(p_metadata -> key, 'null'));
END
$$;
CREATE FUNCTION leaselib.has_expired_8(p_job leaselib.jobs, p_unfinished leaselib.runs[], p_now_ms bigint) RETURNS boolean
    LANGUAGE plpgsql
    AS $$
BEGIN
    IF ((p_job.notes -> 'expires')::bigint <= p_now_ms) IS NOT TRUE THEN
        RETURN false;
    ELSIF p_job.notes ? 'version' THEN
        -- Late claims carry the version, which no longer matches after the deletion.
        RETURN cardinality(p_unfinished) = 0;
    END IF;
    RETURN "leaselib".forgettable_8(p_job)
        AND NOT EXISTS (SELECT FROM unnest(p_unfinished) r WHERE NOT r.released AND r.lease_end_ms > p_now_ms);
END
$$;
CREATE FUNCTION leaselib.has_later_failure_10(p_namespace text, p_job text, p_slot_ms bigint, p_metadata jsonb) RETURNS boolean
    LANGUAGE plpgsql STABLE
    AS $$
DECLARE
    v_original_ms CONSTANT bigint := "leaselib".rerun_of_10(p_namespace, p_job, p_slot_ms);
    v_failures_ms CONSTANT bigint[] := ARRAY(SELECT jsonb_array_elements(p_metadata -> 'failures')::bigint);
BEGIN
    RETURN v_original_ms IS NOT NULL AND EXISTS (
        SELECT FROM "leaselib".runs r
        WHERE r.namespace = p_namespace AND r.job = p_job AND r.slot_ms = ANY (v_failures_ms)
            AND least(r.slot_ms, "leaselib".rerun_of_10(p_namespace, p_job, r.slot_ms)) > v_original_ms);
END
$$;
CREATE FUNCTION leaselib.heartbeat_8(p_namespace text, p_job text, p_slot_ms bigint, p_token text, p_lease_ms bigint, p_checkpoint text) RETURNS json
    LANGUAGE plpgsql
    AS $$
DECLARE
    v_cancel_request text;
BEGIN
    UPDATE "leaselib".runs r
    SET lease_ms = p_lease_ms,
        (lease_end_ms, started_ms, past) = (
            SELECT now_ms + p_lease_ms, noted.* FROM "leaselib".now_ms_8() now_ms, "leaselib".note_lapse_11(r, now_ms) noted),
        checkpoint = coalesce(p_checkpoint, r.checkpoint)
    WHERE r.namespace = p_namespace AND r.job = p_job AND r.slot_ms = p_slot_ms
        AND r.token = p_token AND r.status = 'running' AND NOT r.released
    RETURNING r.error INTO v_cancel_request;
    RETURN coalesce(to_json(v_cancel_request), to_json(FOUND));
END
$$;
CREATE FUNCTION leaselib.index_added_or_deleted_job_8() RETURNS trigger
    LANGUAGE plpgsql
    AS $$
BEGIN
    CASE TG_OP
    WHEN 'INSERT' THEN
        INSERT INTO "leaselib".job_indexes
        SELECT entry.* FROM unnest("leaselib".index_times_8(NEW.namespace, NEW.job, NEW.notes)) AS entry
        WHERE entry.time_ms IS NOT NULL
        ON CONFLICT DO NOTHING;
    WHEN 'DELETE' THEN
        PERFORM "leaselib".replace_entries_8("leaselib".index_times_8(OLD.namespace, OLD.job, OLD.notes), '{}');
    WHEN 'TRUNCATE' THEN
        DELETE FROM "leaselib".job_indexes;
    END CASE;
    RETURN NULL;
END
$$;
CREATE FUNCTION leaselib.index_changed_job_8() RETURNS trigger
    LANGUAGE plpgsql
    AS $$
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
        v_old_ms := "leaselib".overdue_ms_8(OLD.notes);
        v_new_ms := "leaselib".overdue_ms_8(NEW.notes);
        IF v_old_ms <> v_new_ms THEN
            UPDATE "leaselib".job_indexes i SET time_ms = v_new_ms
            WHERE i.namespace = OLD.namespace AND i.index_key = 'overdue' AND i.time_ms = v_old_ms AND i.job = OLD.job;
            IF FOUND THEN
                RETURN NULL;
            END IF;
        ELSIF v_old_ms IS NOT DISTINCT FROM v_new_ms THEN
            RETURN NULL;
        END IF;
    END IF;
    PERFORM "leaselib".replace_entries_8(
        "leaselib".index_times_8(OLD.namespace, OLD.job, OLD.notes),
        "leaselib".index_times_8(NEW.namespace, NEW.job, NEW.notes));
    RETURN NULL;
END
$$;
CREATE TABLE leaselib.job_indexes (
    namespace text NOT NULL COLLATE pg_catalog."C",
    index_key text NOT NULL COLLATE pg_catalog."C",
    time_ms bigint NOT NULL,
    job text NOT NULL COLLATE pg_catalog."C"
)
WITH (autovacuum_vacuum_scale_factor='0.01', autovacuum_vacuum_threshold='1000', vacuum_index_cleanup='true');
CREATE FUNCTION leaselib.index_times_8(p_namespace text, p_job text, p_metadata jsonb) RETURNS leaselib.job_indexes[]
    LANGUAGE plpgsql IMMUTABLE
    AS $_$
DECLARE
    c_max_time_ms CONSTANT bigint := 253402300800000;
    v_start_ms bigint := "leaselib".integer_or_null_8(p_metadata -> 'due');
    v_paused_until_ms bigint;
    v_entries "leaselib".job_indexes[] := ARRAY[
        ROW(p_namespace, 'expires', "leaselib".integer_or_null_8(p_metadata -> 'expires'), p_job),
        ROW(p_namespace, 'requested',
            CASE WHEN p_metadata @? '$.keyvalue() ? (@.key starts with "request:")' THEN 0 END, p_job)
    ]::"leaselib".job_indexes[];
BEGIN
    IF p_metadata ? 'removed' THEN
        RETURN v_entries;
    END IF;
    IF p_metadata ? 'paused' THEN
        v_paused_until_ms := "leaselib".integer_or_null_8(p_metadata -> 'paused' -> 0);
        IF v_paused_until_ms IS NULL OR v_paused_until_ms > v_start_ms THEN
            v_start_ms := v_paused_until_ms;
        END IF;
        -- A resume is stored as a pause that ends when it begins.
        IF p_metadata -> 'paused' -> 0 <> p_metadata -> 'paused' -> 1 THEN
            v_entries := v_entries
                || ROW(p_namespace, 'paused', coalesce(v_paused_until_ms, c_max_time_ms), p_job)::"leaselib".job_indexes;
        END IF;
    END IF;
    RETURN v_entries || ARRAY[
        ROW(p_namespace, 'all', 0, p_job),
        ROW(p_namespace, 'code', CASE WHEN NOT p_metadata ? 'version' THEN 0 END, p_job),
        ROW(p_namespace, 'failed', CASE WHEN p_metadata ? 'failed' THEN 0 END, p_job),
        ROW(p_namespace, 'lost', "leaselib".integer_or_null_8(p_metadata -> 'lost_at'), p_job),
        ROW(p_namespace, 'due:' || (p_metadata ->> 'handler'),
            CASE WHEN p_metadata ->> 'handler' IS NOT NULL THEN v_start_ms END, p_job),
        ROW(p_namespace, 'overdue', v_start_ms + "leaselib".integer_or_null_8(p_metadata -> 'overdue_after'), p_job)
    ]::"leaselib".job_indexes[];
END
$_$;
CREATE FUNCTION leaselib.integer_or_null_8(p_value jsonb) RETURNS bigint
    LANGUAGE sql IMMUTABLE
    AS $$
    SELECT CASE WHEN p_value BETWEEN '-1e16' AND '1e16' THEN p_value::bigint END
$$;
CREATE FUNCTION leaselib.is_lapsed_time_11(p_slot_ms bigint, run leaselib.runs, p_horizon_ms bigint) RETURNS boolean
    LANGUAGE sql STABLE
    AS $$
    SELECT p_slot_ms BETWEEN run.slot_ms + 1 AND run.started_ms AND run.started_ms <= p_horizon_ms
        AND run.past -> -1 -> 0 = to_jsonb(run.attempt)
$$;
CREATE FUNCTION leaselib.is_listed_8(p_job leaselib.jobs) RETURNS boolean
    LANGUAGE sql
    AS $$
    SELECT NOT p_job.notes ? 'removed' AND (p_job.kept > 0 OR NOT "leaselib".forgettable_8(p_job))
$$;
CREATE FUNCTION leaselib.is_one_off_8(request leaselib.claim_request_8) RETURNS boolean
    LANGUAGE sql IMMUTABLE
    AS $$
    SELECT request.version IS NOT NULL AND request.sets_due AND request.next_slot_ms IS NULL
$$;
CREATE FUNCTION leaselib.job_states_8(p_namespace text, p_jobs jsonb, p_counted integer) RETURNS json
    LANGUAGE plpgsql STABLE
    AS $$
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
            SELECT "leaselib".encode_run_8(r) FROM "leaselib".runs r
            WHERE r.namespace = p_namespace AND r.job = v_job AND r.status = 'running'
            ORDER BY r.slot_ms);
        SELECT j.notes INTO v_metadata FROM "leaselib".jobs j WHERE j.namespace = p_namespace AND j.job = v_job;
        IF p_counted > 0 THEN
            v_newest := "leaselib".list_runs_8(p_namespace, v_job, p_limit => 1) -> 0;
        END IF;
        v_counts := '{}';
        IF v_newest IS NOT NULL THEN
            WITH recent AS (
                SELECT r.status FROM "leaselib".runs r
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
$$;
CREATE FUNCTION leaselib.jobs_with_unfinished_runs_9(p_namespace text, p_abandoned boolean, p_now_ms bigint, p_min_name text, p_limit bigint) RETURNS text[]
    LANGUAGE plpgsql STABLE
    AS $$
BEGIN
    RETURN ARRAY(
        SELECT DISTINCT r.job FROM "leaselib".runs r
        WHERE r.namespace = p_namespace AND r.job >= p_min_name AND r.status = 'running' AND (
            NOT p_abandoned
            OR (r.released OR r.lease_end_ms <= p_now_ms) AND (
                SELECT true FROM "leaselib".run_inputs i
                WHERE i.namespace = r.namespace AND i.job = r.job AND i.slot_ms = r.slot_ms))
        ORDER BY r.job LIMIT p_limit);
END
$$;
CREATE FUNCTION leaselib.kept_failures_8(p_history_size bigint, p_metadata jsonb) RETURNS bigint[]
    LANGUAGE plpgsql IMMUTABLE
    AS $$
BEGIN
    IF NOT p_metadata ? 'failures' THEN
        RETURN '{}';
    END IF;
    RETURN ARRAY(
        SELECT slot_ms::bigint FROM jsonb_array_elements(p_metadata -> 'failures') AS slot_ms
        ORDER BY 1 DESC LIMIT p_history_size);
END
$$;
CREATE FUNCTION leaselib.last_success_9(p_namespace text, p_job text) RETURNS bigint
    LANGUAGE plpgsql STABLE
    AS $$
BEGIN
    RETURN (
        SELECT r.slot_ms FROM "leaselib".runs r
        WHERE r.namespace = p_namespace AND r.job = p_job AND r.status = 'success' AND (
            SELECT starts_with(i.run_input, '{"rerun_of":') FROM "leaselib".run_inputs i
            WHERE i.namespace = r.namespace AND i.job = r.job AND i.slot_ms = r.slot_ms
        ) IS NOT TRUE
        ORDER BY r.slot_ms DESC LIMIT 1);
END
$$;
CREATE FUNCTION leaselib.list_entries_8(p_namespace text, p_kind text, p_since_ms bigint) RETURNS json
    LANGUAGE plpgsql STABLE
    AS $$
BEGIN
    RETURN to_json(ARRAY(
        SELECT json_build_array(e.name, e.at_ms, e.text) FROM "leaselib".board e
        WHERE e.namespace = p_namespace AND e.kind = p_kind AND e.at_ms >= p_since_ms
        ORDER BY e.at_ms, e.text));
END
$$;
CREATE FUNCTION leaselib.list_jobs_8(p_namespace text) RETURNS json
    LANGUAGE plpgsql
    AS $$
BEGIN
    RETURN to_json(ARRAY(
        SELECT j.job FROM "leaselib".jobs j
        WHERE j.namespace = p_namespace AND "leaselib".is_listed_8(j)
        ORDER BY j.job));
END
$$;
CREATE FUNCTION leaselib.list_runs_8(p_namespace text, p_job text, p_limit bigint) RETURNS json
    LANGUAGE plpgsql STABLE
    AS $$
BEGIN
    RETURN to_json(ARRAY(
        SELECT "leaselib".encode_run_8(r) FROM "leaselib".runs r
        WHERE r.namespace = p_namespace AND r.job = p_job
        ORDER BY r.slot_ms DESC LIMIT greatest(p_limit, 0)));
END
$$;
CREATE FUNCTION leaselib.load_claim_8(request leaselib.claim_request_8, p_job_locked boolean, p_has_waited boolean) RETURNS leaselib.claim_snapshot_8
    LANGUAGE plpgsql
    AS $$
DECLARE
    c_early_ms CONSTANT bigint := 1000;
    c_max_running CONSTANT integer := 1000;
    snapshot "leaselib".claim_snapshot_8;
    v_run "leaselib".runs;
BEGIN
    snapshot.now_ms := "leaselib".now_ms_8();
    snapshot.horizon_ms := snapshot.now_ms + c_early_ms;
    snapshot.running_count := 0;
    snapshot.dead_slots := '{}';
    snapshot.newer_run_started := false;
    snapshot.needs_clamping := false;
    SELECT j.ctid, j.xmin, j.fence, j.floor_ms, j.kept, j.notes
    INTO snapshot.row_ctid, snapshot.row_xmin, snapshot.fence, snapshot.floor_ms, snapshot.kept, snapshot.metadata
    FROM "leaselib".jobs j WHERE j.namespace = request.namespace AND j.job = request.job;
    IF request.slot_ms <= snapshot.floor_ms THEN
        -- A newer run counts even if it has been trimmed.
        snapshot.newer_run_started := EXISTS (
            SELECT FROM unnest("leaselib".trimmed_ranges_8(snapshot.metadata, snapshot.floor_ms)) AS bound
            WHERE bound > request.slot_ms AND bound <= snapshot.horizon_ms);
    END IF;
    -- Arrays of whole rows are much cheaper to set up than a cursor over a union.
    FOREACH v_run IN ARRAY
        -- The requested run, and the next newer run that has ended.
        ARRAY(
            SELECT r FROM "leaselib".runs r
            WHERE r.namespace = request.namespace AND r.job = request.job AND r.slot_ms >= request.slot_ms
                AND (r.slot_ms = request.slot_ms OR r.status <> 'running')
            ORDER BY r.slot_ms LIMIT 2)
        -- The other unfinished runs, oldest first. The one beyond the limit represents the rest and counts as live.
        || ARRAY(
            SELECT r FROM "leaselib".runs r
            WHERE r.namespace = request.namespace AND r.job = request.job AND r.slot_ms <> request.slot_ms
                AND r.status = 'running'
            ORDER BY r.slot_ms LIMIT c_max_running + 1)
    LOOP
        IF v_run.slot_ms > request.slot_ms AND v_run.slot_ms <= snapshot.horizon_ms THEN
            snapshot.newer_run_started := true;
        END IF;
        IF v_run.status = 'running' THEN
            IF (v_run.released OR v_run.lease_end_ms <= snapshot.now_ms) AND snapshot.running_count < c_max_running THEN
                IF NOT p_job_locked OR "leaselib".lock_dead_run_8(v_run, request.token, p_has_waited) THEN
                    snapshot.dead_slots := snapshot.dead_slots || v_run.slot_ms;
                END IF;
            ELSIF v_run.lease_end_ms > snapshot.now_ms + v_run.lease_ms THEN
                IF p_job_locked THEN
                    v_run := "leaselib".restart_lease_8(v_run, snapshot.now_ms);
                ELSE
                    snapshot.needs_clamping := true;
                END IF;
            END IF;
        END IF;
        IF v_run.slot_ms = request.slot_ms THEN
            snapshot.run := v_run;
        ELSIF v_run.status = 'running' THEN
            snapshot.running_count := snapshot.running_count + 1;
            snapshot.latest_run := v_run;
            IF v_run.slot_ms <> ALL (snapshot.dead_slots) THEN
                snapshot.live_run := v_run;
            ELSE
                snapshot.dead_run := v_run;
            END IF;
        END IF;
    END LOOP;
    snapshot.truncated := snapshot.running_count > c_max_running;
    RETURN snapshot;
END
$$;
CREATE FUNCTION leaselib.lock_dead_run_8(p_run leaselib.runs, p_claim_token text, p_has_waited boolean) RETURNS boolean
    LANGUAGE plpgsql
    AS $$
BEGIN
    PERFORM FROM "leaselib".runs r
    WHERE r.namespace = p_run.namespace AND r.job = p_run.job AND r.slot_ms = p_run.slot_ms
        AND r.token = p_run.token AND r.status = 'running' AND r.lease_end_ms = p_run.lease_end_ms
    FOR UPDATE SKIP LOCKED;
    IF NOT FOUND AND NOT p_has_waited AND p_run.token <> p_claim_token THEN
        RAISE lock_not_available USING MESSAGE = 'A run of this job is locked';
    END IF;
    RETURN FOUND;
END
$$;
CREATE FUNCTION leaselib.lock_job_8(p_namespace text, p_job text) RETURNS void
    LANGUAGE plpgsql
    AS $$
BEGIN
    PERFORM FROM "leaselib".jobs j WHERE j.namespace = p_namespace AND j.job = p_job FOR NO KEY UPDATE;
END
$$;
CREATE FUNCTION leaselib.lock_job_or_fail_9(p_namespace text, p_job text) RETURNS void
    LANGUAGE plpgsql
    AS $$
BEGIN
    PERFORM FROM "leaselib".jobs j WHERE j.namespace = p_namespace AND j.job = p_job FOR NO KEY UPDATE NOWAIT;
END
$$;
CREATE FUNCTION leaselib.may_have_run_8(p_slot_ms bigint, snapshot leaselib.claim_snapshot_8) RETURNS boolean
    LANGUAGE plpgsql IMMUTABLE
    AS $$
DECLARE
    v_ranges CONSTANT bigint[] := "leaselib".trimmed_ranges_8(snapshot.metadata, snapshot.floor_ms);
BEGIN
    RETURN snapshot.floor_ms <= snapshot.horizon_ms
        OR p_slot_ms BETWEEN v_ranges[1] AND v_ranges[2]
        OR p_slot_ms BETWEEN v_ranges[3] AND v_ranges[4];
END
$$;
CREATE FUNCTION leaselib.moves_due_time_9(request leaselib.claim_request_8, p_metadata jsonb, p_decision text) RETURNS boolean
    LANGUAGE sql IMMUTABLE
    AS $$
    SELECT request.sets_due AND request.version IS NOT DISTINCT FROM p_metadata ->> 'version'
        AND (p_metadata -> 'due')::bigint <= request.slot_ms
        AND p_decision NOT IN ('early', 'late', 'gone', 'rescheduled')
        AND NOT "leaselib".must_wait_9(request, p_decision)
$$;
CREATE FUNCTION leaselib.must_wait_9(request leaselib.claim_request_8, p_decision text) RETURNS boolean
    LANGUAGE sql IMMUTABLE
    AS $$
    SELECT p_decision IN ('overlap', 'paused', 'superseded', 'late') AND "leaselib".is_one_off_8(request)
$$;
CREATE FUNCTION leaselib.needs_job_lock_8(snapshot leaselib.claim_snapshot_8, p_decision text) RETURNS boolean
    LANGUAGE sql IMMUTABLE
    AS $$
    SELECT snapshot.needs_clamping
        OR snapshot.truncated
        -- If no other run is unfinished, record_start_8 detects every conflicting change by itself.
        OR (p_decision = 'start_run' AND snapshot.running_count > 0)
        OR p_decision IN ('start_attempt', 'renew', 'close_cancelled', 'close_superseded', 'close_max_attempts')
$$;
CREATE FUNCTION leaselib.note_lapse_11(r leaselib.runs, p_now_ms bigint) RETURNS TABLE(started_ms bigint, past jsonb)
    LANGUAGE sql STABLE
    AS $$
    SELECT CASE WHEN r.lease_end_ms > p_now_ms THEN r.started_ms ELSE p_now_ms END,
        CASE WHEN r.lease_end_ms > p_now_ms OR r.past -> -1 -> 0 = to_jsonb(r.attempt) THEN r.past
        ELSE (r.past - -20)  -- Removes the oldest of MAX_PAST_ATTEMPTS elements.
            || jsonb_build_array(jsonb_build_array(r.attempt, r.runner, r.started_ms, r.lease_end_ms, 'expired'))
        END
$$;
CREATE FUNCTION leaselib.now_ms_8() RETURNS bigint
    LANGUAGE sql
    AS $$
    SELECT pg_catalog.floor(pg_catalog.date_part('epoch', pg_catalog.clock_timestamp()) * 1000)::bigint
$$;
CREATE FUNCTION leaselib.overdue_ms_8(p_metadata jsonb) RETURNS bigint
    LANGUAGE sql IMMUTABLE
    AS $$
    SELECT "leaselib".integer_or_null_8(p_metadata -> 'due') + "leaselib".integer_or_null_8(p_metadata -> 'overdue_after')
$$;
CREATE FUNCTION leaselib.ping_8(p_namespace text, p_write boolean) RETURNS bigint
    LANGUAGE plpgsql
    AS $$
BEGIN
    IF p_write THEN
        UPDATE "leaselib".namespaces n SET epoch = n.epoch WHERE n.namespace = p_namespace;
    END IF;
    RETURN "leaselib".now_ms_8();
END
$$;
CREATE FUNCTION leaselib.preview_claims_8(p_namespace text, p_jobs jsonb, p_slots_ms jsonb) RETURNS json
    LANGUAGE plpgsql STABLE
    AS $$
DECLARE
    v_now_ms CONSTANT bigint := "leaselib".now_ms_8();
BEGIN
    RETURN to_json(ARRAY(
        SELECT (
            SELECT CASE
                WHEN (
                    SELECT j.notes -> 'due' <= claim.slot_ms FROM "leaselib".jobs j
                    WHERE j.namespace = r.namespace AND j.job = r.job
                ) THEN NULL
                WHEN r.status <> 'running' THEN 'finished'
                WHEN NOT r.released AND r.lease_end_ms - v_now_ms BETWEEN 1 AND r.lease_ms THEN 'running'
            END
            FROM "leaselib".runs r
            WHERE r.namespace = p_namespace AND r.job = claim.job AND r.slot_ms = claim.slot_ms::bigint)
        FROM ROWS FROM (jsonb_array_elements_text(p_jobs), jsonb_array_elements(p_slots_ms))
            WITH ORDINALITY AS claim (job, slot_ms, position)
        ORDER BY claim.position));
END
$$;
CREATE FUNCTION leaselib.purge_8(p_namespace text, p_job text, p_force boolean) RETURNS bigint
    LANGUAGE plpgsql
    AS $$
DECLARE
    c_min_time_ms CONSTANT bigint := -62135596800000;
    v_ranges bigint[];
    v_slots bigint[];
BEGIN
    SELECT "leaselib".trimmed_ranges_8(j.notes, j.floor_ms) INTO v_ranges
    FROM "leaselib".jobs j WHERE j.namespace = p_namespace AND j.job = p_job
    FOR NO KEY UPDATE;
    WITH deleted AS (
        DELETE FROM "leaselib".runs r
        WHERE r.namespace = p_namespace AND r.job = p_job AND (p_force OR r.status <> 'running')
        RETURNING r.slot_ms
    )
    SELECT array_agg(deleted.slot_ms ORDER BY deleted.slot_ms) INTO v_slots FROM deleted;
    IF v_slots IS NOT NULL THEN
        IF v_ranges = '{}' THEN
            v_ranges := ARRAY[c_min_time_ms, v_slots[1]];
        END IF;
        PERFORM "leaselib".record_trimmed_8(p_namespace, p_job, v_ranges, v_slots);
        UPDATE "leaselib".jobs j SET notes = j.notes - 'failed' - 'failures'
        WHERE j.namespace = p_namespace AND j.job = p_job AND j.notes ?| '{failed, failures}';
        DELETE FROM "leaselib".run_inputs i
        WHERE i.namespace = p_namespace AND i.job = p_job AND i.slot_ms = ANY (v_slots);
    END IF;
    -- Without `keep` it is unknown how late a claim may arrive, so the job's row must stay.
    DELETE FROM "leaselib".jobs j
    WHERE j.namespace = p_namespace AND j.job = p_job AND j.kept = 0 AND j.notes ? 'keep' AND "leaselib".forgettable_8(j);
    RETURN coalesce(cardinality(v_slots), 0);
END
$$;
CREATE FUNCTION leaselib.put_entry_8(p_namespace text, p_kind text, p_name text, p_text text, p_keep integer, p_now_ms bigint) RETURNS boolean
    LANGUAGE plpgsql
    AS $$
DECLARE
    v_existed boolean;
BEGIN
    IF p_text = '' THEN
        DELETE FROM "leaselib".board e WHERE e.namespace = p_namespace AND e.kind = p_kind AND e.name = p_name;
    ELSE
        UPDATE "leaselib".board e SET at_ms = p_now_ms, text = coalesce(p_text, e.text)
        WHERE e.namespace = p_namespace AND e.kind = p_kind AND e.name = p_name;
    END IF;
    v_existed := FOUND;
    IF NOT v_existed AND p_text <> '' THEN
        INSERT INTO "leaselib".board (namespace, kind, name, at_ms, text)
        VALUES (p_namespace, p_kind, p_name, p_now_ms, p_text)
        ON CONFLICT (namespace, kind, name) DO UPDATE SET at_ms = p_now_ms, text = p_text;
    END IF;
    IF p_keep > 0 THEN
        PERFORM "leaselib".trim_entries_8(p_namespace, p_kind, p_keep, p_now_ms);
    END IF;
    RETURN v_existed;
END
$$;
CREATE FUNCTION leaselib.record_due_8(request leaselib.claim_request_8, p_metadata jsonb, p_now_ms bigint) RETURNS jsonb
    LANGUAGE sql STABLE
    AS $$
    SELECT CASE
        WHEN request.next_slot_ms IS NOT NULL THEN jsonb_set(p_metadata, '{due}', to_jsonb(request.next_slot_ms))
        WHEN "leaselib".is_one_off_8(request) AND p_metadata ? 'retention'
            THEN jsonb_set(p_metadata - 'due', '{expires}', to_jsonb(p_now_ms + (p_metadata -> 'retention')::bigint))
        ELSE p_metadata - 'due'
    END
$$;
CREATE FUNCTION leaselib.record_end_8(p_namespace text, p_job text, p_slot_ms bigint, p_status text) RETURNS void
    LANGUAGE plpgsql
    AS $$
DECLARE
    c_max_kept_failures CONSTANT integer := 100;
BEGIN
    IF p_status = 'success' THEN
        UPDATE "leaselib".jobs j SET notes = j.notes - 'failed'
        WHERE j.namespace = p_namespace AND j.job = p_job AND j.notes ? 'failed'
            AND NOT "leaselib".has_later_failure_10(p_namespace, p_job, p_slot_ms, j.notes);
        RETURN;
    END IF;
    UPDATE "leaselib".jobs j
    SET notes = j.notes || jsonb_build_object('failed', true, 'failures', (
        SELECT jsonb_agg(newest.slot_ms ORDER BY newest.slot_ms) FROM (
            SELECT slot_ms
            FROM jsonb_array_elements(coalesce(j.notes -> 'failures', '[]') || to_jsonb(p_slot_ms)) AS slot_ms
            ORDER BY slot_ms DESC LIMIT c_max_kept_failures
        ) AS newest))
    WHERE j.namespace = p_namespace AND j.job = p_job;
END
$$;
CREATE FUNCTION leaselib.record_skip_9(request leaselib.claim_request_8, snapshot leaselib.claim_snapshot_8, p_reason text) RETURNS jsonb
    LANGUAGE plpgsql STABLE
    AS $$
DECLARE
    v_previous CONSTANT jsonb := "leaselib".current_skip_8(snapshot.metadata, snapshot.horizon_ms);
    v_previous_slot_ms CONSTANT bigint := (v_previous -> 0)::bigint;
    v_never_started CONSTANT boolean := coalesce(snapshot.fence, 0) = 0;
    v_streak bigint := 1;
BEGIN
    IF v_never_started OR request.reason = 'manual' OR request.slot_ms < v_previous_slot_ms THEN
        RETURN snapshot.metadata;
    END IF;
    IF request.slot_ms = v_previous_slot_ms THEN
        IF v_previous ->> 1 = 'overlap' THEN
            RETURN snapshot.metadata;
        END IF;
        v_streak := (v_previous -> 2)::bigint;
    ELSIF v_previous IS NOT NULL AND NOT EXISTS (
        SELECT FROM "leaselib".runs r
        WHERE r.namespace = request.namespace AND r.job = request.job
            AND r.slot_ms BETWEEN v_previous_slot_ms AND snapshot.horizon_ms
    ) THEN
        v_streak := (v_previous -> 2)::bigint + 1;
    END IF;
    RETURN jsonb_set(snapshot.metadata, '{skipped}', jsonb_build_array(request.slot_ms, p_reason, v_streak));
END
$$;
CREATE FUNCTION leaselib.record_start_8(request leaselib.claim_request_8, snapshot leaselib.claim_snapshot_8) RETURNS bigint
    LANGUAGE plpgsql
    AS $$
DECLARE
    v_fence CONSTANT bigint := greatest(snapshot.fence + 1, snapshot.now_ms);
    v_metadata jsonb := coalesce(snapshot.metadata, '{}');
    v_stored_slot_ms bigint;
BEGIN
    IF v_metadata ? 'removed' THEN  -- Some instance still has the job.
        v_metadata := v_metadata - 'removed' - 'expires';
    END IF;
    IF request.request_id IS NOT NULL THEN
        v_metadata := jsonb_set(v_metadata, ARRAY['request:' || request.request_id, '1'], to_jsonb(request.slot_ms));
    END IF;
    IF request.keep_ms > coalesce((v_metadata -> 'keep')::bigint, -1) THEN
        v_metadata := jsonb_set(v_metadata, '{keep}', to_jsonb(request.keep_ms));
    END IF;
    IF request.local_time IS NOT NULL THEN
        v_stored_slot_ms := (v_metadata -> 'local' -> 0)::bigint;
        IF v_stored_slot_ms IS NULL OR v_stored_slot_ms NOT BETWEEN request.slot_ms AND snapshot.horizon_ms THEN
            v_metadata := jsonb_set(v_metadata, '{local}', jsonb_build_array(request.slot_ms, request.local_time));
        END IF;
    END IF;
    IF v_metadata ? 'skipped' THEN
        -- Remove the skip if its slot runs after all, or if it is in the future.
        v_stored_slot_ms := (v_metadata -> 'skipped' -> 0)::bigint;
        IF v_stored_slot_ms = request.slot_ms OR v_stored_slot_ms > snapshot.horizon_ms THEN
            v_metadata := v_metadata - 'skipped';
        END IF;
    END IF;
    IF request.sets_due THEN
        v_metadata := "leaselib".record_due_8(request, v_metadata, snapshot.now_ms);
    END IF;
    IF snapshot.fence IS NULL THEN
        INSERT INTO "leaselib".jobs (namespace, job, fence, kept, notes)
        VALUES (request.namespace, request.job, v_fence, 1, v_metadata)
        ON CONFLICT (namespace, job) DO NOTHING;
    ELSE
        UPDATE "leaselib".jobs j SET fence = v_fence, kept = j.kept + 1, notes = v_metadata
        WHERE j.ctid = snapshot.row_ctid AND j.xmin = snapshot.row_xmin;
    END IF;
    RETURN CASE WHEN FOUND THEN v_fence END;
END
$$;
CREATE FUNCTION leaselib.record_trimmed_8(p_namespace text, p_job text, p_ranges bigint[], p_slots bigint[]) RETURNS void
    LANGUAGE plpgsql
    AS $$
DECLARE
    c_min_gap_ms CONSTANT bigint := 60000;
    v_ranges bigint[] := p_ranges;
    v_slot_ms bigint;
BEGIN
    FOREACH v_slot_ms IN ARRAY p_slots LOOP
        IF v_slot_ms - v_ranges[cardinality(v_ranges)] BETWEEN 1 AND c_min_gap_ms THEN
            v_ranges[cardinality(v_ranges)] := v_slot_ms;
            CONTINUE;
        END IF;
        v_ranges := ARRAY(SELECT bound FROM unnest(v_ranges || v_slot_ms || v_slot_ms) AS bound ORDER BY bound);
        CONTINUE WHEN cardinality(v_ranges) <= 4;
        -- Merge three ranges into two. A gap may be a forward clock jump that will be corrected, so it stays relevant
        -- after its end for as long as it is wide. Close the gap that stops being relevant first.
        IF v_ranges[3] + (v_ranges[3] - v_ranges[2]) <= v_ranges[5] + (v_ranges[5] - v_ranges[4]) THEN
            v_ranges := v_ranges[1] || v_ranges[4:];
        ELSE
            v_ranges := v_ranges[:3] || v_ranges[6];
        END IF;
    END LOOP;
    UPDATE "leaselib".jobs j
    SET kept = j.kept - cardinality(p_slots),
        floor_ms = v_ranges[cardinality(v_ranges)],
        notes = j.notes || jsonb_build_object('ran', v_ranges)
    WHERE j.namespace = p_namespace AND j.job = p_job;
END
$$;
CREATE FUNCTION leaselib.release_8(p_namespace text, p_job text, p_slot_ms bigint, p_token text, p_checkpoint text) RETURNS boolean
    LANGUAGE plpgsql
    AS $$
DECLARE
    v_run "leaselib".runs;
BEGIN
    -- A cancelled run fails, which changes its job.
    PERFORM "leaselib".lock_job_8(p_namespace, p_job) FROM "leaselib".runs r
    WHERE r.namespace = p_namespace AND r.job = p_job AND r.slot_ms = p_slot_ms
        AND r.token = p_token AND r.status = 'running' AND r.error IS NOT NULL;
    -- FOR UPDATE conflicts with confirm_8, so a run is not handed over while its handler's transaction is open.
    SELECT r.* INTO v_run FROM "leaselib".runs r
    WHERE r.namespace = p_namespace AND r.job = p_job AND r.slot_ms = p_slot_ms
        AND r.token = p_token AND (r.status = 'running' OR r.released)
    FOR UPDATE;
    IF NOT FOUND THEN
        RETURN false;
    ELSIF v_run.released THEN
        RETURN true;
    END IF;
    IF v_run.error IS NOT NULL THEN
        PERFORM "leaselib".close_dead_run_8(p_namespace, p_job, p_slot_ms, "leaselib".now_ms_8(), 'cancelled');
    ELSE
        UPDATE "leaselib".runs r
        SET released = true,
            handovers = r.handovers + 1,
            (lease_end_ms, started_ms, past) = (
                SELECT now_ms, noted.* FROM "leaselib".now_ms_8() now_ms, "leaselib".note_lapse_11(r, now_ms) noted),
            checkpoint = coalesce(p_checkpoint, r.checkpoint)
        WHERE r.namespace = p_namespace AND r.job = p_job AND r.slot_ms = p_slot_ms;
    END IF;
    RETURN true;
END
$$;
CREATE FUNCTION leaselib.repair_entry_9(p_entry leaselib.job_indexes) RETURNS void
    LANGUAGE plpgsql
    SET lock_timeout TO '1s'
    AS $$
DECLARE
    v_expected "leaselib".job_indexes[];
BEGIN
    SELECT "leaselib".index_times_8(j.namespace, j.job, j.notes) INTO v_expected
    FROM "leaselib".jobs j WHERE j.namespace = p_entry.namespace AND j.job = p_entry.job
    FOR NO KEY UPDATE;
    IF p_entry = ANY (v_expected) THEN
        PERFORM "leaselib".replace_entries_8(p_old => '{}', p_new => ARRAY[p_entry]);
    ELSE
        PERFORM "leaselib".replace_entries_8(p_old => ARRAY[p_entry], p_new => '{}');
    END IF;
END
$$;
CREATE FUNCTION leaselib.repeats_local_time_8(p_slot_ms bigint, p_local_time text, p_metadata jsonb) RETURNS boolean
    LANGUAGE plpgsql IMMUTABLE
    AS $$
DECLARE
    v_previous_slot_ms CONSTANT bigint := (p_metadata -> 'local' -> 0)::bigint;
    v_previous_time CONSTANT text COLLATE "C" := p_metadata -> 'local' ->> 1;
    v_same_zone CONSTANT boolean := split_part(p_local_time, ' ', 2) = split_part(v_previous_time, ' ', 2);
BEGIN
    RETURN v_same_zone AND (
        (p_slot_ms > v_previous_slot_ms AND p_local_time <= v_previous_time)
        OR (p_slot_ms < v_previous_slot_ms AND p_local_time >= v_previous_time));
END
$$;
CREATE FUNCTION leaselib.replace_entries_8(p_old leaselib.job_indexes[], p_new leaselib.job_indexes[]) RETURNS void
    LANGUAGE plpgsql
    AS $$
DECLARE
    v_entry "leaselib".job_indexes;
BEGIN
    FOREACH v_entry IN ARRAY p_old LOOP
        CONTINUE WHEN v_entry.time_ms IS NULL OR v_entry = ANY (p_new);
        DELETE FROM "leaselib".job_indexes i
        WHERE i.namespace = v_entry.namespace AND i.index_key = v_entry.index_key AND i.time_ms = v_entry.time_ms
            AND i.job = v_entry.job;
    END LOOP;
    INSERT INTO "leaselib".job_indexes
    SELECT entry.* FROM unnest(p_new) AS entry WHERE entry.time_ms IS NOT NULL AND entry <> ALL (p_old)
    ON CONFLICT DO NOTHING;
END
$$;
CREATE FUNCTION leaselib.rerun_of_10(p_namespace text, p_job text, p_slot_ms bigint) RETURNS bigint
    LANGUAGE plpgsql STABLE
    AS $$
BEGIN
    RETURN (
        SELECT substring(i.run_input FROM '^[{]"rerun_of":(-?[0-9]+)')::bigint FROM "leaselib".run_inputs i
        WHERE i.namespace = p_namespace AND i.job = p_job AND i.slot_ms = p_slot_ms);
END
$$;
CREATE FUNCTION leaselib.restart_lease_8(p_run leaselib.runs, p_now_ms bigint) RETURNS leaselib.runs
    LANGUAGE sql
    AS $$
    UPDATE "leaselib".runs r
    SET lease_end_ms = p_now_ms + r.lease_ms, (started_ms, past) = (SELECT * FROM "leaselib".note_lapse_11(r, p_now_ms))
    WHERE r.namespace = p_run.namespace AND r.job = p_run.job AND r.slot_ms = p_run.slot_ms
    RETURNING r.*
$$;
CREATE FUNCTION leaselib.scan_expired_8(p_namespace text, p_since_ms bigint, p_now_ms bigint) RETURNS json
    LANGUAGE plpgsql STABLE
    AS $$
DECLARE
    v_running_count bigint;
    v_expired json;
BEGIN
    SELECT count(*), json_agg("leaselib".encode_run_8(r)) FILTER (WHERE r.lease_end_ms BETWEEN p_since_ms AND p_now_ms)
    INTO v_running_count, v_expired
    FROM "leaselib".runs r WHERE r.namespace = p_namespace AND r.status = 'running';
    RETURN json_build_array(p_now_ms, v_running_count, coalesce(v_expired, '[]'));
END
$$;
CREATE FUNCTION leaselib.shorten_keepalive_8() RETURNS void
    LANGUAGE plpgsql
    AS $$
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
$$;
CREATE FUNCTION leaselib.start_attempt_8(request leaselib.claim_request_8, snapshot leaselib.claim_snapshot_8) RETURNS leaselib.runs
    LANGUAGE plpgsql
    AS $$
DECLARE
    c_max_past_attempts CONSTANT integer := 20;
    c_max_safe_integer CONSTANT bigint := 9007199254740992;
    v_fence CONSTANT bigint := greatest(snapshot.fence + 1, snapshot.now_ms);
    v_run "leaselib".runs := snapshot.run;
    v_past jsonb := v_run.past;
    v_ended_attempt CONSTANT jsonb := jsonb_build_array(
        v_run.attempt, v_run.runner, v_run.started_ms, v_run.lease_end_ms,
        CASE WHEN v_run.released THEN 'handed-over' ELSE 'expired' END);
BEGIN
    -- These values are about to be overwritten, so the client would have no chance to validate them.
    IF v_run.fence NOT BETWEEN 0 AND c_max_safe_integer OR v_run.lease_ms NOT BETWEEN 0 AND c_max_safe_integer THEN
        RAISE data_corrupted USING MESSAGE = format(
            'Stored data is malformed: slot %s has fence %s and lease_ms %s',
            v_run.slot_ms, v_run.fence, v_run.lease_ms);
    END IF;
    IF jsonb_array_length(v_past) >= c_max_past_attempts THEN
        v_past := v_past - 0;  -- Removes the element at index 0.
    END IF;
    INSERT INTO "leaselib".jobs (namespace, job, fence, kept) VALUES (request.namespace, request.job, v_fence, 1)
    ON CONFLICT (namespace, job) DO UPDATE SET fence = v_fence;
    UPDATE "leaselib".runs r
    SET attempt = r.attempt + 1,
        token = request.token,
        runner = request.runner,
        fence = v_fence,
        lease_ms = request.lease_ms,
        lease_end_ms = snapshot.now_ms + request.lease_ms,
        released = false,
        reason = CASE WHEN r.released THEN 'hand-over' ELSE 'takeover' END,
        started_ms = snapshot.now_ms,
        past = v_past || jsonb_build_array(v_ended_attempt)
    WHERE r.namespace = request.namespace AND r.job = request.job AND r.slot_ms = request.slot_ms
    RETURNING r.* INTO v_run;
    RETURN v_run;
END
$$;
CREATE FUNCTION leaselib.trim_entries_8(p_namespace text, p_kind text, p_keep integer, p_now_ms bigint) RETURNS void
    LANGUAGE plpgsql
    AS $$
DECLARE
    c_min_entry_age_ms CONSTANT bigint := 120000;
BEGIN
    DELETE FROM "leaselib".board e
    WHERE e.ctid = ANY (ARRAY(
        SELECT oldest.ctid FROM "leaselib".board oldest
        WHERE oldest.namespace = p_namespace AND oldest.kind = p_kind AND oldest.at_ms < p_now_ms - c_min_entry_age_ms
            AND oldest.name NOT IN (
                SELECT newest.name FROM "leaselib".board newest
                WHERE newest.namespace = p_namespace AND newest.kind = p_kind
                ORDER BY newest.at_ms DESC, newest.text DESC LIMIT p_keep)
        FOR UPDATE SKIP LOCKED));
EXCEPTION WHEN serialization_failure THEN
    NULL;  -- The entries were trimmed after the caller's transaction took its snapshot.
END
$$;
CREATE FUNCTION leaselib.trim_history_9(request leaselib.claim_request_8, snapshot leaselib.claim_snapshot_8) RETURNS void
    LANGUAGE plpgsql
    AS $$
DECLARE
    c_late_tolerance_ms CONSTANT bigint := 10000;
    c_trim_margin_ms CONSTANT bigint := 60000;
    c_trim_batch CONSTANT bigint := 16;
    c_min_gap_ms CONSTANT bigint := 60000;
    v_before_ms CONSTANT bigint := snapshot.now_ms - request.keep_ms - c_late_tolerance_ms - c_trim_margin_ms;
    v_kept_failures CONSTANT bigint[] := "leaselib".kept_failures_8(request.history_size, snapshot.metadata);
    v_excess CONSTANT bigint := snapshot.kept - snapshot.running_count - request.history_size;
    v_limit CONSTANT bigint := least(c_trim_batch + cardinality(v_kept_failures), v_excess);
    v_last_success_ms CONSTANT bigint :=
        CASE WHEN request.history_size > 0 THEN "leaselib".last_success_9(request.namespace, request.job) END;
    v_slots bigint[];
BEGIN
    -- Match by ctid: matching by slot would make the planner read the job's whole history.
    WITH deleted AS (
        DELETE FROM "leaselib".runs r
        WHERE r.ctid = ANY (ARRAY(
            SELECT oldest.ctid FROM "leaselib".runs oldest
            WHERE oldest.namespace = request.namespace AND oldest.job = request.job
                AND oldest.status <> 'running' AND oldest.slot_ms < v_before_ms
            ORDER BY oldest.slot_ms LIMIT v_limit))
            AND r.slot_ms <> ALL (v_kept_failures) AND r.slot_ms IS DISTINCT FROM v_last_success_ms
        RETURNING r.slot_ms
    )
    SELECT array_agg(deleted.slot_ms ORDER BY deleted.slot_ms) INTO v_slots FROM deleted;
    IF v_slots IS NULL THEN
        RETURN;
    END IF;
    DELETE FROM "leaselib".run_inputs i
    WHERE i.namespace = request.namespace AND i.job = request.job
        AND i.slot_ms BETWEEN v_slots[1] AND v_slots[cardinality(v_slots)] AND i.slot_ms = ANY (v_slots);
    IF v_slots[1] > snapshot.floor_ms AND v_slots[cardinality(v_slots)] <= snapshot.floor_ms + c_min_gap_ms THEN
        -- The slots continue the last range, so raising the watermark is enough.
        UPDATE "leaselib".jobs j
        SET kept = j.kept - cardinality(v_slots), floor_ms = v_slots[cardinality(v_slots)]
        WHERE j.namespace = request.namespace AND j.job = request.job;
    ELSE
        PERFORM "leaselib".record_trimmed_8(
            request.namespace, request.job, "leaselib".trimmed_ranges_8(snapshot.metadata, snapshot.floor_ms), v_slots);
    END IF;
END
$$;
CREATE FUNCTION leaselib.trimmed_ranges_8(p_metadata jsonb, p_floor_ms bigint) RETURNS bigint[]
    LANGUAGE plpgsql IMMUTABLE
    AS $$
DECLARE
    c_min_time_ms CONSTANT bigint := -62135596800000;
    v_ranges bigint[] := ARRAY(SELECT bound::bigint FROM jsonb_array_elements_text(p_metadata -> 'ran') AS bound);
BEGIN
    IF v_ranges = '{}' AND p_floor_ms IS NOT NULL THEN
        v_ranges := ARRAY[c_min_time_ms, p_floor_ms];
    ELSIF p_floor_ms > v_ranges[cardinality(v_ranges)] THEN
        v_ranges[cardinality(v_ranges)] := p_floor_ms;
    END IF;
    RETURN v_ranges;
END
$$;
CREATE FUNCTION leaselib.try_store_metadata_8(request leaselib.claim_request_8, snapshot leaselib.claim_snapshot_8, p_metadata jsonb) RETURNS boolean
    LANGUAGE plpgsql
    AS $$
BEGIN
    PERFORM FROM "leaselib".jobs j
    WHERE j.namespace = request.namespace AND j.job = request.job
        AND j.fence = snapshot.fence AND j.notes = snapshot.metadata
    FOR NO KEY UPDATE SKIP LOCKED;
    IF FOUND THEN
        UPDATE "leaselib".jobs j SET notes = p_metadata WHERE j.namespace = request.namespace AND j.job = request.job;
        RETURN true;
    END IF;
    RETURN EXISTS (
        SELECT FROM "leaselib".jobs j
        WHERE j.namespace = request.namespace AND j.job = request.job
            AND j.fence = snapshot.fence AND j.notes = snapshot.metadata);
END
$$;
CREATE FUNCTION leaselib.update_metadata_8(p_namespace text, p_job text, p_changes jsonb, p_expected jsonb) RETURNS boolean
    LANGUAGE plpgsql
    AS $$
DECLARE
    v_removed_keys CONSTANT text[] := ARRAY(SELECT key FROM jsonb_each(p_changes) WHERE value = 'null');
BEGIN
    IF "leaselib".has_expected_values_8('{}', p_expected) THEN
        INSERT INTO "leaselib".jobs AS j (namespace, job, fence, kept, notes)
        VALUES (p_namespace, p_job, 0, 0, p_changes - v_removed_keys)
        ON CONFLICT (namespace, job) DO UPDATE SET notes = (j.notes || p_changes) - v_removed_keys
        WHERE "leaselib".has_expected_values_8(j.notes, p_expected);
    ELSE
        UPDATE "leaselib".jobs j SET notes = (j.notes || p_changes) - v_removed_keys
        WHERE j.namespace = p_namespace AND j.job = p_job AND "leaselib".has_expected_values_8(j.notes, p_expected);
    END IF;
    RETURN FOUND;
END
$$;
CREATE FUNCTION leaselib.wait_for_job_9(p_namespace text, p_job text, p_wait_ms integer) RETURNS void
    LANGUAGE plpgsql
    AS $$
BEGIN
    PERFORM set_config('lock_timeout', p_wait_ms::text, true);
    PERFORM FROM "leaselib".jobs j WHERE j.namespace = p_namespace AND j.job = p_job FOR NO KEY UPDATE;
    IF FOUND THEN
        PERFORM FROM "leaselib".runs r WHERE r.namespace = p_namespace AND r.job = p_job AND r.status = 'running'
        FOR NO KEY UPDATE;
    END IF;
EXCEPTION WHEN lock_not_available THEN
    NULL;  -- The request may not need these locks. If it does, it reports the error itself.
END
$$;
CREATE FUNCTION leaselib.was_lost_9(p_slot_ms bigint, p_metadata jsonb, p_horizon_ms bigint) RETURNS boolean
    LANGUAGE plpgsql IMMUTABLE
    AS $$
BEGIN
    RETURN ((p_metadata -> 'due')::bigint <= p_slot_ms) IS NOT TRUE AND EXISTS (
        SELECT FROM jsonb_array_elements(p_metadata -> 'lost') AS entry
        WHERE p_slot_ms BETWEEN (entry -> 0)::bigint AND (entry -> 1)::bigint AND (entry -> 1)::bigint <= p_horizon_ms);
END
$$;
CREATE FUNCTION leaselib.was_refused_as_overlap_8(p_slot_ms bigint, snapshot leaselib.claim_snapshot_8) RETURNS boolean
    LANGUAGE plpgsql IMMUTABLE
    AS $$
DECLARE
    v_skip CONSTANT jsonb := "leaselib".current_skip_8(snapshot.metadata, snapshot.horizon_ms);
BEGIN
    RETURN v_skip ->> 1 = 'overlap' AND p_slot_ms <= (v_skip -> 0)::bigint;
END
$$;
CREATE TABLE leaselib.board (
    namespace text NOT NULL COLLATE pg_catalog."C",
    kind text NOT NULL COLLATE pg_catalog."C",
    name text NOT NULL COLLATE pg_catalog."C",
    at_ms bigint NOT NULL,
    text text NOT NULL COLLATE pg_catalog."C"
);
CREATE TABLE leaselib.namespaces (
    namespace text NOT NULL COLLATE pg_catalog."C",
    epoch text NOT NULL
);
CREATE TABLE leaselib.run_inputs (
    namespace text NOT NULL COLLATE pg_catalog."C",
    job text NOT NULL COLLATE pg_catalog."C",
    slot_ms bigint NOT NULL,
    run_input text NOT NULL COLLATE pg_catalog."C"
);
CREATE TABLE leaselib.schema_version (
    one boolean DEFAULT true NOT NULL,
    version integer NOT NULL,
    serves integer[] NOT NULL,
    CONSTRAINT schema_version_one_check CHECK (one)
);
INSERT INTO leaselib.board VALUES ('default', 'marks', 'dc7e25f1d3a1378419ff18ea0987c439', 1799551070777, '1');
INSERT INTO leaselib.board VALUES ('default', 'acts', '1c4bf74c950b3594', 1799551070819, '{"job": "launch", "verb": "reschedule", "by": "api-4", "why": "", "slot_ms": 4102444800000, "schedule": "at 2027-01-10T03:17:50.815Z", "previous": "at 2100-01-01T00:00:00Z", "application": true}');
INSERT INTO leaselib.board VALUES ('default', 'application-acts', '1c4bf74c950b3594', 1799551070819, '{"job": "launch", "verb": "reschedule", "by": "api-4", "why": "", "slot_ms": 4102444800000, "schedule": "at 2027-01-10T03:17:50.815Z", "previous": "at 2100-01-01T00:00:00Z", "application": true}');
INSERT INTO leaselib.board VALUES ('default', 'instances', '1799551070753 api-4', 1799551070822, '{"name": "api-4", "version": "2.2.0", "workers": 6, "since": 1799551070753, "ended": true, "group": "60fd074894798d3e", "job_count": 2, "registering": true, "busy": 0, "attended": {"": 1799551070768}}');
INSERT INTO leaselib.board VALUES ('default', 'unsent-alerts', 'causes', 1799551070828, '{"kind": "failed", "topic": "sync", "subject": "subject", "summary": "summary", "advice": "", "rerun_advice": "", "traceback": "", "runner": "", "since_ms": 0, "jobs": [], "program": "", "losses": ["sync failed (KeyError)"]}');
INSERT INTO leaselib.board VALUES ('default', 'acts', '0d369d5396a8a655', 1799551070890, '{"job": "typed result", "verb": "reschedule", "by": "api-6", "why": "", "schedule": "at 2027-01-10T03:17:50.872Z", "previous": "at 2100-01-01T00:00:00Z", "application": true}');
INSERT INTO leaselib.board VALUES ('default', 'application-acts', '0d369d5396a8a655', 1799551070890, '{"job": "typed result", "verb": "reschedule", "by": "api-6", "why": "", "schedule": "at 2027-01-10T03:17:50.872Z", "previous": "at 2100-01-01T00:00:00Z", "application": true}');
INSERT INTO leaselib.board VALUES ('default', 'acts', 'b434b7dd7c3fd7cb', 1799551071130, '{"job": "large result", "verb": "reschedule", "by": "api-6", "why": "", "schedule": "at 2027-01-10T03:17:51.127Z", "previous": "at 2100-01-01T00:00:00Z", "application": true}');
INSERT INTO leaselib.board VALUES ('default', 'application-acts', 'b434b7dd7c3fd7cb', 1799551071130, '{"job": "large result", "verb": "reschedule", "by": "api-6", "why": "", "schedule": "at 2027-01-10T03:17:51.127Z", "previous": "at 2100-01-01T00:00:00Z", "application": true}');
INSERT INTO leaselib.board VALUES ('default', 'acts', 'b81802cc26042217', 1799551071256, '{"job": "discarded", "verb": "reschedule", "by": "api-6", "why": "", "schedule": "at 2027-01-10T03:17:51.252Z", "previous": "at 2100-01-01T00:00:00Z", "application": true}');
INSERT INTO leaselib.board VALUES ('default', 'application-acts', 'b81802cc26042217', 1799551071256, '{"job": "discarded", "verb": "reschedule", "by": "api-6", "why": "", "schedule": "at 2027-01-10T03:17:51.252Z", "previous": "at 2100-01-01T00:00:00Z", "application": true}');
INSERT INTO leaselib.board VALUES ('default', 'marks', '1fa2aa1165703aa9922e28ea607c58d0', 1799551071313, '2');
INSERT INTO leaselib.board VALUES ('default', 'acts', 'd4b5ec83d681c74c', 1799551071381, '{"job": "self-withdrawn", "verb": "reschedule", "by": "api-6", "why": "", "schedule": "at 2027-01-10T03:17:51.378Z", "previous": "at 2100-01-01T00:00:00Z", "application": true}');
INSERT INTO leaselib.board VALUES ('default', 'application-acts', 'd4b5ec83d681c74c', 1799551071381, '{"job": "self-withdrawn", "verb": "reschedule", "by": "api-6", "why": "", "schedule": "at 2027-01-10T03:17:51.378Z", "previous": "at 2100-01-01T00:00:00Z", "application": true}');
INSERT INTO leaselib.board VALUES ('default', 'acts', '60078e33f760b3d2', 1799551071436, '{"job": "self-withdrawn", "verb": "cancel", "by": "api-6", "why": "", "slot_ms": 1799551071378, "application": true}');
INSERT INTO leaselib.board VALUES ('default', 'tallies', '3eca68f3dcf02b0968d160624cd30aa7', 1799551071500, '{"quote":{"successes":{"5998503":[4,1,0,1,0,0,0,0,0,0,0,0,0,1]},"failures":{},"backlog":{}}}');
INSERT INTO leaselib.board VALUES ('default', 'instances', '1799551070839 api-6', 1799551071500, '{"name": "api-6", "version": "2.2.0", "workers": 6, "since": 1799551070839, "ended": true, "group": "4f53cda18c2baa0c", "job_count": 0, "handlers": ["quote"], "busy": 0, "attended": {"": 1799551070869, "quote": 1799551070869}, "options": {"quote": {"jitter_ms": 0}}, "succeeded": {"quote": 1799551071437}, "shared_limits": {"quote": [2, "100/s", false, false]}}');
INSERT INTO leaselib.board VALUES ('default', 'acts', '2ca2a489d66612aa', 1799551071530, '{"job": "*", "verb": "pause", "by": "ben", "why": ""}');
INSERT INTO leaselib.board VALUES ('default', 'operator-acts', '2ca2a489d66612aa', 1799551071530, '{"job": "*", "verb": "pause", "by": "ben", "why": ""}');
INSERT INTO leaselib.board VALUES ('default', 'unsent-alerts', 'losses', 1799551072976, '{"kind": "skip", "topic": "lost", "subject": "subject", "summary": "summary", "advice": "", "rerun_advice": "", "traceback": "", "runner": "", "since_ms": 0, "jobs": [], "program": "digest", "losses": ["missed invoice"]}');
INSERT INTO leaselib.board VALUES ('default', 'acts', '2dfd28d24124044c', 1799551071566, '{"job": "*", "verb": "resume", "by": "ben", "why": ""}');
INSERT INTO leaselib.board VALUES ('default', 'operator-acts', '2dfd28d24124044c', 1799551071566, '{"job": "*", "verb": "resume", "by": "ben", "why": ""}');
INSERT INTO leaselib.board VALUES ('default', 'acts', 'eb0fed410ef0f950', 1799551071597, '{"job": "*", "verb": "pause", "by": "ann", "why": "", "application": true}');
INSERT INTO leaselib.board VALUES ('default', 'application-acts', 'eb0fed410ef0f950', 1799551071597, '{"job": "*", "verb": "pause", "by": "ann", "why": "", "application": true}');
INSERT INTO leaselib.board VALUES ('default', 'handler-pauses', '(all jobs)', 1799551071599, '[null, 1799551071596, "ann", ""]');
INSERT INTO leaselib.board VALUES ('default', 'handler-pauses', '(all jobs) adff9353325b9303', 1799551071664, '{"at_ms": 1799551071657, "job": "released", "handler": "mail", "prefix": ""}');
INSERT INTO leaselib.board VALUES ('default', 'acts', 'dd27847165a90962', 1799551071665, '{"job": "released", "verb": "resume", "by": "ann", "why": "", "application": true}');
INSERT INTO leaselib.board VALUES ('default', 'application-acts', 'dd27847165a90962', 1799551071665, '{"job": "released", "verb": "resume", "by": "ann", "why": "", "application": true}');
INSERT INTO leaselib.board VALUES ('default', 'handler-pauses', 'remind', 1799551072970, '[null, 5000, "ann", "L\u00e4ufer \u2713 \u6f22\u5b57 {a}:b/''x''"]');
INSERT INTO leaselib.board VALUES ('default', 'instances', '1799551072971 api-1', 1799551072975, '{"name": "api-1", "version": "1", "workers": 2, "since": 1799551072971, "hung": [["invoice", 3000]]}');
INSERT INTO leaselib.board VALUES ('default', 'unsent-alerts', 'key', 1799551072976, '{"kind": "failure", "topic": "invoice", "subject": "subject", "summary": "summary", "advice": "", "rerun_advice": "", "traceback": "", "runner": "", "since_ms": 3000, "jobs": ["invoice"], "program": "", "losses": []}');
INSERT INTO leaselib.board VALUES ('default', 'forms', 'digest', 1799551072977, '-');
INSERT INTO leaselib.board VALUES ('default', 'instances', '4000 api-3', 1799551072981, '{"name": "api-3", "version": "1", "workers": 2, "since": 4000, "options": {"export": {"overlap": "allow", "max_runtime_ms": 9000}}}');
INSERT INTO leaselib.board VALUES ('default', 'handler-pauses', '(all jobs) restore', 1799551072986, '{"stage": "unreviewed", "since_ms": 2000, "unknown_until_ms": 3000}');
INSERT INTO leaselib.board VALUES ('default', 'searched', 'restore', 1799551072986, 'reported');
INSERT INTO leaselib.board VALUES ('default', 'unsent-alerts', 'review', 1799551072991, '{"kind": "review", "topic": "restore", "subject": "subject", "summary": "", "advice": "", "rerun_advice": "", "traceback": "", "runner": "", "since_ms": 0, "jobs": [], "program": "", "losses": []}');
INSERT INTO leaselib.board VALUES ('default', 'instances', '4000 api-5', 1799551072992, '{"name": "api-5", "version": "1", "workers": 2, "since": 4000, "group": "group", "succeeded": {"notify": 500}, "failed_tries": {"notify": [[1000, "notify:8"]]}}');
INSERT INTO leaselib.board VALUES ('default', 'searched', 'failing 6cd6f41455d78245', 1799551072992, 'reported');
INSERT INTO leaselib.board VALUES ('default', 'unsent-alerts', 'failing', 1799551072996, '{"kind": "failing", "topic": "notify", "subject": "subject", "summary": "", "advice": "", "rerun_advice": "", "traceback": "", "runner": "", "since_ms": 0, "jobs": [], "program": "", "losses": []}');
INSERT INTO leaselib.board VALUES ('default', 'handler-pauses', '(all jobs) unfinished', 1799551072997, '["pause", [null, 1799551071596, "ann", ""]]');
INSERT INTO leaselib.board VALUES ('default', 'plans', '1000-a', 1799551072999, '[{"handler": "remind"}, "handler remind", {"remind:7": [3, 3000]}, "", false]');
INSERT INTO leaselib.board VALUES ('default', 'repairs', '1000-a', 1799551073000, '[{"handler": "remind"}, "handler remind", {"remind:7": [3, 3000]}, "", false]');
INSERT INTO leaselib.board VALUES ('default', 'searched', 'sweep requested', 1799551073001, '1');
INSERT INTO leaselib.board VALUES ('default', 'searched', 'sweep', 1799551073001, '{"seen": 1000, "after": "held", "finished": false}');
INSERT INTO leaselib.job_indexes VALUES ('default', 'all', 0, 'unstorable');
INSERT INTO leaselib.job_indexes VALUES ('default', 'code', 0, 'unstorable');
INSERT INTO leaselib.job_indexes VALUES ('default', 'all', 0, 'launch');
INSERT INTO leaselib.job_indexes VALUES ('default', 'code', 0, 'launch');
INSERT INTO leaselib.job_indexes VALUES ('default', 'all', 0, 'typed result');
INSERT INTO leaselib.job_indexes VALUES ('default', 'expires', 4799551071030, 'typed result');
INSERT INTO leaselib.job_indexes VALUES ('default', 'all', 0, 'large result');
INSERT INTO leaselib.job_indexes VALUES ('default', 'expires', 4799551071210, 'large result');
INSERT INTO leaselib.job_indexes VALUES ('default', 'all', 0, 'discarded');
INSERT INTO leaselib.job_indexes VALUES ('default', 'expires', 4799551071313, 'discarded');
INSERT INTO leaselib.job_indexes VALUES ('default', 'all', 0, 'self-withdrawn');
INSERT INTO leaselib.job_indexes VALUES ('default', 'expires', 4799551071420, 'self-withdrawn');
INSERT INTO leaselib.job_indexes VALUES ('default', 'expires', 1799637471494, 'turn:6327245c3a45d3d9');
INSERT INTO leaselib.job_indexes VALUES ('default', 'all', 0, 'typed checkpoint');
INSERT INTO leaselib.job_indexes VALUES ('default', 'code', 0, 'typed checkpoint');
INSERT INTO leaselib.job_indexes VALUES ('default', 'all', 0, 'delayed');
INSERT INTO leaselib.job_indexes VALUES ('default', 'paused', 253402300800000, 'delayed');
INSERT INTO leaselib.job_indexes VALUES ('default', 'paused', 253402300800000, 'launch');
INSERT INTO leaselib.job_indexes VALUES ('default', 'paused', 253402300800000, 'typed checkpoint');
INSERT INTO leaselib.job_indexes VALUES ('default', 'paused', 253402300800000, 'unstorable');
INSERT INTO leaselib.job_indexes VALUES ('default', 'all', 0, 'held');
INSERT INTO leaselib.job_indexes VALUES ('default', 'due:mail', 4102444800000, 'held');
INSERT INTO leaselib.job_indexes VALUES ('default', 'overdue', 4102444875000, 'held');
INSERT INTO leaselib.job_indexes VALUES ('default', 'all', 0, 'released');
INSERT INTO leaselib.job_indexes VALUES ('default', 'due:mail', 4102444800000, 'released');
INSERT INTO leaselib.job_indexes VALUES ('default', 'overdue', 4102444875000, 'released');
INSERT INTO leaselib.job_indexes VALUES ('default', 'all', 0, 'report');
INSERT INTO leaselib.job_indexes VALUES ('default', 'code', 0, 'report');
INSERT INTO leaselib.job_indexes VALUES ('default', 'failed', 0, 'report');
INSERT INTO leaselib.job_indexes VALUES ('default', 'all', 0, 'Läufer ✓ 漢字 {a}:b/''x''');
INSERT INTO leaselib.job_indexes VALUES ('default', 'code', 0, 'Läufer ✓ 漢字 {a}:b/''x''');
INSERT INTO leaselib.job_indexes VALUES ('default', 'failed', 0, 'Läufer ✓ 漢字 {a}:b/''x''');
INSERT INTO leaselib.job_indexes VALUES ('default', 'all', 0, 'nnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnn');
INSERT INTO leaselib.job_indexes VALUES ('default', 'code', 0, 'nnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnn');
INSERT INTO leaselib.job_indexes VALUES ('default', 'failed', 0, 'nnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnn');
INSERT INTO leaselib.job_indexes VALUES ('default', 'all', 0, 'lives');
INSERT INTO leaselib.job_indexes VALUES ('default', 'code', 0, 'lives');
INSERT INTO leaselib.job_indexes VALUES ('default', 'all', 0, 'handed over');
INSERT INTO leaselib.job_indexes VALUES ('default', 'code', 0, 'handed over');
INSERT INTO leaselib.job_indexes VALUES ('default', 'all', 0, 'died');
INSERT INTO leaselib.job_indexes VALUES ('default', 'code', 0, 'died');
INSERT INTO leaselib.job_indexes VALUES ('default', 'failed', 0, 'died');
INSERT INTO leaselib.job_indexes VALUES ('default', 'all', 0, 'dead');
INSERT INTO leaselib.job_indexes VALUES ('default', 'code', 0, 'dead');
INSERT INTO leaselib.job_indexes VALUES ('default', 'all', 0, 'superseded');
INSERT INTO leaselib.job_indexes VALUES ('default', 'code', 0, 'superseded');
INSERT INTO leaselib.job_indexes VALUES ('default', 'all', 0, 'purged');
INSERT INTO leaselib.job_indexes VALUES ('default', 'code', 0, 'purged');
INSERT INTO leaselib.job_indexes VALUES ('default', 'all', 0, 'remind:7');
INSERT INTO leaselib.job_indexes VALUES ('default', 'due:remind', 4102444800000, 'remind:7');
INSERT INTO leaselib.job_indexes VALUES ('default', 'overdue', 4102444875000, 'remind:7');
INSERT INTO leaselib.job_indexes VALUES ('default', 'requested', 0, 'remind:7');
INSERT INTO leaselib.job_indexes VALUES ('default', 'lost', 4000, 'remind:7');
INSERT INTO leaselib.job_indexes VALUES ('default', 'all', 0, 'invoice');
INSERT INTO leaselib.job_indexes VALUES ('default', 'code', 0, 'invoice');
INSERT INTO leaselib.job_indexes VALUES ('default', 'lost', 5000, 'invoice');
INSERT INTO leaselib.job_indexes VALUES ('default', 'all', 0, 'notify:8');
INSERT INTO leaselib.job_indexes VALUES ('default', 'due:notify', 181000, 'notify:8');
INSERT INTO leaselib.job_indexes VALUES ('default', 'overdue', 1799551327976, 'notify:8');
INSERT INTO leaselib.job_indexes VALUES ('default', 'all', 0, 'export:395eea68bc9dcd9fb6f9bb5555a25dd3');
INSERT INTO leaselib.job_indexes VALUES ('default', 'due:export', 2114911072978, 'export:395eea68bc9dcd9fb6f9bb5555a25dd3');
INSERT INTO leaselib.job_indexes VALUES ('default', 'overdue', 2114911147978, 'export:395eea68bc9dcd9fb6f9bb5555a25dd3');
INSERT INTO leaselib.job_indexes VALUES ('default', 'all', 0, 'withdrawn');
INSERT INTO leaselib.job_indexes VALUES ('default', 'due:charge', 4102444800000, 'withdrawn');
INSERT INTO leaselib.job_indexes VALUES ('default', 'overdue', 4102444875000, 'withdrawn');
INSERT INTO leaselib.job_indexes VALUES ('default', 'all', 0, 'moved');
INSERT INTO leaselib.job_indexes VALUES ('default', 'due:charge', 4102444800000, 'moved');
INSERT INTO leaselib.job_indexes VALUES ('default', 'overdue', 4102444875000, 'moved');
INSERT INTO leaselib.job_indexes VALUES ('default', 'all', 0, 'in doubt');
INSERT INTO leaselib.jobs VALUES ('default', 'discarded', 1799551071313, NULL, 1, '{"keep": 300000, "early": [4102444800000, 1799551071252], "since": 1799551071252, "stored": "{\"handler\":\"quote\",\"kwargs\":{},\"options\":{\"jitter\":0.0},\"schedule\":\"at 2027-01-10T03:17:51.252Z\"}", "expires": 4799551071313, "handler": "quote", "version": "f853f1d7701dbef", "retention": 3000000000000, "overdue_after": 75000}');
INSERT INTO leaselib.jobs VALUES ('default', 'typed result', 1799551071030, NULL, 1, '{"keep": 300000, "early": [4102444800000, 1799551070872], "since": 1799551070872, "stored": "{\"handler\":\"quote\",\"kwargs\":{},\"options\":{\"jitter\":0.0},\"schedule\":\"at 2027-01-10T03:17:50.872Z\"}", "expires": 4799551071030, "handler": "quote", "version": "b567a7654850d51", "retention": 3000000000000, "overdue_after": 75000}');
INSERT INTO leaselib.jobs VALUES ('default', 'large result', 1799551071210, NULL, 1, '{"keep": 300000, "early": [4102444800000, 1799551071127], "since": 1799551071127, "stored": "{\"handler\":\"quote\",\"kwargs\":{},\"options\":{\"jitter\":0.0},\"schedule\":\"at 2027-01-10T03:17:51.127Z\"}", "expires": 4799551071210, "handler": "quote", "version": "30b2ebfc84a350c", "retention": 3000000000000, "overdue_after": 75000}');
INSERT INTO leaselib.jobs VALUES ('default', 'self-withdrawn', 1799551071420, NULL, 1, '{"keep": 300000, "early": [4102444800000, 1799551071378], "since": 1799551071378, "stored": "{\"handler\":\"quote\",\"kwargs\":{},\"options\":{\"jitter\":0.0},\"schedule\":\"at 2027-01-10T03:17:51.378Z\"}", "expires": 4799551071420, "handler": "quote", "version": "672a3bbfd69a0b0", "retention": 3000000000000, "withdrawn": 1799551071378, "overdue_after": 75000, "self_withdrawn": 1799551071378}');
INSERT INTO leaselib.jobs VALUES ('default', 'turn:6327245c3a45d3d9', 0, NULL, 0, '{"turn": "[\"d434097a380fe5adc589ac4d8d4785ad\", 2, 0, 1799551071475, [], [0, 0, 0, 0, 0, 0]]", "expires": 1799637471494, "removed": 1799551071494}');
INSERT INTO leaselib.jobs VALUES ('default', 'launch', 0, NULL, 0, '{"paused": [null, 1799551071596, "ann", ""], "schedule": ["at 2027-01-10T03:17:50.815Z", 1799551070816, "api-4", ""], "overrides": "at 2100-01-01T00:00:00Z", "bulk_pause": [1799551071596], "delayed_from": [1799551071596, 1799551071596], "delayed_until": 1799551071578}');
INSERT INTO leaselib.jobs VALUES ('default', 'unstorable', 1799551070780, NULL, 1, '{"keep": 300000, "paused": [null, 1799551071596, "ann", ""], "bulk_pause": [1799551071596], "delayed_from": [1799551071596, 1799551071596], "delayed_until": 1799551071578}');
INSERT INTO leaselib.jobs VALUES ('default', 'delayed', 0, NULL, 0, '{"due": 4102444800000, "since": 1799551071526, "paused": [null, 1799551071596, "ann", ""], "stored": "{\"handler\":\"digest\",\"kwargs\":{},\"options\":{},\"schedule\":\"every 1 d from 2100-01-01T00:00:00Z\"}", "handler": "digest", "version": "d0ad9fcc9436ee0", "retention": 604800000, "bulk_pause": [1799551071596], "delayed_from": [1799551071596, 1799551071596], "delayed_until": 1799551071578, "overdue_after": 75000}');
INSERT INTO leaselib.jobs VALUES ('default', 'typed checkpoint', 1799551071511, NULL, 1, '{"keep": 60000, "paused": [null, 1799551071596, "ann", ""], "bulk_pause": [1799551071596], "delayed_from": [1799551071596, 1799551071596], "delayed_until": 1799551071578}');
INSERT INTO leaselib.jobs VALUES ('default', 'held', 0, NULL, 0, '{"due": 4102444800000, "since": 1799551071648, "stored": "{\"handler\":\"mail\",\"kwargs\":{},\"options\":{},\"schedule\":\"at 2100-01-01T00:00:00Z\",\"tz\":\"Asia/Tokyo\"}", "handler": "mail", "version": "f18cb6803861db7", "retention": 604800000, "overdue_after": 75000}');
INSERT INTO leaselib.jobs VALUES ('default', 'released', 0, NULL, 0, '{"due": 4102444800000, "since": 1799551071650, "stored": "{\"handler\":\"mail\",\"kwargs\":{},\"options\":{},\"schedule\":\"at 2100-01-01T00:00:00Z\",\"tz\":\"Asia/Tokyo\"}", "handler": "mail", "version": "cb69660f0a4f280", "retention": 604800000, "overdue_after": 75000}');
INSERT INTO leaselib.jobs VALUES ('default', 'report', 1799551071681, NULL, 2, '{"keep": 9999000, "failed": true, "failures": [1799550271000]}');
INSERT INTO leaselib.jobs VALUES ('default', 'Läufer ✓ 漢字 {a}:b/''x''', 1799551071708, NULL, 2, '{"keep": 9999000, "failed": true, "failures": [1799550271000]}');
INSERT INTO leaselib.jobs VALUES ('default', 'nnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnn', 1799551071725, NULL, 2, '{"keep": 9999000, "failed": true, "failures": [1799550271000]}');
INSERT INTO leaselib.jobs VALUES ('default', 'lives', 1799551071743, NULL, 1, '{"keep": 9999000}');
INSERT INTO leaselib.jobs VALUES ('default', 'handed over', 1799551071756, NULL, 1, '{"keep": 9999000}');
INSERT INTO leaselib.jobs VALUES ('default', 'died', 1799551071788, NULL, 1, '{"keep": 9999000, "failed": true, "failures": [1799550571000]}');
INSERT INTO leaselib.jobs VALUES ('default', 'dead', 1799551071811, NULL, 1, '{"keep": 9999000}');
INSERT INTO leaselib.jobs VALUES ('default', 'superseded', 1799551071828, NULL, 2, '{"keep": 9999000, "failures": [1799550771000]}');
INSERT INTO leaselib.jobs VALUES ('default', 'purged', 1799551072956, 1799551070000, 1, '{"ran": [-62135596800000, 1799550972000, 1799550972000, 1799551070000], "keep": 9999000}');
INSERT INTO leaselib.jobs VALUES ('default', 'remind:7', 0, NULL, 0, '{"due": 4102444800000, "lost": [[1000, 3000, "busy", 3, "every 1 s"]], "since": 1799551072966, "stored": "{\"handler\":\"remind\",\"kwargs\":{\"text\":\"L\\u00e4ufer \\u2713 \\u6f22\\u5b57 {a}:b/''x''\"},\"options\":{},\"schedule\":\"at 2100-01-01T00:00:00Z\"}", "handler": "remind", "lost_at": 4000, "version": "0afd05e35e3e40d", "request:a": [9000000000000, null, 1000], "retention": 604800000, "overdue_after": 75000}');
INSERT INTO leaselib.jobs VALUES ('default', 'invoice', 1799551072972, NULL, 1, '{"keep": 60000, "lost": [[1000, 3000, "failed", 3, "every 1 s"], [4000, 4000, "cancelled", 1]], "lost_at": 5000, "done_until": 2000}');
INSERT INTO leaselib.jobs VALUES ('default', 'notify:8', 0, NULL, 0, '{"due": 181000, "retry": [61000, 181000, 3, 5], "since": 1799551072976, "stored": "{\"handler\":\"notify\",\"kwargs\":{},\"options\":{},\"schedule\":\"at 1970-01-01T00:00:01Z\"}", "handler": "notify", "version": "36f476436d758c6", "retention": 604800000, "overdue_after": 1799551146976}');
INSERT INTO leaselib.jobs VALUES ('default', 'export:395eea68bc9dcd9fb6f9bb5555a25dd3', 0, NULL, 0, '{"due": 2114911072978, "since": 1799551072978, "stored": "{\"handler\":\"export\",\"kwargs\":{\"user\":42},\"options\":{},\"schedule\":\"at 2037-01-07T03:17:52.978Z\"}", "handler": "export", "version": "a1574d59388e938", "retention": 3600000, "overdue_after": 75000}');
INSERT INTO leaselib.jobs VALUES ('default', 'withdrawn', 0, NULL, 0, '{"due": 4102444800000, "since": 1799551072979, "stored": "{\"handler\":\"charge\",\"kwargs\":{\"price\":\"1.50\"},\"options\":{},\"schedule\":\"at 2100-01-01T00:00:00Z\",\"types\":{\"price\":\"decimal\"}}", "handler": "charge", "version": "df7fb90875187d1", "retention": 604800000, "withdrawn": 1000, "overdue_after": 75000}');
INSERT INTO leaselib.jobs VALUES ('default', 'moved', 0, NULL, 0, '{"due": 4102444800000, "moved": 1000, "since": 1799551072981, "stored": "{\"handler\":\"charge\",\"kwargs\":{\"price\":\"1.50\"},\"options\":{},\"schedule\":\"at 2100-01-01T00:00:00Z\",\"types\":{\"price\":\"decimal\"}}", "handler": "charge", "version": "99b8beea37d8d46", "retention": 604800000, "overdue_after": 75000}');
INSERT INTO leaselib.jobs VALUES ('default', 'in doubt', 0, NULL, 0, '{"doubt": "{\"since_ms\": 1799551072985, \"due_ms\": 4102444800000, \"slots\": [[1000, 1000, \"unfinished\", 1]], \"is_gone\": false, \"backup_ms\": null, \"checkpoint\": null, \"pause\": null}", "since": 1799551072982, "stored": "{\"handler\":\"charge\",\"kwargs\":{},\"options\":{},\"schedule\":\"at 2100-01-01T00:00:00Z\"}", "handler": "charge", "version": "5c9f99077b0919b", "retention": 604800000, "overdue_after": 75000}');
INSERT INTO leaselib.namespaces VALUES ('default', '1799551070033-dff6d1d608af4cfe885cdb7e250cd1dd');
INSERT INTO leaselib.run_inputs VALUES ('default', 'typed result', 1799551070872, '{"definition":"{\"handler\":\"quote\",\"kwargs\":{},\"options\":{\"jitter\":0.0},\"schedule\":\"at 2027-01-10T03:17:50.872Z\"}"}');
INSERT INTO leaselib.run_inputs VALUES ('default', 'large result', 1799551071127, '{"definition":"{\"handler\":\"quote\",\"kwargs\":{},\"options\":{\"jitter\":0.0},\"schedule\":\"at 2027-01-10T03:17:51.127Z\"}"}');
INSERT INTO leaselib.run_inputs VALUES ('default', 'discarded', 1799551071252, '{"definition":"{\"handler\":\"quote\",\"kwargs\":{},\"options\":{\"jitter\":0.0},\"schedule\":\"at 2027-01-10T03:17:51.252Z\"}"}');
INSERT INTO leaselib.run_inputs VALUES ('default', 'self-withdrawn', 1799551071378, '{"definition":"{\"handler\":\"quote\",\"kwargs\":{},\"options\":{\"jitter\":0.0},\"schedule\":\"at 2027-01-10T03:17:51.378Z\"}"}');
INSERT INTO leaselib.run_inputs VALUES ('default', 'invoice', 1799551072971, '{"extra":true}');
INSERT INTO leaselib.runs VALUES ('default', 'unstorable', 1799551070035, 'success', 1, 0, '7b66621b812a7561498d4583efc11dad', 'api-4', 1799551070780, 30000, 1799551100780, false, 'catch-up', 1799551070780, 1799551070800, NULL, '{"leaselib:payload":1,"result_error":"A result must be a JSON value, UUID, datetime, date, time, timedelta or Decimal: it has a value of type object. Convert it to a string."}', '[]');
INSERT INTO leaselib.runs VALUES ('default', 'typed result', 1799551070872, 'success', 1, 0, 'dcb6596232e156cab2922a1e965d7b1b', 'api-6', 1799551071030, 30000, 1799551101030, false, 'scheduled', 1799551071030, 1799551071049, NULL, '{"leaselib:payload":1,"value":["leaselib:typed","decimal","1.50"],"result_error":"It has over 16 KiB or a type that JSON lacks, and release 2.1 cannot read or export that."}', '[]');
INSERT INTO leaselib.runs VALUES ('default', 'large result', 1799551071127, 'success', 1, 0, '419fe29555a7d6f2a73a1217eff5b1a5', 'api-6', 1799551071210, 30000, 1799551101210, false, 'scheduled', 1799551071210, 1799551071216, NULL, '{"leaselib:payload":1,"value":"xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx","result_error":"It has over 16 KiB or a type that JSON lacks, and release 2.1 cannot read or export that."}', '[]');
INSERT INTO leaselib.runs VALUES ('default', 'discarded', 1799551071252, 'failed', 1, 0, 'e17883c835e4c1710d45e3484525cdb0', 'api-6', 1799551071313, 30000, 1799551101313, false, 'scheduled', 1799551071313, 1799551071324, 'KeyError: ''gone''', '{"leaselib:payload":1,"discarded":true,"traceback":"Traceback (most recent call last):\n  File \"tests/compat/make_sample.py\", line 192, in quote\n    raise KeyError(\"gone\")\nKeyError: ''gone''","error_class":"builtins.KeyError"}', '[]');
INSERT INTO leaselib.runs VALUES ('default', 'self-withdrawn', 1799551071378, 'success', 1, 0, '08e3322a0ea71ab5a342ccb7f9469f4e', 'api-6', 1799551071420, 30000, 1799551101420, false, 'scheduled', 1799551071420, 1799551071438, NULL, '{"leaselib:payload":1,"value":["leaselib:typed","decimal","1.50"],"result_error":"It has over 16 KiB or a type that JSON lacks, and release 2.1 cannot read or export that."}', '[]');
INSERT INTO leaselib.runs VALUES ('default', 'typed checkpoint', 1799551071508, 'running', 1, 1, 'token', 'api-6', 1799551071511, 30000, 1799551071524, true, 'scheduled', 1799551071511, NULL, NULL, '["leaselib:typed",{"total":"decimal"},{"total":"1.50"}]', '[]');
INSERT INTO leaselib.runs VALUES ('default', 'report', 1799550171000, 'success', 1, 0, 'report-900-1', 'api-1', 1799551071672, 30000, 1799551101672, false, 'scheduled', 1799551071672, 1799551071680, NULL, NULL, '[]');
INSERT INTO leaselib.runs VALUES ('default', 'report', 1799550271000, 'failed', 1, 0, 'report-800-1', 'api-1', 1799551071681, 30000, 1799551101681, false, 'catch-up', 1799551071681, 1799551071692, 'ValueError: Läufer ✓ 漢字 {a}:b/''x''
second line	"quoted"', NULL, '[]');
INSERT INTO leaselib.runs VALUES ('default', 'Läufer ✓ 漢字 {a}:b/''x''', 1799550171000, 'success', 1, 0, 'Läufer ✓ -900-1', 'api-1', 1799551071696, 30000, 1799551101696, false, 'scheduled', 1799551071696, 1799551071706, NULL, NULL, '[]');
INSERT INTO leaselib.runs VALUES ('default', 'Läufer ✓ 漢字 {a}:b/''x''', 1799550271000, 'failed', 1, 0, 'Läufer ✓ -800-1', 'api-1', 1799551071708, 30000, 1799551101708, false, 'catch-up', 1799551071708, 1799551071715, 'ValueError: Läufer ✓ 漢字 {a}:b/''x''
second line	"quoted"', NULL, '[]');
INSERT INTO leaselib.runs VALUES ('default', 'nnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnn', 1799550171000, 'success', 1, 0, 'nnnnnnnnn-900-1', 'api-1', 1799551071716, 30000, 1799551101716, false, 'scheduled', 1799551071716, 1799551071723, NULL, NULL, '[]');
INSERT INTO leaselib.runs VALUES ('default', 'nnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnn', 1799550271000, 'failed', 1, 0, 'nnnnnnnnn-800-1', 'api-1', 1799551071725, 30000, 1799551101725, false, 'catch-up', 1799551071725, 1799551071735, 'ValueError: Läufer ✓ 漢字 {a}:b/''x''
second line	"quoted"', NULL, '[]');
INSERT INTO leaselib.runs VALUES ('default', 'lives', 1799550371000, 'running', 1, 0, 'lives-700-1', 'api-1', 1799551071743, 3000000000000, 4799551071754, false, 'scheduled', 1799551071743, NULL, NULL, '{"page": 7, "names": ["L\u00e4ufer \u2713 \u6f22\u5b57 {a}:b/''x''", null, 1.5]}', '[]');
INSERT INTO leaselib.runs VALUES ('default', 'handed over', 1799550471000, 'running', 1, 1, 'handed ov-600-1', 'api-1', 1799551071756, 30000, 1799551071766, true, 'manual', 1799551071756, NULL, NULL, '[1, 2, 3]', '[]');
INSERT INTO leaselib.runs VALUES ('default', 'died', 1799550571000, 'interrupted', 3, 0, 'died-500-3', 'api-3', 1799551071788, 1, 1799551071789, false, 'takeover', 1799551071788, 1799551071797, 'max_attempts', NULL, '[[1, "api-1", 1799551071767, 1799551071768, "expired"], [2, "api-2", 1799551071775, 1799551071776, "expired"]]');
INSERT INTO leaselib.runs VALUES ('default', 'dead', 1799550671000, 'running', 1, 0, 'dead-400-1', 'api-1', 1799551071811, 1, 1799551071812, false, 'scheduled', 1799551071811, NULL, NULL, NULL, '[]');
INSERT INTO leaselib.runs VALUES ('default', 'superseded', 1799550771000, 'interrupted', 1, 0, 'supersede-300-1', 'api-1', 1799551071819, 1, 1799551071820, false, 'scheduled', 1799551071819, 1799551071828, 'superseded', NULL, '[]');
INSERT INTO leaselib.runs VALUES ('default', 'superseded', 1799550871000, 'success', 1, 0, 'supersede-200-1', 'api-1', 1799551071828, 30000, 1799551101828, false, 'scheduled', 1799551071828, 1799551071839, NULL, NULL, '[]');
INSERT INTO leaselib.runs VALUES ('default', 'purged', 1799551071000, 'success', 1, 0, 'purged-0-1', 'api-1', 1799551072956, 30000, 1799551102956, false, 'scheduled', 1799551072956, 1799551072963, NULL, NULL, '[]');
INSERT INTO leaselib.runs VALUES ('default', 'invoice', 1799551072971, 'success', 1, 0, 'token', 'api-1', 1799551072972, 30000, 1799551102972, false, 'manual', 1799551072972, 1799551072974, NULL, NULL, '[]');
INSERT INTO leaselib.schema_version VALUES (true, 11, '{11}');
ALTER TABLE ONLY leaselib.board
    ADD CONSTRAINT board_pkey PRIMARY KEY (namespace, kind, name);
ALTER TABLE ONLY leaselib.job_indexes
    ADD CONSTRAINT job_indexes_pkey PRIMARY KEY (namespace, index_key, time_ms, job);
ALTER TABLE ONLY leaselib.jobs
    ADD CONSTRAINT jobs_pkey PRIMARY KEY (namespace, job);
ALTER TABLE ONLY leaselib.namespaces
    ADD CONSTRAINT namespaces_pkey PRIMARY KEY (namespace);
ALTER TABLE ONLY leaselib.run_inputs
    ADD CONSTRAINT run_inputs_pkey PRIMARY KEY (namespace, job, slot_ms);
ALTER TABLE ONLY leaselib.runs
    ADD CONSTRAINT runs_pkey PRIMARY KEY (namespace, job, slot_ms);
ALTER TABLE ONLY leaselib.schema_version
    ADD CONSTRAINT schema_version_pkey PRIMARY KEY (one);
CREATE INDEX runs_running ON leaselib.runs USING btree (namespace, job, slot_ms) WHERE (status = 'running'::text);
CREATE TRIGGER clear_indexes AFTER TRUNCATE ON leaselib.jobs FOR EACH STATEMENT EXECUTE FUNCTION leaselib.index_added_or_deleted_job_8();
CREATE TRIGGER index_added_or_deleted_job AFTER INSERT OR DELETE ON leaselib.jobs FOR EACH ROW EXECUTE FUNCTION leaselib.index_added_or_deleted_job_8();
CREATE TRIGGER index_changed_job AFTER UPDATE OF notes, namespace, job ON leaselib.jobs FOR EACH ROW EXECUTE FUNCTION leaselib.index_changed_job_8();
