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
COMMENT ON SCHEMA leaselib IS 'leaselib: leases of scheduled jobs';
CREATE FUNCTION leaselib.claim_1(p_namespace text, p_job text, p_slot_ms bigint, p_token text, p_runner text, p_lease_ms bigint, p_max_attempts bigint, p_overlap text, p_max_late_ms bigint, p_keep_ms bigint, p_history_size bigint, p_reason text, p_takeover_of bigint, p_wait_ms bigint) RETURNS json
    LANGUAGE plpgsql
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET enable_seqscan TO 'off'
    AS $$
DECLARE
    c_late_tolerance_ms CONSTANT bigint := 10000;
    c_early_ms CONSTANT bigint := 1000;
    c_trim_margin_ms CONSTANT bigint := 60000;
    c_trim_batch CONSTANT bigint := 16;
    c_log_entries CONSTANT integer := 20;
    c_row_wait_ms CONSTANT bigint := 500;
    v_skip CONSTANT boolean := p_overlap = 'skip';
    v_outcome text;
    v_now_ms bigint;
    v_epoch text;
    v_wait_ms bigint := 0;
    v_interrupted bigint[] := '{}';
    v_answer "leaselib".runs;            -- the run that the answer carries
    v_setting text;
    v_job_is_new boolean := false;
    v_fence bigint;                    -- what is remembered of the job
    v_floor_ms bigint;
    v_kept bigint;
    v_run "leaselib".runs;               -- the run that is asked for
    v_others "leaselib".runs[];          -- every other running run of the job, oldest slot first
    v_other "leaselib".runs;
    v_live "leaselib".runs;              -- the newest of them that is alive
    v_doomed bigint[] := '{}';         -- the dead ones that a start of this run ends
    v_touch bigint[];                  -- slots of the rows that this claim may have to write
    v_tried bigint[] := '{}';          -- those that it tried to lock
    v_locked bigint[] := '{}';         -- those that it locked
    v_slot_ms bigint;
    v_newest_ms bigint;
    v_newer_started boolean;
    v_limit bigint;
    v_dropped bigint[] := '{}';        -- trimmed slots, oldest first
BEGIN
    v_setting := set_config('lock_timeout', p_wait_ms::text, true);
    IF current_setting('synchronous_commit') NOT IN ('on', 'remote_apply') THEN
        v_setting := set_config('synchronous_commit', 'on', true);
    END IF;
    -- Most claims find a run that is over or alive, and change nothing.
    SELECT r.* INTO v_run FROM "leaselib".runs r
    WHERE r.namespace = p_namespace AND r.job = p_job AND r.slot_ms = p_slot_ms;
    v_now_ms := floor(extract(epoch FROM clock_timestamp()) * 1000)::bigint;
    v_outcome := CASE
        WHEN v_run.slot_ms IS NULL THEN CASE WHEN p_takeover_of IS NOT NULL THEN 'gone' END
        WHEN v_run.status <> 'running' THEN 'finished'
        WHEN v_run.token <> p_token AND NOT v_run.released AND v_run.lease_end_ms > v_now_ms THEN 'running'
    END;
    IF v_outcome IS NOT NULL THEN
        SELECT n.epoch INTO v_epoch FROM "leaselib".namespaces n
        WHERE n.namespace = p_namespace AND NOT EXISTS (
            SELECT FROM "leaselib".runs r
            WHERE r.namespace = p_namespace AND r.job = p_job AND r.status = 'running'
                AND NOT r.released AND r.lease_end_ms > v_now_ms + r.lease_ms
        );
        IF FOUND THEN
            RETURN json_build_array(
                p_token, v_outcome, v_now_ms, v_epoch, 0, v_interrupted,
                CASE WHEN v_run.slot_ms IS NOT NULL THEN "leaselib".run_1(v_run) END
            );
        END IF;
    END IF;
    LOOP
        SELECT j.fence, j.floor_ms, j.kept, n.epoch INTO v_fence, v_floor_ms, v_kept, v_epoch
        FROM "leaselib".jobs j LEFT JOIN "leaselib".namespaces n ON n.namespace = p_namespace
        WHERE j.namespace = p_namespace AND j.job = p_job
        FOR NO KEY UPDATE OF j;
        EXIT WHEN FOUND;
        INSERT INTO "leaselib".jobs (namespace, job, fence, floor_ms, kept)
        VALUES (p_namespace, p_job, 0, NULL, 0) ON CONFLICT DO NOTHING;
        v_job_is_new := FOUND;
    END LOOP;
    LOOP
        SELECT ARRAY(
            SELECT r FROM "leaselib".runs r
            WHERE r.namespace = p_namespace AND r.job = p_job AND r.status = 'running' AND r.slot_ms <> p_slot_ms
            ORDER BY r.slot_ms
        ), (
            SELECT r.slot_ms FROM "leaselib".runs r
            WHERE r.namespace = p_namespace AND r.job = p_job
            ORDER BY r.slot_ms DESC LIMIT 1
        ) INTO v_others, v_newest_ms;
        v_run := NULL;
        IF v_newest_ms >= p_slot_ms THEN
            SELECT r.* INTO v_run FROM "leaselib".runs r
            WHERE r.namespace = p_namespace AND r.job = p_job AND r.slot_ms = p_slot_ms;
        END IF;
        v_now_ms := floor(extract(epoch FROM clock_timestamp()) * 1000)::bigint;
        EXIT WHEN v_run.slot_ms IS NULL AND v_others = '{}';
        v_touch := '{}';
        FOREACH v_other IN ARRAY v_run || v_others LOOP
            IF v_other.status = 'running' AND (
                v_other.token = p_token OR v_other.released OR v_other.lease_end_ms <= v_now_ms
                OR v_other.lease_end_ms > v_now_ms + v_other.lease_ms
            ) THEN
                v_touch := v_touch || v_other.slot_ms;
            END IF;
        END LOOP;
        EXIT WHEN v_touch <@ v_tried;
        IF v_run.token = p_token AND NOT p_slot_ms = ANY (v_tried) THEN
            -- Sent again: it has to be answered, so this one is worth any wait; and it is nobody's to take.
            PERFORM FROM "leaselib".runs r
            WHERE r.namespace = p_namespace AND r.job = p_job AND r.slot_ms = p_slot_ms FOR NO KEY UPDATE;
            v_tried := v_tried || p_slot_ms;
            v_locked := v_locked || p_slot_ms;
            CONTINUE;
        END IF;
        v_setting := set_config('lock_timeout', least(p_wait_ms, c_row_wait_ms)::text, true);
        FOREACH v_slot_ms IN ARRAY v_touch LOOP
            CONTINUE WHEN v_slot_ms = ANY (v_tried);
            v_tried := v_tried || v_slot_ms;
            BEGIN
                PERFORM FROM "leaselib".runs r
                WHERE r.namespace = p_namespace AND r.job = p_job AND r.slot_ms = v_slot_ms FOR NO KEY UPDATE;
            EXCEPTION WHEN lock_not_available THEN
                CONTINUE;
            END;
            PERFORM FROM "leaselib".runs r
            WHERE r.namespace = p_namespace AND r.job = p_job AND r.slot_ms = v_slot_ms FOR UPDATE SKIP LOCKED;
            IF FOUND THEN
                v_locked := v_locked || v_slot_ms;
            END IF;
        END LOOP;
    END LOOP;
    -- A lease end further away than the run's own lease: the clock was set back. It is brought down, whatever follows.
    FOREACH v_other IN ARRAY v_run || v_others LOOP
        CONTINUE WHEN v_other.slot_ms IS NULL;
        IF v_other.status = 'running' AND NOT v_other.released AND v_other.slot_ms = ANY (v_locked)
                AND v_other.lease_end_ms > v_now_ms + v_other.lease_ms THEN
            v_other.lease_end_ms := v_now_ms + v_other.lease_ms;
            UPDATE "leaselib".runs r SET lease_end_ms = v_other.lease_end_ms
            WHERE r.namespace = p_namespace AND r.job = p_job AND r.slot_ms = v_other.slot_ms;
        END IF;
        IF v_other.slot_ms = p_slot_ms THEN
            v_run := v_other;
        ELSIF NOT v_other.released AND v_other.lease_end_ms > v_now_ms
                OR v_other.slot_ms = ANY (v_tried) AND NOT v_other.slot_ms = ANY (v_locked) THEN
            v_live := v_other;
        ELSIF v_skip OR v_other.slot_ms < p_slot_ms THEN
            v_doomed := v_doomed || v_other.slot_ms;
        END IF;
    END LOOP;
    IF v_newest_ms > v_now_ms + c_early_ms THEN
        SELECT r.slot_ms INTO v_newest_ms FROM "leaselib".runs r
        WHERE r.namespace = p_namespace AND r.job = p_job AND r.slot_ms <= v_now_ms + c_early_ms
        ORDER BY r.slot_ms DESC LIMIT 1;
    END IF;
    v_newer_started := coalesce(v_newest_ms > p_slot_ms, false)
        OR coalesce(p_slot_ms < v_floor_ms AND v_floor_ms <= v_now_ms + c_early_ms, false);
    IF v_run.slot_ms IS NULL THEN
        v_outcome := CASE
            WHEN p_takeover_of IS NOT NULL THEN 'gone'
            WHEN p_slot_ms > v_now_ms + c_early_ms THEN 'early'
            -- Rule 6's second half: this slot's state may have been trimmed, so it may have run already.
            WHEN p_slot_ms <= v_floor_ms THEN CASE WHEN v_skip THEN 'superseded' ELSE 'late' END
            WHEN v_now_ms - p_slot_ms > p_max_late_ms + c_late_tolerance_ms THEN 'late'
            WHEN v_skip AND v_live.slot_ms IS NOT NULL THEN 'overlap'
            WHEN v_skip AND v_newer_started THEN 'superseded'
            ELSE 'won'
        END;
    ELSE
        v_outcome := CASE
            WHEN v_run.status <> 'running' THEN 'finished'
            -- Sent again. After the release nobody listens for the answer, and rule 2 forbids a renewal.
            WHEN v_run.token = p_token THEN CASE WHEN v_run.released THEN 'running' ELSE 'won again' END
            WHEN NOT v_run.released AND v_run.lease_end_ms > v_now_ms OR NOT p_slot_ms = ANY (v_locked) THEN 'running'
            WHEN p_takeover_of IS NOT NULL AND p_takeover_of <> v_run.attempt THEN 'gone'
            WHEN v_newer_started THEN 'superseded run'
            WHEN NOT v_run.released AND v_run.attempt - v_run.handovers >= p_max_attempts THEN 'spent run'
            -- Maybe a late copy of the claim that started an attempt before the latest: one token, one attempt.
            WHEN p_takeover_of IS NULL AND v_run.attempt > 1 THEN 'running'
            WHEN v_skip AND v_live.slot_ms IS NOT NULL THEN 'overlap'
            ELSE 'won'
        END;
    END IF;
    CASE v_outcome
    WHEN 'won again' THEN
        -- The answer to an earlier send was lost. A write, so that a synchronous standby confirms it too.
        v_outcome := 'won';
        UPDATE "leaselib".runs r SET lease_end_ms = v_now_ms + r.lease_ms
        WHERE r.namespace = p_namespace AND r.job = p_job AND r.slot_ms = p_slot_ms RETURNING r.* INTO v_answer;
    WHEN 'superseded run', 'spent run' THEN
        UPDATE "leaselib".runs r SET status = 'interrupted', ended_ms = v_now_ms,
            error = CASE v_outcome WHEN 'spent run' THEN 'max_attempts' ELSE 'superseded' END
        WHERE r.namespace = p_namespace AND r.job = p_job AND r.slot_ms = p_slot_ms RETURNING r.* INTO v_answer;
        v_outcome := 'interrupted';
    WHEN 'won' THEN
        v_fence := greatest(v_fence + 1, v_now_ms);
        IF v_run.slot_ms IS NULL THEN
            v_limit := least(c_trim_batch, v_kept - cardinality(v_others) - p_history_size);
            IF v_limit > 0 THEN
                v_dropped := ARRAY(
                    SELECT r.slot_ms FROM "leaselib".runs r
                    WHERE r.namespace = p_namespace AND r.job = p_job AND r.status <> 'running'
                        AND r.slot_ms < v_now_ms - p_keep_ms - c_late_tolerance_ms - c_trim_margin_ms
                    ORDER BY r.slot_ms LIMIT v_limit
                );
            END IF;
            -- One by one: asked for several at once, a planner without statistics walks through the whole history.
            FOREACH v_slot_ms IN ARRAY v_dropped LOOP
                DELETE FROM "leaselib".runs r
                WHERE r.namespace = p_namespace AND r.job = p_job AND r.slot_ms = v_slot_ms;
            END LOOP;
            INSERT INTO "leaselib".runs AS r (
                namespace, job, slot_ms, status, attempt, handovers, token, runner, fence, lease_ms, lease_end_ms,
                released, reason, started_ms, past
            ) VALUES (
                p_namespace, p_job, p_slot_ms, 'running', 1, 0, p_token, p_runner, v_fence, p_lease_ms,
                v_now_ms + p_lease_ms, false, p_reason, v_now_ms, '[]'
            ) RETURNING r.* INTO v_answer;
        ELSE
            IF NOT v_skip THEN
                v_doomed := '{}';
            END IF;
            v_run.past := v_run.past || jsonb_build_array(jsonb_build_array(
                v_run.attempt, v_run.runner, v_run.started_ms, v_run.lease_end_ms,
                CASE WHEN v_run.released THEN 'handed-over' ELSE 'expired' END
            ));
            WHILE jsonb_array_length(v_run.past) > c_log_entries LOOP
                v_run.past := v_run.past - 0;
            END LOOP;
            UPDATE "leaselib".runs r SET
                attempt = r.attempt + 1, token = p_token, runner = p_runner, fence = v_fence,
                lease_ms = p_lease_ms, lease_end_ms = v_now_ms + p_lease_ms, released = false,
                reason = CASE WHEN r.released THEN 'hand-over' ELSE 'takeover' END,
                started_ms = v_now_ms, past = v_run.past
            WHERE r.namespace = p_namespace AND r.job = p_job AND r.slot_ms = p_slot_ms RETURNING r.* INTO v_answer;
        END IF;
        FOREACH v_slot_ms IN ARRAY v_doomed LOOP
            UPDATE "leaselib".runs r SET status = 'interrupted', ended_ms = v_now_ms, error = 'superseded'
            WHERE r.namespace = p_namespace AND r.job = p_job AND r.slot_ms = v_slot_ms;
        END LOOP;
        v_interrupted := v_doomed;
        UPDATE "leaselib".jobs j SET
            fence = v_fence,
            floor_ms = greatest(j.floor_ms, v_dropped[cardinality(v_dropped)]),
            kept = j.kept - cardinality(v_dropped) + CASE WHEN v_run.slot_ms IS NULL THEN 1 ELSE 0 END
        WHERE j.namespace = p_namespace AND j.job = p_job;
    WHEN 'overlap' THEN
        v_answer := v_live;
    WHEN 'early' THEN
        v_wait_ms := p_slot_ms - v_now_ms;
    ELSE
        v_answer := v_run;
    END CASE;
    IF v_job_is_new AND v_outcome <> 'won' THEN
        DELETE FROM "leaselib".jobs j WHERE j.namespace = p_namespace AND j.job = p_job;
    END IF;
    IF v_epoch IS NULL THEN
        v_epoch := "leaselib".epoch_1(p_namespace);
    END IF;
    RETURN json_build_array(
        p_token, v_outcome, v_now_ms, v_epoch, v_wait_ms, v_interrupted,
        CASE WHEN v_answer.slot_ms IS NOT NULL THEN "leaselib".run_1(v_answer) END
    );
END
$$;
CREATE FUNCTION leaselib.confirm_2(p_namespace text, p_job text, p_slot_ms bigint, p_token text) RETURNS boolean
    LANGUAGE plpgsql
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET enable_seqscan TO 'off'
    AS $$
BEGIN
    PERFORM FROM "leaselib".runs r
    WHERE r.namespace = p_namespace AND r.job = p_job AND r.slot_ms = p_slot_ms AND r.token = p_token
    FOR KEY SHARE;
    IF current_setting('transaction_isolation') IN ('repeatable read', 'serializable') THEN
        BEGIN
            PERFORM FROM "leaselib".runs r
            WHERE r.namespace = p_namespace AND r.job = p_job AND r.slot_ms = p_slot_ms FOR NO KEY UPDATE;
            RAISE EXCEPTION USING ERRCODE = 'LEASE', MESSAGE = 'gives the second lock back';
        EXCEPTION WHEN SQLSTATE 'LEASE' THEN
        END;
    END IF;
    PERFORM FROM "leaselib".runs r
    WHERE r.namespace = p_namespace AND r.job = p_job AND r.slot_ms = p_slot_ms
        AND r.token = p_token AND r.status = 'running' AND NOT r.released;
    RETURN FOUND;
END
$$;
CREATE FUNCTION leaselib.epoch_1(p_namespace text) RETURNS text
    LANGUAGE plpgsql
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$
DECLARE
    v_epoch text;
BEGIN
    LOOP
        SELECT n.epoch INTO v_epoch FROM "leaselib".namespaces n WHERE n.namespace = p_namespace;
        EXIT WHEN FOUND;
        INSERT INTO "leaselib".namespaces (namespace, epoch)
        VALUES (p_namespace, floor(extract(epoch FROM clock_timestamp()) * 1000)::bigint || '-'
            || replace(gen_random_uuid()::text, '-', ''))
        ON CONFLICT DO NOTHING;
    END LOOP;
    RETURN v_epoch;
END
$$;
CREATE FUNCTION leaselib.finish_1(p_namespace text, p_job text, p_slot_ms bigint, p_token text, p_status text, p_error text, p_wait_ms bigint) RETURNS json
    LANGUAGE plpgsql
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET enable_seqscan TO 'off'
    AS $$
DECLARE
    v_setting text;
    v_accepted boolean;
    v_status text;
    v_released boolean;
BEGIN
    v_setting := set_config('lock_timeout', p_wait_ms::text, true);
    IF current_setting('synchronous_commit') NOT IN ('on', 'remote_apply') THEN
        v_setting := set_config('synchronous_commit', 'on', true);
    END IF;
    SELECT r.status, r.released INTO v_status, v_released FROM "leaselib".runs r
    WHERE r.namespace = p_namespace AND r.job = p_job AND r.slot_ms = p_slot_ms AND r.token = p_token
    FOR NO KEY UPDATE;
    v_accepted := coalesce(CASE WHEN v_status = 'running' THEN NOT v_released ELSE v_status = p_status END, false);
    IF v_accepted AND v_status = 'running' THEN
        UPDATE "leaselib".runs r SET
            status = p_status, error = p_error,
            ended_ms = floor(extract(epoch FROM clock_timestamp()) * 1000)::bigint
        WHERE r.namespace = p_namespace AND r.job = p_job AND r.slot_ms = p_slot_ms;
    END IF;
    RETURN json_build_array(p_token, v_accepted);
END
$$;
CREATE FUNCTION leaselib.finish_in_2(p_namespace text, p_job text, p_slot_ms bigint, p_token text, p_status text) RETURNS boolean
    LANGUAGE plpgsql
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET enable_seqscan TO 'off'
    AS $$
DECLARE
    v_status text;
    v_released boolean;
BEGIN
    SELECT r.status, r.released INTO v_status, v_released FROM "leaselib".runs r
    WHERE r.namespace = p_namespace AND r.job = p_job AND r.slot_ms = p_slot_ms AND r.token = p_token
    FOR NO KEY UPDATE;
    IF NOT FOUND OR v_status <> 'running' OR v_released THEN
        RETURN coalesce(v_status = p_status, false);
    END IF;
    UPDATE "leaselib".runs r SET
        status = p_status, ended_ms = floor(extract(epoch FROM clock_timestamp()) * 1000)::bigint
    WHERE r.namespace = p_namespace AND r.job = p_job AND r.slot_ms = p_slot_ms;
    RETURN true;
END
$$;
CREATE FUNCTION leaselib.get_1(p_namespace text, p_job text, p_slot_ms bigint) RETURNS SETOF json
    LANGUAGE plpgsql STABLE
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$
BEGIN
    RETURN QUERY
    SELECT "leaselib".run_1(r) FROM "leaselib".runs r
    WHERE r.namespace = p_namespace AND r.job = p_job AND r.slot_ms = p_slot_ms;
END
$$;
CREATE FUNCTION leaselib.heartbeat_1(p_namespace text, p_job text, p_slot_ms bigint, p_token text, p_lease_ms bigint, p_checkpoint text, p_wait_ms bigint) RETURNS json
    LANGUAGE plpgsql
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET enable_seqscan TO 'off'
    AS $$
DECLARE
    v_setting text;
    v_accepted boolean;
BEGIN
    v_setting := set_config('lock_timeout', p_wait_ms::text, true);
    IF current_setting('synchronous_commit') NOT IN ('on', 'remote_apply') THEN
        v_setting := set_config('synchronous_commit', 'on', true);
    END IF;
    PERFORM FROM "leaselib".runs r
    WHERE r.namespace = p_namespace AND r.job = p_job AND r.slot_ms = p_slot_ms
        AND r.token = p_token AND r.status = 'running' AND NOT r.released
    FOR NO KEY UPDATE;
    v_accepted := FOUND;
    IF v_accepted THEN
        UPDATE "leaselib".runs r SET
            lease_ms = p_lease_ms,
            lease_end_ms = floor(extract(epoch FROM clock_timestamp()) * 1000)::bigint + p_lease_ms,
            checkpoint = coalesce(p_checkpoint, r.checkpoint)
        WHERE r.namespace = p_namespace AND r.job = p_job AND r.slot_ms = p_slot_ms;
    END IF;
    RETURN json_build_array(p_token, v_accepted);
END
$$;
CREATE FUNCTION leaselib.jobs_1(p_namespace text) RETURNS SETOF text
    LANGUAGE plpgsql STABLE
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$
BEGIN
    RETURN QUERY SELECT j.job FROM "leaselib".jobs j WHERE j.namespace = p_namespace ORDER BY j.job;
END
$$;
CREATE FUNCTION leaselib.ping_1(p_namespace text, OUT now_ms bigint, OUT epoch text) RETURNS record
    LANGUAGE plpgsql
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$
BEGIN
    epoch := "leaselib".epoch_1(p_namespace);
    now_ms := floor(extract(epoch FROM clock_timestamp()) * 1000)::bigint;
END
$$;
CREATE FUNCTION leaselib.purge_1(p_namespace text, p_job text, p_force boolean, p_wait_ms bigint) RETURNS bigint
    LANGUAGE plpgsql
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$
DECLARE
    v_setting text;
    v_purged bigint;
    v_highest_ms bigint;
BEGIN
    v_setting := set_config('lock_timeout', p_wait_ms::text, true);
    IF current_setting('synchronous_commit') NOT IN ('on', 'remote_apply') THEN
        v_setting := set_config('synchronous_commit', 'on', true);
    END IF;
    PERFORM FROM "leaselib".jobs j WHERE j.namespace = p_namespace AND j.job = p_job FOR NO KEY UPDATE;
    WITH purged AS (
        DELETE FROM "leaselib".runs r
        WHERE r.namespace = p_namespace AND r.job = p_job AND (p_force OR r.status <> 'running')
        RETURNING r.slot_ms
    )
    SELECT count(*), max(purged.slot_ms) INTO v_purged, v_highest_ms FROM purged;
    IF v_purged > 0 THEN
        UPDATE "leaselib".jobs j SET kept = j.kept - v_purged, floor_ms = greatest(j.floor_ms, v_highest_ms)
        WHERE j.namespace = p_namespace AND j.job = p_job;
    END IF;
    RETURN v_purged;
END
$$;
CREATE FUNCTION leaselib.release_1(p_namespace text, p_job text, p_slot_ms bigint, p_token text, p_checkpoint text, p_wait_ms bigint) RETURNS json
    LANGUAGE plpgsql
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET enable_seqscan TO 'off'
    AS $$
DECLARE
    v_setting text;
    v_accepted boolean;
    v_status text;
    v_released boolean;
BEGIN
    v_setting := set_config('lock_timeout', p_wait_ms::text, true);
    IF current_setting('synchronous_commit') NOT IN ('on', 'remote_apply') THEN
        v_setting := set_config('synchronous_commit', 'on', true);
    END IF;
    SELECT r.status, r.released INTO v_status, v_released FROM "leaselib".runs r
    WHERE r.namespace = p_namespace AND r.job = p_job AND r.slot_ms = p_slot_ms AND r.token = p_token
    FOR UPDATE;
    -- Sent again, it is accepted again, also if a newer run has ended this one since.
    v_accepted := coalesce(v_released OR v_status = 'running', false);
    IF v_accepted AND NOT v_released THEN
        UPDATE "leaselib".runs r SET
            released = true, handovers = r.handovers + 1,
            lease_end_ms = floor(extract(epoch FROM clock_timestamp()) * 1000)::bigint,
            checkpoint = coalesce(p_checkpoint, r.checkpoint)
        WHERE r.namespace = p_namespace AND r.job = p_job AND r.slot_ms = p_slot_ms;
    END IF;
    RETURN json_build_array(p_token, v_accepted);
END
$$;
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
CREATE FUNCTION leaselib.run_1(r leaselib.runs) RETURNS json
    LANGUAGE sql STABLE
    AS $$
    SELECT pg_catalog.json_build_array(
        r.job, r.slot_ms, r.status, r.attempt, r.handovers, r.token, r.runner, r.fence, r.lease_ms, r.lease_end_ms,
        r.released, r.reason, r.started_ms, r.ended_ms, r.error, r.checkpoint, r.past
    )
$$;
CREATE FUNCTION leaselib.runs_1(p_namespace text, p_job text, p_limit bigint) RETURNS SETOF json
    LANGUAGE plpgsql STABLE
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$
BEGIN
    RETURN QUERY
    SELECT "leaselib".run_1(r) FROM "leaselib".runs r
    WHERE r.namespace = p_namespace AND r.job = p_job
    ORDER BY r.slot_ms DESC LIMIT greatest(0, p_limit);
END
$$;
CREATE FUNCTION leaselib.unfinished_1(p_namespace text, p_jobs jsonb) RETURNS SETOF json
    LANGUAGE plpgsql STABLE
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$
BEGIN
    RETURN QUERY
    SELECT "leaselib".run_1(r) FROM (SELECT DISTINCT name FROM jsonb_array_elements_text(p_jobs) AS name) AS asked
    JOIN "leaselib".runs r ON r.namespace = p_namespace AND r.job = asked.name AND r.status = 'running'
    ORDER BY r.slot_ms, r.job;
END
$$;
CREATE TABLE leaselib.jobs (
    namespace text NOT NULL COLLATE pg_catalog."C",
    job text NOT NULL COLLATE pg_catalog."C",
    fence bigint NOT NULL,
    floor_ms bigint,
    kept bigint NOT NULL
)
WITH (fillfactor='50');
CREATE TABLE leaselib.namespaces (
    namespace text NOT NULL COLLATE pg_catalog."C",
    epoch text NOT NULL
);
CREATE TABLE leaselib.schema_version (
    one boolean DEFAULT true NOT NULL,
    version integer NOT NULL,
    serves integer[] NOT NULL,
    CONSTRAINT schema_version_one_check CHECK (one)
);
INSERT INTO leaselib.jobs VALUES ('default', 'report', 1797897443408, NULL, 2);
INSERT INTO leaselib.jobs VALUES ('default', 'Läufer ✓ 漢字 {a}:b/''x''', 1797897443441, NULL, 2);
INSERT INTO leaselib.jobs VALUES ('default', 'nnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnn', 1797897443498, NULL, 2);
INSERT INTO leaselib.jobs VALUES ('default', 'lives', 1797897443554, NULL, 1);
INSERT INTO leaselib.jobs VALUES ('default', 'handed over', 1797897443606, NULL, 1);
INSERT INTO leaselib.jobs VALUES ('default', 'died', 1797897443711, NULL, 1);
INSERT INTO leaselib.jobs VALUES ('default', 'dead', 1797897443766, NULL, 1);
INSERT INTO leaselib.jobs VALUES ('default', 'superseded', 1797897443792, NULL, 2);
INSERT INTO leaselib.jobs VALUES ('default', 'purged', 1797897446058, 1797897442000, 1);
INSERT INTO leaselib.namespaces VALUES ('default', '1797897443375-a4403953959243f6a1e39c03e0957c89');
INSERT INTO leaselib.runs VALUES ('default', 'report', 1797896543000, 'success', 1, 0, 'report-900-1', 'api-1', 1797897443385, 30000, 1797897473385, false, 'scheduled', 1797897443385, 1797897443405, NULL, NULL, '[]');
INSERT INTO leaselib.runs VALUES ('default', 'report', 1797896643000, 'failed', 1, 0, 'report-800-1', 'api-1', 1797897443408, 30000, 1797897473408, false, 'catch-up', 1797897443408, 1797897443426, 'ValueError: Läufer ✓ 漢字 {a}:b/''x''
second line	"quoted"', NULL, '[]');
INSERT INTO leaselib.runs VALUES ('default', 'Läufer ✓ 漢字 {a}:b/''x''', 1797896543000, 'success', 1, 0, 'Läufer ✓ -900-1', 'api-1', 1797897443429, 30000, 1797897473429, false, 'scheduled', 1797897443429, 1797897443439, NULL, NULL, '[]');
INSERT INTO leaselib.runs VALUES ('default', 'Läufer ✓ 漢字 {a}:b/''x''', 1797896643000, 'failed', 1, 0, 'Läufer ✓ -800-1', 'api-1', 1797897443441, 30000, 1797897473441, false, 'catch-up', 1797897443441, 1797897443451, 'ValueError: Läufer ✓ 漢字 {a}:b/''x''
second line	"quoted"', NULL, '[]');
INSERT INTO leaselib.runs VALUES ('default', 'nnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnn', 1797896543000, 'success', 1, 0, 'nnnnnnnnn-900-1', 'api-1', 1797897443455, 30000, 1797897473455, false, 'scheduled', 1797897443455, 1797897443467, NULL, NULL, '[]');
INSERT INTO leaselib.runs VALUES ('default', 'nnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnn', 1797896643000, 'failed', 1, 0, 'nnnnnnnnn-800-1', 'api-1', 1797897443498, 30000, 1797897473498, false, 'catch-up', 1797897443498, 1797897443534, 'ValueError: Läufer ✓ 漢字 {a}:b/''x''
second line	"quoted"', NULL, '[]');
INSERT INTO leaselib.runs VALUES ('default', 'lives', 1797896743000, 'running', 1, 0, 'lives-700-1', 'api-1', 1797897443554, 3000000000000, 4797897443586, false, 'scheduled', 1797897443554, NULL, NULL, '{"page": 7, "names": ["L\u00e4ufer \u2713 \u6f22\u5b57 {a}:b/''x''", null, 1.5]}', '[]');
INSERT INTO leaselib.runs VALUES ('default', 'handed over', 1797896843000, 'running', 1, 1, 'handed ov-600-1', 'api-1', 1797897443606, 30000, 1797897443634, true, 'manual', 1797897443606, NULL, NULL, '[1, 2, 3]', '[]');
INSERT INTO leaselib.runs VALUES ('default', 'died', 1797896943000, 'interrupted', 3, 0, 'died-500-3', 'api-3', 1797897443711, 1, 1797897443712, false, 'takeover', 1797897443711, 1797897443751, 'max_attempts', NULL, '[[1, "api-1", 1797897443650, 1797897443651, "expired"], [2, "api-2", 1797897443683, 1797897443684, "expired"]]');
INSERT INTO leaselib.runs VALUES ('default', 'dead', 1797897043000, 'running', 1, 0, 'dead-400-1', 'api-1', 1797897443766, 1, 1797897443767, false, 'scheduled', 1797897443766, NULL, NULL, NULL, '[]');
INSERT INTO leaselib.runs VALUES ('default', 'superseded', 1797897143000, 'interrupted', 1, 0, 'supersede-300-1', 'api-1', 1797897443782, 1, 1797897443783, false, 'scheduled', 1797897443782, 1797897443792, 'superseded', NULL, '[]');
INSERT INTO leaselib.runs VALUES ('default', 'superseded', 1797897243000, 'success', 1, 0, 'supersede-200-1', 'api-1', 1797897443792, 30000, 1797897473792, false, 'scheduled', 1797897443792, 1797897443807, NULL, NULL, '[]');
INSERT INTO leaselib.runs VALUES ('default', 'purged', 1797897443000, 'success', 1, 0, 'purged-0-1', 'api-1', 1797897446058, 30000, 1797897476058, false, 'scheduled', 1797897446058, 1797897446067, NULL, NULL, '[]');
INSERT INTO leaselib.schema_version VALUES (true, 2, '{1,2}');
ALTER TABLE ONLY leaselib.jobs
    ADD CONSTRAINT jobs_pkey PRIMARY KEY (namespace, job);
ALTER TABLE ONLY leaselib.namespaces
    ADD CONSTRAINT namespaces_pkey PRIMARY KEY (namespace);
ALTER TABLE ONLY leaselib.runs
    ADD CONSTRAINT runs_pkey PRIMARY KEY (namespace, job, slot_ms);
ALTER TABLE ONLY leaselib.schema_version
    ADD CONSTRAINT schema_version_pkey PRIMARY KEY (one);
CREATE INDEX runs_running ON leaselib.runs USING btree (namespace, job, slot_ms) WHERE (status = 'running'::text);
