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
CREATE FUNCTION leaselib.claim_1(p_namespace text, p_job text, p_slot_ms bigint, p_token text, p_runner text, p_lease_ms bigint, p_max_attempts bigint, p_overlap text, p_max_late_ms bigint, p_keep_ms bigint, p_history_size bigint, p_reason text, p_takeover_of bigint, p_wait_ms bigint) RETURNS json
    LANGUAGE sql
    AS $$
    SELECT json_build_array(p_token, o.answer -> 0, o.answer -> 1, o.epoch,
        CASE o.answer ->> 0 WHEN 'early' THEN p_slot_ms - (o.answer ->> 1)::bigint ELSE 0 END,
        o.answer -> 2, o.answer -> 3)
    FROM "leaselib".once_3(p_namespace, jsonb_build_array('ClaimRequest', p_job, p_slot_ms, p_token, p_runner, p_lease_ms,
        p_max_attempts, p_overlap, p_max_late_ms, p_keep_ms, p_history_size, p_reason, p_takeover_of), p_wait_ms) AS o
$$;
CREATE FUNCTION leaselib.claim_4(p_namespace text, c jsonb, p_last boolean, p_locked boolean) RETURNS json
    LANGUAGE plpgsql
    AS $$
DECLARE
    c_late_tolerance_ms CONSTANT bigint := 10000;
    c_early_ms CONSTANT bigint := 1000;
    c_trim_margin_ms CONSTANT bigint := 60000;
    c_trim_batch CONSTANT bigint := 16;
    c_log_entries CONSTANT integer := 20;
    c_most_running CONSTANT bigint := 1000;
    c_lowest_ms CONSTANT bigint := -62135596800000;
    c_least_gap_ms CONSTANT bigint := 60000;
    p_job CONSTANT text := c ->> 1;
    p_slot_ms CONSTANT bigint := c -> 2;
    p_token CONSTANT text := c ->> 3;
    p_lease_ms CONSTANT bigint := c -> 5;
    p_skip CONSTANT boolean := c ->> 7 = 'skip';
    p_reason CONSTANT text := c ->> 11;
    p_takeover_of CONSTANT bigint := c ->> 12;
    p_local CONSTANT text := c ->> 13;
    v_now_ms CONSTANT bigint := floor(extract(epoch FROM clock_timestamp()) * 1000);
    v_outcome text;
    v_job "leaselib".jobs;
    v_run "leaselib".runs;               -- the run that is asked for
    v_other "leaselib".runs;
    v_live "leaselib".runs;              -- the newest other run that is alive, or stands for those that weren't looked at
    v_latest "leaselib".runs;            -- the newest other run that is running
    v_ran bigint[] := '{}';            -- see ran_4
    v_skipped jsonb;                   -- the latest slot that was refused: [slot_ms, why, how many in a row]
    v_local jsonb;                     -- the latest slot with a local time: [slot_ms, that and its zone]
    v_notes jsonb := '{}';             -- what is new in the job's notes
    v_gone bigint[];                   -- trimmed slots
    v_refusal text;                    -- how a new run is refused whose slot, or local time, was dealt with
    v_running bigint := 0;             -- how many others are running
    v_dead bigint[] := '{}';           -- slots of the runs that are dead
    v_newer boolean := false;          -- whether a newer run has started
    v_again boolean := false;          -- whether a lease has to be cut, or what was seen has changed
    v_fence bigint;
BEGIN
    SELECT j.* INTO v_job FROM "leaselib".jobs j WHERE j.namespace = p_namespace AND j.job = p_job;
    IF p_slot_ms <= v_job.floor_ms THEN
        v_ran := "leaselib".ran_4(v_job.notes, v_job.floor_ms);
        v_newer := EXISTS (SELECT FROM unnest(v_ran) AS edge WHERE p_slot_ms < edge AND edge <= v_now_ms + c_early_ms);
    END IF;
    IF (v_job.notes -> 'skipped' -> 0)::bigint <= v_now_ms + c_early_ms THEN    -- else the clock ran ahead
        v_skipped := v_job.notes -> 'skipped';
    END IF;
    v_local := v_job.notes -> 'local';
    v_refusal := CASE
        WHEN p_reason = 'catch-up' AND v_skipped ->> 1 = 'overlap' AND p_slot_ms <= (v_skipped -> 0)::bigint THEN 'overlap'
        WHEN split_part(p_local, ' ', 2) = split_part(v_local ->> 1, ' ', 2) AND p_slot_ms <> (v_local -> 0)::bigint
            AND (p_local = v_local ->> 1 OR (p_slot_ms > (v_local -> 0)::bigint)
                <> (p_local COLLATE "C" > v_local ->> 1)) THEN 'repeated'
    END;
    FOR v_other IN
        (
            SELECT r.* FROM "leaselib".runs r WHERE r.namespace = p_namespace AND r.job = p_job AND r.status = 'running'
            ORDER BY r.slot_ms LIMIT c_most_running + 2
        ) UNION ALL (
            SELECT r.* FROM "leaselib".runs r
            WHERE r.namespace = p_namespace AND r.job = p_job AND r.slot_ms >= p_slot_ms AND r.status <> 'running'
            ORDER BY r.slot_ms LIMIT 1
        )
    LOOP
        v_newer := v_newer OR v_other.slot_ms > p_slot_ms AND v_other.slot_ms <= v_now_ms + c_early_ms;
        IF v_other.status <> 'running' THEN
            CONTINUE WHEN v_other.slot_ms > p_slot_ms;
        ELSIF (v_other.released OR v_other.lease_end_ms <= v_now_ms) AND v_running < c_most_running THEN
            IF p_locked THEN
                PERFORM FROM "leaselib".runs r
                WHERE r.namespace = p_namespace AND r.job = p_job AND r.slot_ms = v_other.slot_ms
                    AND r.token = v_other.token AND r.status = 'running' AND r.lease_end_ms = v_other.lease_end_ms
                FOR UPDATE SKIP LOCKED;
                IF NOT FOUND AND NOT p_last AND v_other.token <> p_token THEN
                    RAISE lock_not_available USING MESSAGE = 'somebody is at work on a run of this job';
                END IF;
            END IF;
            IF FOUND OR NOT p_locked THEN
                v_dead := v_dead || v_other.slot_ms;
            END IF;
        ELSIF v_other.lease_end_ms > v_now_ms + v_other.lease_ms THEN    -- the clock was set back
            v_again := true;
            IF p_locked THEN
                UPDATE "leaselib".runs r SET lease_end_ms = v_now_ms + r.lease_ms
                WHERE r.namespace = p_namespace AND r.job = p_job AND r.slot_ms = v_other.slot_ms
                RETURNING r.* INTO v_other;
            END IF;
        END IF;
        IF v_other.slot_ms = p_slot_ms THEN
            v_run := v_other;
        ELSE
            v_running := v_running + 1;
            IF v_other.slot_ms > coalesce(v_latest.slot_ms, v_other.slot_ms - 1) THEN
                v_latest := v_other;
            END IF;
            IF v_other.slot_ms <> ALL (v_dead) AND v_other.slot_ms > coalesce(v_live.slot_ms, v_other.slot_ms - 1) THEN
                v_live := v_other;
            END IF;
        END IF;
    END LOOP;
    v_outcome := CASE
        WHEN v_run.slot_ms IS NULL THEN CASE
            WHEN p_takeover_of IS NOT NULL THEN 'gone'
            WHEN p_slot_ms > v_now_ms + c_early_ms THEN 'early'
            WHEN p_slot_ms <= v_ran[cardinality(v_ran)] AND (v_ran[cardinality(v_ran)] <= v_now_ms + c_early_ms
                OR p_slot_ms BETWEEN v_ran[1] AND v_ran[2] OR p_slot_ms BETWEEN v_ran[3] AND v_ran[4])
                THEN CASE WHEN p_skip THEN 'superseded' ELSE 'late' END
            WHEN v_now_ms - p_slot_ms > (c -> 8)::bigint + c_late_tolerance_ms THEN 'late'
            WHEN p_skip AND v_live.slot_ms IS NOT NULL THEN 'overlap'
            WHEN v_refusal IS NOT NULL THEN v_refusal
            WHEN p_skip AND v_newer THEN 'superseded'
            ELSE 'new'
        END
        WHEN v_run.status <> 'running' THEN 'finished'
        WHEN v_run.token = p_token THEN CASE WHEN v_run.released THEN 'running' ELSE 'again' END
        WHEN p_slot_ms <> ALL (v_dead) THEN 'running'
        WHEN p_takeover_of <> v_run.attempt THEN 'gone'
        WHEN v_newer THEN 'superseded run'
        WHEN NOT v_run.released AND v_run.attempt - v_run.handovers >= (c -> 6)::bigint THEN 'spent run'
        WHEN p_takeover_of IS NULL AND v_run.attempt > 1 THEN 'running'
        WHEN p_skip AND v_live.slot_ms IS NOT NULL THEN 'overlap'
        ELSE 'next'
    END;
    IF v_outcome = 'new' AND v_running = 0 OR p_locked AND v_outcome IN ('new', 'next') THEN
        -- Where no other was running, only a claim or a purge can have changed anything, and each changes this row.
        v_fence := greatest(coalesce(v_job.fence, 0) + 1, v_now_ms);
        IF v_outcome = 'new' AND coalesce((v_job.notes -> 'keep')::bigint < (c -> 9)::bigint, true) THEN
            v_notes := jsonb_build_object('keep', c -> 9);
        END IF;
        IF v_outcome = 'new' AND p_local IS NOT NULL
            AND coalesce(p_slot_ms > (v_local -> 0)::bigint OR (v_local -> 0)::bigint > v_now_ms + c_early_ms, true) THEN
            v_notes := v_notes || jsonb_build_object('local', jsonb_build_array(p_slot_ms, c -> 13));
        END IF;
        INSERT INTO "leaselib".jobs AS j VALUES (p_namespace, p_job, v_fence, NULL, 1, v_notes)
        ON CONFLICT (namespace, job) DO UPDATE SET
            fence = v_fence, kept = j.kept + (v_outcome = 'new')::integer, notes = j.notes || v_notes
        WHERE j.fence = v_job.fence AND j.kept = v_job.kept;
        v_again := NOT FOUND;
    ELSE
        v_again := NOT p_locked AND (v_again OR v_running > c_most_running
            OR v_outcome IN ('next', 'new', 'again', 'superseded run', 'spent run'));
    END IF;
    IF v_again THEN
        PERFORM FROM "leaselib".jobs j WHERE j.namespace = p_namespace AND j.job = p_job FOR NO KEY UPDATE;
        RETURN "leaselib".claim_4(p_namespace, c, p_last, true);
    END IF;
    CASE v_outcome
    WHEN 'new' THEN
        INSERT INTO "leaselib".runs VALUES (
            p_namespace, p_job, p_slot_ms, 'running', 1, 0, p_token, c ->> 4, v_fence, p_lease_ms,
            v_now_ms + p_lease_ms, false, p_reason, v_now_ms, NULL, NULL, NULL, '[]');
        IF v_job.kept - v_running > (c -> 10)::bigint THEN
            WITH old AS (    -- by their places: by their slots the server would read the job's whole history
                DELETE FROM "leaselib".runs r WHERE r.ctid = ANY (ARRAY(
                    SELECT o.ctid FROM "leaselib".runs o
                    WHERE o.namespace = p_namespace AND o.job = p_job AND o.status <> 'running'
                        AND o.slot_ms < v_now_ms - (c -> 9)::bigint - c_late_tolerance_ms - c_trim_margin_ms
                    ORDER BY o.slot_ms LIMIT least(c_trim_batch, v_job.kept - v_running - (c -> 10)::bigint)))
                RETURNING r.slot_ms
            ) SELECT array_agg(old.slot_ms ORDER BY old.slot_ms) INTO v_gone FROM old;
        END IF;
        IF v_gone[1] > v_job.floor_ms AND v_gone[cardinality(v_gone)] <= v_job.floor_ms + c_least_gap_ms THEN
            UPDATE "leaselib".jobs j SET kept = j.kept - cardinality(v_gone), floor_ms = v_gone[cardinality(v_gone)]
            WHERE j.namespace = p_namespace AND j.job = p_job;
        ELSIF v_gone IS NOT NULL THEN
            v_ran := "leaselib".note_gone_4("leaselib".ran_4(v_job.notes, v_job.floor_ms), v_gone);
            UPDATE "leaselib".jobs j SET kept = j.kept - cardinality(v_gone), floor_ms = v_ran[cardinality(v_ran)],
                notes = j.notes || jsonb_build_object('ran', v_ran)
            WHERE j.namespace = p_namespace AND j.job = p_job;
        END IF;
        IF coalesce((v_skipped -> 0)::bigint = p_slot_ms, v_job.notes ? 'skipped') THEN    -- claimed earlier, or ahead
            UPDATE "leaselib".jobs j SET notes = j.notes - 'skipped' WHERE j.namespace = p_namespace AND j.job = p_job;
        END IF;
    WHEN 'next' THEN
        UPDATE "leaselib".runs r SET
            attempt = r.attempt + 1, token = p_token, runner = c ->> 4, fence = v_fence,
            lease_ms = p_lease_ms, lease_end_ms = v_now_ms + p_lease_ms, released = false,
            reason = CASE WHEN r.released THEN 'hand-over' ELSE 'takeover' END, started_ms = v_now_ms,
            past = CASE WHEN jsonb_array_length(r.past) < c_log_entries THEN r.past ELSE r.past - 0 END
                || jsonb_build_array(jsonb_build_array(r.attempt, r.runner, r.started_ms, r.lease_end_ms,
                    CASE WHEN r.released THEN 'handed-over' ELSE 'expired' END))
        WHERE r.namespace = p_namespace AND r.job = p_job AND r.slot_ms = p_slot_ms RETURNING r.* INTO v_run;
    WHEN 'again' THEN    -- the answer was lost; a write, so that a synchronous standby confirms it too
        UPDATE "leaselib".runs r SET lease_end_ms = v_now_ms + r.lease_ms
        WHERE r.namespace = p_namespace AND r.job = p_job AND r.slot_ms = p_slot_ms RETURNING r.* INTO v_run;
    WHEN 'superseded run', 'spent run' THEN
        UPDATE "leaselib".runs r SET status = 'interrupted', ended_ms = v_now_ms, checkpoint = NULL,
            error = CASE v_outcome WHEN 'spent run' THEN 'max_attempts' ELSE 'superseded' END
        WHERE r.namespace = p_namespace AND r.job = p_job AND r.slot_ms = p_slot_ms RETURNING r.* INTO v_run;
    WHEN 'overlap', 'repeated', 'superseded', 'late' THEN
        IF v_run.slot_ms IS NULL AND v_job.fence > 0 AND p_reason <> 'manual'
            AND p_slot_ms > coalesce((v_skipped -> 0)::bigint, c_lowest_ms) THEN
            PERFORM FROM "leaselib".jobs j WHERE j.namespace = p_namespace AND j.job = p_job
            FOR NO KEY UPDATE SKIP LOCKED;    -- whoever holds it notes the same, or starts a run
            IF FOUND THEN
                UPDATE "leaselib".jobs j SET notes = j.notes || jsonb_build_object('skipped', jsonb_build_array(
                    p_slot_ms, v_outcome, 1 + CASE WHEN EXISTS (    -- a run has started since
                        SELECT FROM "leaselib".runs r WHERE r.namespace = p_namespace AND r.job = p_job
                            AND r.slot_ms BETWEEN (v_skipped -> 0)::bigint AND v_now_ms + c_early_ms)
                    THEN 0 ELSE coalesce((v_skipped -> 2)::bigint, 0) END))
                WHERE j.namespace = p_namespace AND j.job = p_job;
            END IF;
        END IF;
        IF v_live.slot_ms IS NULL AND v_refusal = v_outcome THEN
            v_run := v_latest;
        ELSIF v_outcome = 'overlap' THEN
            v_run := v_live;
        END IF;
    ELSE
    END CASE;
    IF v_dead <> '{}' THEN    -- a new run ends every older dead one, and under `skip` any start ends them all
        v_dead := ARRAY(SELECT d FROM unnest(v_dead) AS d WHERE d <> p_slot_ms
            AND (v_outcome = 'new' AND d < p_slot_ms OR p_skip AND v_outcome IN ('new', 'next')
                OR v_running > c_most_running) ORDER BY d);    -- or a job that never overlaps could never start again
        UPDATE "leaselib".runs r SET status = 'interrupted', ended_ms = v_now_ms, error = 'superseded', checkpoint = NULL
        WHERE r.namespace = p_namespace AND r.job = p_job AND r.slot_ms = ANY (v_dead) AND r.status = 'running';
    END IF;
    RETURN json_build_array(CASE
        WHEN v_outcome IN ('new', 'next', 'again') THEN 'won'
        WHEN v_outcome IN ('superseded run', 'spent run') THEN 'interrupted'
        ELSE v_outcome
    END, v_now_ms, v_dead, CASE
        WHEN v_outcome = 'new' THEN to_json(v_fence)    -- whoever asked knows the rest
        WHEN v_run.slot_ms IS NOT NULL THEN "leaselib".run_3(v_run)
    END);
END
$$;
CREATE FUNCTION leaselib.confirm_2(p_namespace text, p_job text, p_slot_ms bigint, p_token text) RETURNS boolean
    LANGUAGE plpgsql
    SET enable_seqscan TO 'off'
    AS $$
BEGIN
    PERFORM "leaselib".keepalive_4();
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
CREATE FUNCTION leaselib.finish_1(p_namespace text, p_job text, p_slot_ms bigint, p_token text, p_status text, p_error text, p_wait_ms bigint) RETURNS json
    LANGUAGE sql
    AS $$
    SELECT json_build_array(p_token, o.answer) FROM "leaselib".once_3(p_namespace,
        jsonb_build_array('Finish', p_job, p_slot_ms, p_token, p_status, p_error), p_wait_ms) AS o
$$;
CREATE FUNCTION leaselib.finish_3(p_namespace text, p_job text, p_slot_ms bigint, p_token text, p_status text, p_error text) RETURNS boolean
    LANGUAGE plpgsql
    AS $$
BEGIN
    UPDATE "leaselib".runs r SET status = p_status, error = p_error, checkpoint = NULL,
        ended_ms = floor(extract(epoch FROM clock_timestamp()) * 1000)
    WHERE r.namespace = p_namespace AND r.job = p_job AND r.slot_ms = p_slot_ms
        AND r.token = p_token AND r.status = 'running' AND NOT r.released;
    IF NOT FOUND THEN
        PERFORM FROM "leaselib".runs r WHERE r.namespace = p_namespace AND r.job = p_job AND r.slot_ms = p_slot_ms
            AND r.token = p_token AND r.status = p_status FOR NO KEY UPDATE;
    END IF;
    RETURN FOUND;
END
$$;
CREATE FUNCTION leaselib.finish_in_2(p_namespace text, p_job text, p_slot_ms bigint, p_token text, p_status text) RETURNS boolean
    LANGUAGE sql
    SET enable_seqscan TO 'off'
    AS $$
    SELECT "leaselib".keepalive_4();
    SELECT "leaselib".finish_3(p_namespace, p_job, p_slot_ms, p_token, p_status, NULL)
$$;
SET default_tablespace = '';
SET default_table_access_method = heap;
CREATE TABLE leaselib.jobs (
    namespace text NOT NULL COLLATE pg_catalog."C",
    job text NOT NULL COLLATE pg_catalog."C",
    fence bigint NOT NULL,
    floor_ms bigint,
    kept bigint NOT NULL,
    notes jsonb DEFAULT '{}'::jsonb NOT NULL
)
WITH (fillfactor='50');
CREATE FUNCTION leaselib.forgettable_4(j leaselib.jobs) RETURNS boolean
    LANGUAGE plpgsql
    AS $$
DECLARE
    c_late_tolerance_ms CONSTANT bigint := 10000;
    c_trim_margin_ms CONSTANT bigint := 60000;
BEGIN
    RETURN coalesce(extract(epoch FROM clock_timestamp()) * 1000 - greatest(j.fence, j.floor_ms)
        > (j.notes -> 'keep')::bigint + c_late_tolerance_ms + c_trim_margin_ms, false);
END
$$;
CREATE FUNCTION leaselib.get_1(p_namespace text, p_job text, p_slot_ms bigint) RETURNS SETOF json
    LANGUAGE sql STABLE
    AS $$
    SELECT "leaselib".run_3(r) FROM "leaselib".runs r
    WHERE r.namespace = p_namespace AND r.job = p_job AND r.slot_ms = p_slot_ms
$$;
CREATE FUNCTION leaselib.heartbeat_1(p_namespace text, p_job text, p_slot_ms bigint, p_token text, p_lease_ms bigint, p_checkpoint text, p_wait_ms bigint) RETURNS json
    LANGUAGE sql
    AS $$
    SELECT json_build_array(p_token, o.answer) FROM "leaselib".once_3(p_namespace,
        jsonb_build_array('Heartbeat', p_job, p_slot_ms, p_token, p_lease_ms, p_checkpoint), p_wait_ms) AS o
$$;
CREATE FUNCTION leaselib.jobs_1(p_namespace text) RETURNS SETOF text
    LANGUAGE sql STABLE
    AS $$
    SELECT j.job FROM "leaselib".jobs j
    WHERE j.namespace = p_namespace AND (j.kept > 0 OR NOT "leaselib".forgettable_4(j)) ORDER BY j.job
$$;
CREATE FUNCTION leaselib.keepalive_4() RETURNS void
    LANGUAGE sql
    AS $$
    SELECT set_config('tcp_keepalives_idle', '15', true), set_config('tcp_keepalives_interval', '5', true),
        set_config('tcp_keepalives_count', '3', true)
$$;
CREATE FUNCTION leaselib.note_gone_4(p_ran bigint[], p_slots bigint[]) RETURNS bigint[]
    LANGUAGE plpgsql IMMUTABLE
    AS $$
DECLARE
    c_least_gap_ms CONSTANT bigint := 60000;
    v_slot_ms bigint;
    v_gap integer;
BEGIN
    FOREACH v_slot_ms IN ARRAY p_slots LOOP
        IF v_slot_ms > p_ran[cardinality(p_ran)] AND v_slot_ms <= p_ran[cardinality(p_ran)] + c_least_gap_ms THEN
            p_ran[cardinality(p_ran)] := v_slot_ms;
            CONTINUE;
        END IF;
        p_ran := ARRAY(SELECT edge FROM unnest(p_ran || v_slot_ms || v_slot_ms) AS edge ORDER BY edge);
        IF cardinality(p_ran) > 4 THEN
            v_gap := CASE WHEN 2 * p_ran[3] - p_ran[2] <= 2 * p_ran[5] - p_ran[4] THEN 2 ELSE 4 END;
            p_ran := p_ran[:v_gap - 1] || p_ran[v_gap + 2:];
        END IF;
    END LOOP;
    RETURN p_ran;
END
$$;
CREATE FUNCTION leaselib.once_3(p_namespace text, c jsonb, p_wait_ms bigint, OUT epoch text, OUT answer json) RETURNS record
    LANGUAGE plpgsql
    AS $$
DECLARE
    v_told json := "leaselib".trip_4(p_namespace, jsonb_build_array(c), false, greatest(p_wait_ms, 1)::integer);
BEGIN
    epoch := v_told ->> 0;
    answer := v_told -> 1;
    IF json_typeof(answer) = 'object' THEN
        RAISE EXCEPTION USING ERRCODE = answer ->> 'sqlstate', MESSAGE = answer ->> 'message';
    ELSIF json_typeof(answer -> 3) = 'number' THEN    -- of a new run they need more than its fence
        answer := json_build_array(answer -> 0, answer -> 1, answer -> 2,
            (SELECT r FROM "leaselib".get_1(p_namespace, c ->> 1, (c -> 2)::bigint) AS r));
    END IF;
END
$$;
CREATE FUNCTION leaselib.ping_1(p_namespace text, OUT now_ms bigint, OUT epoch text) RETURNS record
    LANGUAGE sql
    AS $$
    SELECT o.answer::text::bigint, o.epoch FROM "leaselib".once_3(p_namespace, '["Ping", false]', 0) AS o
$$;
CREATE FUNCTION leaselib.purge_1(p_namespace text, p_job text, p_force boolean, p_wait_ms bigint) RETURNS bigint
    LANGUAGE sql
    AS $$
    SELECT o.answer::text::bigint
    FROM "leaselib".once_3(p_namespace, jsonb_build_array('Purge', p_job, p_force), p_wait_ms) AS o
$$;
CREATE FUNCTION leaselib.purge_4(p_namespace text, p_job text, p_force boolean) RETURNS bigint
    LANGUAGE plpgsql
    AS $$
DECLARE
    c_lowest_ms CONSTANT bigint := -62135596800000;
    v_ran bigint[];
    v_gone bigint[];
BEGIN
    SELECT "leaselib".ran_4(j.notes, j.floor_ms) INTO v_ran FROM "leaselib".jobs j
    WHERE j.namespace = p_namespace AND j.job = p_job FOR NO KEY UPDATE;
    WITH gone AS (
        DELETE FROM "leaselib".runs r
        WHERE r.namespace = p_namespace AND r.job = p_job AND (p_force OR r.status <> 'running') RETURNING r.slot_ms
    ) SELECT array_agg(gone.slot_ms ORDER BY gone.slot_ms) INTO v_gone FROM gone;
    IF v_gone IS NOT NULL THEN
        v_ran := "leaselib".note_gone_4(coalesce(nullif(v_ran, '{}'), ARRAY[c_lowest_ms, v_gone[1]]), v_gone);
        UPDATE "leaselib".jobs j SET kept = j.kept - cardinality(v_gone), floor_ms = v_ran[cardinality(v_ran)],
            notes = j.notes || jsonb_build_object('ran', v_ran)
        WHERE j.namespace = p_namespace AND j.job = p_job;
    END IF;
    DELETE FROM "leaselib".jobs j
    WHERE j.namespace = p_namespace AND j.job = p_job AND j.kept = 0 AND "leaselib".forgettable_4(j);
    RETURN coalesce(cardinality(v_gone), 0);
END
$$;
CREATE FUNCTION leaselib.ran_4(p_notes jsonb, p_floor_ms bigint) RETURNS bigint[]
    LANGUAGE plpgsql IMMUTABLE
    AS $$
DECLARE
    c_lowest_ms CONSTANT bigint := -62135596800000;
    v_ran bigint[] := ARRAY(SELECT ran::bigint FROM jsonb_array_elements_text(p_notes -> 'ran') AS ran);
BEGIN
    IF p_floor_ms > coalesce(v_ran[cardinality(v_ran)], c_lowest_ms) THEN
        RETURN coalesce(nullif(v_ran[:cardinality(v_ran) - 1], '{}'), ARRAY[c_lowest_ms]) || p_floor_ms;
    END IF;
    RETURN v_ran;
END
$$;
CREATE FUNCTION leaselib.release_1(p_namespace text, p_job text, p_slot_ms bigint, p_token text, p_checkpoint text, p_wait_ms bigint) RETURNS json
    LANGUAGE sql
    AS $$
    SELECT json_build_array(p_token, o.answer) FROM "leaselib".once_3(p_namespace,
        jsonb_build_array('Release', p_job, p_slot_ms, p_token, p_checkpoint), p_wait_ms) AS o
$$;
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
CREATE FUNCTION leaselib.run_3(r leaselib.runs) RETURNS json
    LANGUAGE sql STABLE
    AS $$
    SELECT pg_catalog.json_build_array(
        r.job, r.slot_ms, r.status, r.attempt, r.handovers, r.token, r.runner, r.fence, r.lease_ms, r.lease_end_ms,
        r.released, r.reason, r.started_ms, r.ended_ms, r.error, r.checkpoint, r.past)
$$;
CREATE FUNCTION leaselib.runs_1(p_namespace text, p_job text, p_limit bigint) RETURNS SETOF json
    LANGUAGE sql STABLE
    AS $$
    SELECT "leaselib".run_3(r) FROM "leaselib".runs r
    WHERE r.namespace = p_namespace AND r.job = p_job ORDER BY r.slot_ms DESC LIMIT greatest(0, p_limit)
$$;
CREATE FUNCTION leaselib.state_4(p_namespace text, p_job text, p_counted integer) RETURNS json
    LANGUAGE sql STABLE
    AS $$
    SELECT json_build_array(
        ARRAY(SELECT "leaselib".run_3(r) FROM "leaselib".runs r
            WHERE r.namespace = p_namespace AND r.job = p_job AND r.status = 'running' ORDER BY r.slot_ms),
        (SELECT j.notes -> 'skipped' FROM "leaselib".jobs j WHERE j.namespace = p_namespace AND j.job = p_job),
        (SELECT "leaselib".run_3(r) FROM "leaselib".runs r
            WHERE r.namespace = p_namespace AND r.job = p_job ORDER BY r.slot_ms DESC LIMIT least(p_counted, 1)),
        (SELECT coalesce(json_object_agg(t.status, t.number), '{}') FROM (
            SELECT newest.status, count(*) AS number FROM (SELECT r.status FROM "leaselib".runs r
                WHERE r.namespace = p_namespace AND r.job = p_job ORDER BY r.slot_ms DESC LIMIT p_counted) AS newest
            GROUP BY newest.status) AS t))
$$;
CREATE FUNCTION leaselib.trip_3(p_namespace text, p_calls jsonb, p_looks boolean, p_wait_ms integer) RETURNS text
    LANGUAGE sql
    AS $$
    SELECT "leaselib".trip_4(p_namespace, p_calls, p_looks, p_wait_ms)
$$;
CREATE FUNCTION leaselib.trip_4(p_namespace text, p_calls jsonb, p_looks boolean, p_wait_ms integer) RETURNS text
    LANGUAGE plpgsql
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_seqscan TO 'off'
    SET lock_timeout TO '5ms'
    AS $$
DECLARE
    c jsonb;               -- a call, and its usual values
    v_job text;
    v_held text;           -- the job that somebody holds
    v_epoch text;
    v_answer text;
    v_answers text := '';
BEGIN
    IF pg_is_in_recovery() THEN    -- its data may be old
        RAISE read_only_sql_transaction USING MESSAGE = 'this server is a standby';
    END IF;
    IF current_setting('synchronous_commit') NOT IN ('on', 'remote_apply') THEN
        PERFORM set_config('synchronous_commit', 'on', true);
    END IF;
    IF current_setting('client_min_messages') NOT IN ('notice', 'warning') THEN
        PERFORM set_config('client_min_messages', 'warning', true);    -- a cancelled wait for a standby is one
    END IF;
    SELECT n.epoch INTO v_epoch FROM "leaselib".namespaces n WHERE n.namespace = p_namespace;
    IF v_epoch IS NULL AND NOT p_looks THEN
        PERFORM set_config('lock_timeout', '1s', true);    -- whoever begins it at the same moment is waited for
        INSERT INTO "leaselib".namespaces VALUES (p_namespace,
            floor(extract(epoch FROM clock_timestamp()) * 1000) || '-' || replace(gen_random_uuid()::text, '-', ''))
        ON CONFLICT (namespace) DO UPDATE SET epoch = namespaces.epoch RETURNING epoch INTO v_epoch;
    END IF;
    FOR c IN SELECT * FROM jsonb_array_elements(p_calls) LOOP
        BEGIN
            v_job := c ->> 1;
            IF v_job = v_held THEN
                RAISE lock_not_available USING MESSAGE = 'an earlier call of this job waits';
            ELSIF p_wait_ms > 0 THEN
                BEGIN
                    PERFORM set_config('lock_timeout', p_wait_ms::text, true);
                    PERFORM FROM "leaselib".jobs j WHERE j.namespace = p_namespace AND j.job = v_job FOR NO KEY UPDATE;
                    PERFORM FROM "leaselib".runs r
                    WHERE r.namespace = p_namespace AND r.job = v_job AND r.status = 'running' FOR NO KEY UPDATE;
                EXCEPTION WHEN lock_not_available THEN    -- the call itself decides what that means
                END;
            END IF;
            CASE c ->> 0
            WHEN 'ClaimRequest' THEN
                v_answer := "leaselib".claim_4(p_namespace, c, p_wait_ms > 0, false);
            WHEN 'Finish' THEN
                v_answer := "leaselib".finish_3(p_namespace, v_job, (c -> 2)::bigint, c ->> 3, c ->> 4, c ->> 5);
            WHEN 'Heartbeat' THEN
                UPDATE "leaselib".runs r SET lease_ms = (c -> 4)::bigint, checkpoint = coalesce(c ->> 5, r.checkpoint),
                    lease_end_ms = floor(extract(epoch FROM clock_timestamp()) * 1000)::bigint + (c -> 4)::bigint
                WHERE r.namespace = p_namespace AND r.job = v_job AND r.slot_ms = (c -> 2)::bigint
                    AND r.token = c ->> 3 AND r.status = 'running' AND NOT r.released;
                v_answer := FOUND;
            WHEN 'Release' THEN
                -- In full: not while a transaction that confirmed the run is open, since it is anybody's afterwards.
                PERFORM FROM "leaselib".runs r
                WHERE r.namespace = p_namespace AND r.job = v_job AND r.slot_ms = (c -> 2)::bigint
                    AND r.token = c ->> 3 AND (r.status = 'running' OR r.released) FOR UPDATE;
                v_answer := FOUND;    -- also when sent again, whatever has become of the run since
                UPDATE "leaselib".runs r SET released = true, handovers = r.handovers + 1,
                    lease_end_ms = floor(extract(epoch FROM clock_timestamp()) * 1000),
                    checkpoint = coalesce(c ->> 4, r.checkpoint)
                WHERE r.namespace = p_namespace AND r.job = v_job AND r.slot_ms = (c -> 2)::bigint
                    AND r.token = c ->> 3 AND r.status = 'running' AND NOT r.released;
            WHEN 'Unfinished' THEN
                v_answer := to_json(ARRAY(SELECT r FROM "leaselib".unfinished_1(p_namespace, c -> 1) AS r));
            WHEN 'Get' THEN
                v_answer := (SELECT r FROM "leaselib".get_1(p_namespace, v_job, (c -> 2)::bigint) AS r);
            WHEN 'Runs' THEN
                v_answer := to_json(ARRAY(SELECT r FROM "leaselib".runs_1(p_namespace, v_job, (c -> 2)::bigint) AS r));
            WHEN 'Jobs' THEN
                v_answer := to_json(ARRAY(SELECT j FROM "leaselib".jobs_1(p_namespace) AS j));
            WHEN 'States' THEN
                v_answer := to_json(ARRAY(
                    SELECT "leaselib".state_4(p_namespace, asked.job, (c -> 2)::integer)
                    FROM jsonb_array_elements_text(c -> 1) WITH ORDINALITY AS asked (job, n) ORDER BY asked.n));
            WHEN 'Purge' THEN
                v_answer := "leaselib".purge_4(p_namespace, v_job, (c -> 2)::boolean);
            WHEN 'Ping' THEN
                IF (c -> 1)::boolean THEN
                    UPDATE "leaselib".namespaces n SET epoch = n.epoch WHERE n.namespace = p_namespace;
                END IF;
                v_answer := floor(extract(epoch FROM clock_timestamp()) * 1000)::bigint;
            END CASE;
        EXCEPTION WHEN OTHERS THEN
            v_answer := json_build_object('sqlstate', SQLSTATE, 'message', SQLERRM);
            IF SQLSTATE = '55P03' AND p_wait_ms = 0 THEN
                v_held := v_job;
                PERFORM set_config('lock_timeout', '1ms', true);    -- the trip has waited
            END IF;
        END;
        v_answers := v_answers || ',' || coalesce(v_answer, 'null');
    END LOOP;
    RETURN '[' || coalesce(to_json(v_epoch)::text, 'null') || v_answers || ']';
END
$$;
CREATE FUNCTION leaselib.unfinished_1(p_namespace text, p_jobs jsonb) RETURNS SETOF json
    LANGUAGE sql STABLE
    AS $$
    SELECT "leaselib".run_3(r) FROM jsonb_array_elements_text(p_jobs) AS asked
    JOIN "leaselib".runs r ON r.namespace = p_namespace AND r.job = asked AND r.status = 'running'
    ORDER BY r.slot_ms, r.job
$$;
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
INSERT INTO leaselib.jobs VALUES ('default', 'report', 1797921925685, NULL, 2, '{"keep": 9999000}');
INSERT INTO leaselib.jobs VALUES ('default', 'Läufer ✓ 漢字 {a}:b/''x''', 1797921925699, NULL, 2, '{"keep": 9999000}');
INSERT INTO leaselib.jobs VALUES ('default', 'nnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnn', 1797921925713, NULL, 2, '{"keep": 9999000}');
INSERT INTO leaselib.jobs VALUES ('default', 'lives', 1797921925721, NULL, 1, '{"keep": 9999000}');
INSERT INTO leaselib.jobs VALUES ('default', 'handed over', 1797921925727, NULL, 1, '{"keep": 9999000}');
INSERT INTO leaselib.jobs VALUES ('default', 'died', 1797921925749, NULL, 1, '{"keep": 9999000}');
INSERT INTO leaselib.jobs VALUES ('default', 'dead', 1797921925758, NULL, 1, '{"keep": 9999000}');
INSERT INTO leaselib.jobs VALUES ('default', 'superseded', 1797921925772, NULL, 2, '{"keep": 9999000}');
INSERT INTO leaselib.jobs VALUES ('default', 'purged', 1797921926490, 1797921924000, 1, '{"ran": [-62135596800000, 1797921826000, 1797921826000, 1797921924000], "keep": 9999000}');
INSERT INTO leaselib.namespaces VALUES ('default', '1797921925673-325ae4ac3ff1462ca2dd25d81ed0a64a');
INSERT INTO leaselib.runs VALUES ('default', 'report', 1797921025000, 'success', 1, 0, 'report-900-1', 'api-1', 1797921925676, 30000, 1797921955676, false, 'scheduled', 1797921925676, 1797921925685, NULL, NULL, '[]');
INSERT INTO leaselib.runs VALUES ('default', 'report', 1797921125000, 'failed', 1, 0, 'report-800-1', 'api-1', 1797921925685, 30000, 1797921955685, false, 'catch-up', 1797921925685, 1797921925692, 'ValueError: Läufer ✓ 漢字 {a}:b/''x''
second line	"quoted"', NULL, '[]');
INSERT INTO leaselib.runs VALUES ('default', 'Läufer ✓ 漢字 {a}:b/''x''', 1797921025000, 'success', 1, 0, 'Läufer ✓ -900-1', 'api-1', 1797921925692, 30000, 1797921955692, false, 'scheduled', 1797921925692, 1797921925699, NULL, NULL, '[]');
INSERT INTO leaselib.runs VALUES ('default', 'Läufer ✓ 漢字 {a}:b/''x''', 1797921125000, 'failed', 1, 0, 'Läufer ✓ -800-1', 'api-1', 1797921925699, 30000, 1797921955699, false, 'catch-up', 1797921925699, 1797921925706, 'ValueError: Läufer ✓ 漢字 {a}:b/''x''
second line	"quoted"', NULL, '[]');
INSERT INTO leaselib.runs VALUES ('default', 'nnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnn', 1797921025000, 'success', 1, 0, 'nnnnnnnnn-900-1', 'api-1', 1797921925706, 30000, 1797921955706, false, 'scheduled', 1797921925706, 1797921925712, NULL, NULL, '[]');
INSERT INTO leaselib.runs VALUES ('default', 'nnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnn', 1797921125000, 'failed', 1, 0, 'nnnnnnnnn-800-1', 'api-1', 1797921925713, 30000, 1797921955713, false, 'catch-up', 1797921925713, 1797921925719, 'ValueError: Läufer ✓ 漢字 {a}:b/''x''
second line	"quoted"', NULL, '[]');
INSERT INTO leaselib.runs VALUES ('default', 'lives', 1797921225000, 'running', 1, 0, 'lives-700-1', 'api-1', 1797921925721, 3000000000000, 4797921925727, false, 'scheduled', 1797921925721, NULL, NULL, '{"page": 7, "names": ["L\u00e4ufer \u2713 \u6f22\u5b57 {a}:b/''x''", null, 1.5]}', '[]');
INSERT INTO leaselib.runs VALUES ('default', 'handed over', 1797921325000, 'running', 1, 1, 'handed ov-600-1', 'api-1', 1797921925727, 30000, 1797921925733, true, 'manual', 1797921925727, NULL, NULL, '[1, 2, 3]', '[]');
INSERT INTO leaselib.runs VALUES ('default', 'died', 1797921425000, 'interrupted', 3, 0, 'died-500-3', 'api-3', 1797921925749, 1, 1797921925750, false, 'takeover', 1797921925749, 1797921925756, 'max_attempts', NULL, '[[1, "api-1", 1797921925734, 1797921925735, "expired"], [2, "api-2", 1797921925741, 1797921925742, "expired"]]');
INSERT INTO leaselib.runs VALUES ('default', 'dead', 1797921525000, 'running', 1, 0, 'dead-400-1', 'api-1', 1797921925758, 1, 1797921925759, false, 'scheduled', 1797921925758, NULL, NULL, NULL, '[]');
INSERT INTO leaselib.runs VALUES ('default', 'superseded', 1797921625000, 'interrupted', 1, 0, 'supersede-300-1', 'api-1', 1797921925766, 1, 1797921925767, false, 'scheduled', 1797921925766, 1797921925772, 'superseded', NULL, '[]');
INSERT INTO leaselib.runs VALUES ('default', 'superseded', 1797921725000, 'success', 1, 0, 'supersede-200-1', 'api-1', 1797921925772, 30000, 1797921955772, false, 'scheduled', 1797921925772, 1797921925778, NULL, NULL, '[]');
INSERT INTO leaselib.runs VALUES ('default', 'purged', 1797921925000, 'success', 1, 0, 'purged-0-1', 'api-1', 1797921926490, 30000, 1797921956490, false, 'scheduled', 1797921926490, 1797921926497, NULL, NULL, '[]');
INSERT INTO leaselib.schema_version VALUES (true, 4, '{1,2,3,4}');
ALTER TABLE ONLY leaselib.jobs
    ADD CONSTRAINT jobs_pkey PRIMARY KEY (namespace, job);
ALTER TABLE ONLY leaselib.namespaces
    ADD CONSTRAINT namespaces_pkey PRIMARY KEY (namespace);
ALTER TABLE ONLY leaselib.runs
    ADD CONSTRAINT runs_pkey PRIMARY KEY (namespace, job, slot_ms);
ALTER TABLE ONLY leaselib.schema_version
    ADD CONSTRAINT schema_version_pkey PRIMARY KEY (one);
CREATE INDEX runs_running ON leaselib.runs USING btree (namespace, job, slot_ms) WHERE (status = 'running'::text);
