-- state_6: a job at a glance: its unfinished runs, its notes, the newest run, and how many of the newest p_counted have
-- each status.
DROP FUNCTION IF EXISTS {schema}.state_4(text, text, integer);
CREATE OR REPLACE FUNCTION {schema}.state_6(p_namespace text, p_job text, p_counted integer) RETURNS json
LANGUAGE sql STABLE AS $leaselib$
    SELECT json_build_array(
        ARRAY(SELECT {schema}.run_3(r) FROM {schema}.runs r
            WHERE r.namespace = p_namespace AND r.job = p_job AND r.status = 'running' ORDER BY r.slot_ms),
        (SELECT j.notes FROM {schema}.jobs j WHERE j.namespace = p_namespace AND j.job = p_job),
        (SELECT {schema}.run_3(r) FROM {schema}.runs r
            WHERE r.namespace = p_namespace AND r.job = p_job ORDER BY r.slot_ms DESC LIMIT least(p_counted, 1)),
        (SELECT coalesce(json_object_agg(t.status, t.number), '{}') FROM (
            SELECT newest.status, count(*) AS number FROM (SELECT r.status FROM {schema}.runs r
                WHERE r.namespace = p_namespace AND r.job = p_job ORDER BY r.slot_ms DESC LIMIT p_counted) AS newest
            GROUP BY newest.status) AS t))
$leaselib$;

-- purge_4: how many runs it removed. Of the job stays what keeps late claims from starting one of them again.
CREATE OR REPLACE FUNCTION {schema}.purge_4(p_namespace text, p_job text, p_force boolean) RETURNS bigint
LANGUAGE plpgsql AS $leaselib$
DECLARE
    c_lowest_ms CONSTANT bigint := -62135596800000;
    v_ran bigint[];
    v_gone bigint[];
BEGIN
    SELECT {schema}.ran_4(j.notes, j.floor_ms) INTO v_ran FROM {schema}.jobs j
    WHERE j.namespace = p_namespace AND j.job = p_job FOR NO KEY UPDATE;
    WITH gone AS (
        DELETE FROM {schema}.runs r
        WHERE r.namespace = p_namespace AND r.job = p_job AND (p_force OR r.status <> 'running') RETURNING r.slot_ms
    ) SELECT array_agg(gone.slot_ms ORDER BY gone.slot_ms) INTO v_gone FROM gone;
    IF v_gone IS NOT NULL THEN
        v_ran := {schema}.note_gone_4(coalesce(nullif(v_ran, '{}'), ARRAY[c_lowest_ms, v_gone[1]]), v_gone);
        UPDATE {schema}.jobs j SET kept = j.kept - cardinality(v_gone), floor_ms = v_ran[cardinality(v_ran)],
            notes = j.notes || jsonb_build_object('ran', v_ran)
        WHERE j.namespace = p_namespace AND j.job = p_job;
    END IF;
    DELETE FROM {schema}.jobs j
    WHERE j.namespace = p_namespace AND j.job = p_job AND j.kept = 0 AND j.notes ? 'keep' AND {schema}.forgettable_4(j);
    RETURN coalesce(cardinality(v_gone), 0);
END
$leaselib$;

-- trip_7: carries out a list of calls in one transaction, each check_invariants by itself. Answer: the namespace's epoch, then an
-- answer for each call; for one that failed an object with its `sqlstate` and `message`.
--
-- p_calls: each as [its type, its values ...], sorted by job. p_looks: a new namespace isn't begun. p_wait_ms: 0 the
-- first time. Then the trip waits 5 ms for others, as for another trip's commit: a call whose job is held for longer
-- fails with 55P03, and so do those of the same job behind it. They come again, each in a trip of its own, to wait for
-- so long.
CREATE OR REPLACE FUNCTION {schema}.trip_7(p_namespace text, p_calls jsonb, p_looks boolean, p_wait_ms integer)
RETURNS text LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan SET enable_seqscan = off
SET lock_timeout = '5ms'
AS $leaselib$
DECLARE
    c_young_ms CONSTANT bigint := 120000;
    c jsonb;               -- a call, and its usual values
    v_job text;
    v_held text;           -- the job that somebody holds
    v_epoch text;
    v_answer text;
    v_answers text := '';
    v_now_ms CONSTANT bigint := floor(extract(epoch FROM clock_timestamp()) * 1000);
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
    SELECT n.epoch INTO v_epoch FROM {schema}.namespaces n WHERE n.namespace = p_namespace;
    IF v_epoch IS NULL AND NOT p_looks THEN
        PERFORM set_config('lock_timeout', '1s', true);    -- whoever begins it at the same moment is waited for
        INSERT INTO {schema}.namespaces VALUES (p_namespace,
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
                    PERFORM FROM {schema}.jobs j WHERE j.namespace = p_namespace AND j.job = v_job FOR NO KEY UPDATE;
                    PERFORM FROM {schema}.runs r
                    WHERE r.namespace = p_namespace AND r.job = v_job AND r.status = 'running' FOR NO KEY UPDATE;
                EXCEPTION WHEN lock_not_available THEN    -- the call itself decides what that means
                END;
            END IF;
            CASE c ->> 0
            WHEN 'ClaimRequest' THEN
                v_answer := {schema}.claim_4(p_namespace, c, p_wait_ms > 0, false);
            WHEN 'Finish' THEN
                v_answer := {schema}.finish_6(p_namespace, v_job, (c -> 2)::bigint, c ->> 3, c ->> 4, c ->> 5, c ->> 6);
            WHEN 'Heartbeat' THEN
                UPDATE {schema}.runs r SET lease_ms = (c -> 4)::bigint, checkpoint = coalesce(c ->> 5, r.checkpoint),
                    lease_end_ms = floor(extract(epoch FROM clock_timestamp()) * 1000)::bigint + (c -> 4)::bigint
                WHERE r.namespace = p_namespace AND r.job = v_job AND r.slot_ms = (c -> 2)::bigint
                    AND r.token = c ->> 3 AND r.status = 'running' AND NOT r.released
                RETURNING to_json(r.error) INTO v_answer;
                IF v_answer IS NULL OR jsonb_array_length(c) < 7 THEN    -- older versions aren't told who cancelled it
                    v_answer := FOUND;
                END IF;
            WHEN 'Release' THEN
                -- In full: not while a transaction that confirmed the run is open, since it is anybody's afterwards.
                PERFORM FROM {schema}.runs r
                WHERE r.namespace = p_namespace AND r.job = v_job AND r.slot_ms = (c -> 2)::bigint
                    AND r.token = c ->> 3 AND (r.status = 'running' OR r.released) FOR UPDATE;
                v_answer := FOUND;    -- also when sent again, whatever has become of the run since
                UPDATE {schema}.runs r SET status = 'failed', ended_ms = v_now_ms, checkpoint = NULL
                WHERE r.namespace = p_namespace AND r.job = v_job AND r.slot_ms = (c -> 2)::bigint
                    AND r.token = c ->> 3 AND r.status = 'running' AND NOT r.released AND r.error IS NOT NULL;
                UPDATE {schema}.runs r SET released = true, handovers = r.handovers + 1,
                    lease_end_ms = floor(extract(epoch FROM clock_timestamp()) * 1000),
                    checkpoint = coalesce(c ->> 4, r.checkpoint)
                WHERE r.namespace = p_namespace AND r.job = v_job AND r.slot_ms = (c -> 2)::bigint
                    AND r.token = c ->> 3 AND r.status = 'running' AND NOT r.released;
            WHEN 'Unfinished' THEN
                v_answer := to_json(ARRAY(SELECT r FROM {schema}.unfinished_1(p_namespace, c -> 1) AS r));
            WHEN 'Get' THEN
                v_answer := (SELECT r FROM {schema}.get_1(p_namespace, v_job, (c -> 2)::bigint) AS r);
            WHEN 'Runs' THEN
                v_answer := to_json(ARRAY(SELECT r FROM {schema}.runs_1(p_namespace, v_job, (c -> 2)::bigint) AS r));
            WHEN 'Jobs' THEN
                v_answer := to_json(ARRAY(SELECT j FROM {schema}.jobs_1(p_namespace) AS j));
            WHEN 'Cancel' THEN    -- if nobody is at work on it, it ends
                UPDATE {schema}.runs r SET error = c ->> 3,
                    status = CASE WHEN r.released OR r.lease_end_ms <= v_now_ms THEN 'failed' ELSE 'running' END,
                    ended_ms = CASE WHEN r.released OR r.lease_end_ms <= v_now_ms THEN v_now_ms END,
                    checkpoint = CASE WHEN r.released OR r.lease_end_ms <= v_now_ms THEN NULL ELSE r.checkpoint END
                WHERE r.namespace = p_namespace AND r.job = v_job AND r.slot_ms = (c -> 2)::bigint
                    AND r.status = 'running';
                v_answer := FOUND;
            WHEN 'Steer' THEN
                INSERT INTO {schema}.jobs AS j (namespace, job, fence, kept, notes)
                VALUES (p_namespace, v_job, 0, 0, jsonb_strip_nulls((c ->> 2)::jsonb))
                ON CONFLICT (namespace, job) DO UPDATE SET notes = (j.notes || (c ->> 2)::jsonb)
                    - ARRAY(SELECT key FROM jsonb_each((c ->> 2)::jsonb) WHERE value = 'null');
                v_answer := true;
            WHEN 'Post' THEN
                v_answer := EXISTS (SELECT FROM {schema}.board b
                    WHERE b.namespace = p_namespace AND b.kind = c ->> 1 AND b.name = c ->> 2);
                IF c ->> 3 = '' THEN
                    DELETE FROM {schema}.board b
                    WHERE b.namespace = p_namespace AND b.kind = c ->> 1 AND b.name = c ->> 2;
                ELSIF c ->> 3 IS NOT NULL OR v_answer::boolean THEN
                    INSERT INTO {schema}.board AS b VALUES (p_namespace, c ->> 1, c ->> 2, v_now_ms, coalesce(c ->> 3, ''))
                    ON CONFLICT (namespace, kind, name) DO UPDATE SET at_ms = v_now_ms, text = coalesce(c ->> 3, b.text);
                END IF;
                IF (c -> 4)::integer > 0 THEN
                    DELETE FROM {schema}.board b WHERE b.namespace = p_namespace AND b.kind = c ->> 1
                        AND b.at_ms < v_now_ms - c_young_ms AND b.name NOT IN (SELECT o.name FROM {schema}.board o
                            WHERE o.namespace = p_namespace AND o.kind = c ->> 1
                            ORDER BY o.at_ms DESC, o.text DESC LIMIT (c -> 4)::integer);
                END IF;
            WHEN 'Board' THEN
                v_answer := to_json(ARRAY(SELECT json_build_array(b.name, b.at_ms, b.text) FROM {schema}.board b
                    WHERE b.namespace = p_namespace AND b.kind = c ->> 1 AND b.at_ms >= (c -> 2)::bigint
                    ORDER BY b.at_ms, b.text));
            WHEN 'Glances' THEN
                v_answer := to_json(ARRAY(
                    SELECT {schema}.state_6(p_namespace, asked.job, (c -> 2)::integer)
                    FROM jsonb_array_elements_text(c -> 1) WITH ORDINALITY AS asked (job, n) ORDER BY asked.n));
            WHEN 'States' THEN    -- as versions 4 and 5 ask, and of the notes they know one
                v_answer := to_json(ARRAY(
                    SELECT json_build_array(s.state -> 0, s.state -> 1 -> 'skipped', s.state -> 2, s.state -> 3)
                    FROM jsonb_array_elements_text(c -> 1) WITH ORDINALITY AS asked (job, n),
                        {schema}.state_6(p_namespace, asked.job, (c -> 2)::integer) AS s (state) ORDER BY asked.n));
            WHEN 'Look' THEN
                v_answer := (SELECT json_build_array(v_now_ms, count(*), coalesce(
                        json_agg({schema}.run_3(r)) FILTER (WHERE r.lease_end_ms BETWEEN (c -> 1)::bigint AND v_now_ms), '[]'))
                    FROM {schema}.runs r WHERE r.namespace = p_namespace AND r.status = 'running');
            WHEN 'Purge' THEN
                v_answer := {schema}.purge_4(p_namespace, v_job, (c -> 2)::boolean);
            WHEN 'Ping' THEN
                IF (c -> 1)::boolean THEN
                    UPDATE {schema}.namespaces n SET epoch = n.epoch WHERE n.namespace = p_namespace;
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
$leaselib$;
