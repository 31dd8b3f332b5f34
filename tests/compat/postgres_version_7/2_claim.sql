-- run_3: a run as a JSON array, in the order of leaselib's Record.
CREATE OR REPLACE FUNCTION {schema}.run_3(r {schema}.runs) RETURNS json LANGUAGE sql STABLE AS $leaselib$
    SELECT pg_catalog.json_build_array(
        r.job, r.slot_ms, r.status, r.attempt, r.handovers, r.token, r.runner, r.fence, r.lease_ms, r.lease_end_ms,
        r.released, r.reason, r.started_ms, r.ended_ms, r.error, r.checkpoint, r.past)
$leaselib$;

-- ran_4, note_gone_4: the ranges in which all trimmed and purged slots of a job lie, and with more of them; see `_ran`
-- and `_note_gone` in leaselib/_rules.py. forgettable_4: whether a job without runs is listed no more.
CREATE OR REPLACE FUNCTION {schema}.ran_4(p_notes jsonb, p_floor_ms bigint) RETURNS bigint[] LANGUAGE plpgsql IMMUTABLE
AS $leaselib$
DECLARE
    c_lowest_ms CONSTANT bigint := -62135596800000;
    v_ran bigint[] := ARRAY(SELECT ran::bigint FROM jsonb_array_elements_text(p_notes -> 'ran') AS ran);
BEGIN
    IF p_floor_ms > coalesce(v_ran[cardinality(v_ran)], c_lowest_ms) THEN
        RETURN coalesce(nullif(v_ran[:cardinality(v_ran) - 1], '{}'), ARRAY[c_lowest_ms]) || p_floor_ms;
    END IF;
    RETURN v_ran;
END
$leaselib$;

CREATE OR REPLACE FUNCTION {schema}.note_gone_4(p_ran bigint[], p_slots bigint[]) RETURNS bigint[]
LANGUAGE plpgsql IMMUTABLE AS $leaselib$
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
$leaselib$;

CREATE OR REPLACE FUNCTION {schema}.forgettable_4(j {schema}.jobs) RETURNS boolean LANGUAGE plpgsql AS $leaselib$
DECLARE
    c_late_tolerance_ms CONSTANT bigint := 10000;
    c_trim_margin_ms CONSTANT bigint := 60000;
BEGIN
    RETURN j.notes -> 'paused' -> 0 IS DISTINCT FROM 'null' AND j.notes -> 'schedule' ->> 0 IS NULL
        AND extract(epoch FROM clock_timestamp()) * 1000
            - greatest(j.fence, j.floor_ms, (j.notes -> 'paused' ->> 0)::bigint, (j.notes -> 'schedule' ->> 1)::bigint)
            > coalesce((j.notes -> 'keep')::bigint, 0) + c_late_tolerance_ms + c_trim_margin_ms;
END
$leaselib$;

-- claim_4: rules 1, 3, 5 and 6, as in leaselib/_rules.py, which says why. c: the call's name, then the values of a
-- ClaimRequest: 4 runner, 6 max_attempts, 8 max_late_ms, 9 keep_ms, 10 history_size, 14 schedule, and those declared
-- below; older versions end earlier. Answer:
-- [outcome, this server's clock when it decided, the slots that it ended, the run]. For `overlap` that is the one in
-- the way, and for a new run its fence is enough; null if there is none.
--
-- What would change nothing is answered at once, and locks nothing. Else it locks the job's row, begins again, and
-- locks the dead runs. One that somebody else holds is alive, as somebody is at work on it; but unless p_last the claim
-- is refused (lock_not_available) and comes again, as a finish may be on its way.
CREATE OR REPLACE FUNCTION {schema}.claim_4(p_namespace text, c jsonb, p_last boolean, p_locked boolean) RETURNS json
LANGUAGE plpgsql AS $leaselib$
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
    v_job {schema}.jobs;
    v_run {schema}.runs;               -- the run that is asked for
    v_other {schema}.runs;
    v_live {schema}.runs;              -- the newest other run that is alive, or stands for those that weren't looked at
    v_latest {schema}.runs;            -- the newest other run that is running
    v_ran bigint[] := '{}';            -- see ran_4
    v_skipped jsonb;                   -- the latest slot that was refused: [slot_ms, why, how many in a row]
    v_local jsonb;                     -- the latest slot with a local time: [slot_ms, that and its zone]
    v_notes jsonb := '{}';             -- what is new in the job's notes
    v_gone bigint[];                   -- trimmed slots
    v_held_up text;                    -- how people hold up a new run
    v_refusal text;                    -- how a new run is refused whose slot, or local time, was dealt with
    v_running bigint := 0;             -- how many others are running
    v_dead bigint[] := '{}';           -- slots of the runs that are dead
    v_newer boolean := false;          -- whether a newer run has started
    v_again boolean := false;          -- whether a lease has to be cut, or what was seen has changed
    v_fence bigint;
BEGIN
    SELECT j.* INTO v_job FROM {schema}.jobs j WHERE j.namespace = p_namespace AND j.job = p_job;
    IF p_slot_ms <= v_job.floor_ms THEN
        v_ran := {schema}.ran_4(v_job.notes, v_job.floor_ms);
        v_newer := EXISTS (SELECT FROM unnest(v_ran) AS edge WHERE p_slot_ms < edge AND edge <= v_now_ms + c_early_ms);
    END IF;
    IF (v_job.notes -> 'skipped' -> 0)::bigint <= v_now_ms + c_early_ms THEN    -- else the clock ran ahead
        v_skipped := v_job.notes -> 'skipped';
    END IF;
    v_local := v_job.notes -> 'local';
    v_held_up := CASE
        WHEN p_reason = 'manual' THEN NULL
        WHEN v_job.notes ? 'paused' AND coalesce(p_slot_ms < (v_job.notes -> 'paused' ->> 0)::bigint
            AND NOT (v_job.notes -> 'paused' -> 0 = v_job.notes -> 'paused' -> 1
                AND (v_job.notes -> 'paused' -> 1)::bigint > v_now_ms + c_early_ms), true) THEN 'paused'
        WHEN p_slot_ms < (v_job.notes -> 'schedule' -> 1)::bigint
            AND (v_job.notes -> 'schedule' -> 1)::bigint <= v_now_ms + c_early_ms
            OR v_job.notes -> 'schedule' ->> 0 IS DISTINCT FROM coalesce(c ->> 14, '')
                AND v_job.notes -> 'schedule' ->> 0 IS NOT NULL THEN 'rescheduled'
    END;
    v_refusal := CASE
        WHEN p_reason = 'catch-up' AND v_skipped ->> 1 = 'overlap' AND p_slot_ms <= (v_skipped -> 0)::bigint THEN 'overlap'
        WHEN split_part(p_local, ' ', 2) = split_part(v_local ->> 1, ' ', 2) AND p_slot_ms <> (v_local -> 0)::bigint
            AND (p_local = v_local ->> 1 OR (p_slot_ms > (v_local -> 0)::bigint)
                <> (p_local COLLATE "C" > v_local ->> 1)) THEN 'repeated'
    END;
    FOR v_other IN
        (
            SELECT r.* FROM {schema}.runs r WHERE r.namespace = p_namespace AND r.job = p_job AND r.slot_ms >= p_slot_ms
                AND (r.slot_ms = p_slot_ms OR r.status <> 'running')
            ORDER BY r.slot_ms LIMIT 2    -- the run itself, however many others are running, and a newer one
        ) UNION ALL (
            SELECT r.* FROM {schema}.runs r
            WHERE r.namespace = p_namespace AND r.job = p_job AND r.slot_ms <> p_slot_ms AND r.status = 'running'
            ORDER BY r.slot_ms LIMIT c_most_running + 1
        )
    LOOP
        v_newer := v_newer OR v_other.slot_ms > p_slot_ms AND v_other.slot_ms <= v_now_ms + c_early_ms;
        IF v_other.status <> 'running' THEN
            CONTINUE WHEN v_other.slot_ms > p_slot_ms;
        ELSIF (v_other.released OR v_other.lease_end_ms <= v_now_ms) AND v_running < c_most_running THEN
            IF p_locked THEN
                PERFORM FROM {schema}.runs r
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
                UPDATE {schema}.runs r SET lease_end_ms = v_now_ms + r.lease_ms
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
            WHEN v_held_up IS NOT NULL THEN v_held_up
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
        WHEN v_run.error IS NOT NULL THEN 'cancelled run'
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
        INSERT INTO {schema}.jobs AS j VALUES (p_namespace, p_job, v_fence, NULL, 1, v_notes)
        ON CONFLICT (namespace, job) DO UPDATE SET
            fence = v_fence, kept = j.kept + (v_outcome = 'new')::integer, notes = j.notes || v_notes
        WHERE j.fence = v_job.fence AND j.kept = v_job.kept;
        v_again := NOT FOUND;
    ELSE
        v_again := NOT p_locked AND (v_again OR v_running > c_most_running
            OR v_outcome IN ('next', 'new', 'again', 'superseded run', 'spent run', 'cancelled run'));
    END IF;
    IF v_again THEN
        PERFORM FROM {schema}.jobs j WHERE j.namespace = p_namespace AND j.job = p_job FOR NO KEY UPDATE;
        RETURN {schema}.claim_4(p_namespace, c, p_last, true);
    END IF;

    CASE v_outcome
    WHEN 'new' THEN
        INSERT INTO {schema}.runs VALUES (
            p_namespace, p_job, p_slot_ms, 'running', 1, 0, p_token, c ->> 4, v_fence, p_lease_ms,
            v_now_ms + p_lease_ms, false, p_reason, v_now_ms, NULL, NULL, NULL, '[]');
        IF v_job.kept - v_running > (c -> 10)::bigint THEN
            WITH old AS (    -- by their places: by their slots the server would read the job's whole history
                DELETE FROM {schema}.runs r WHERE r.ctid = ANY (ARRAY(
                    SELECT o.ctid FROM {schema}.runs o
                    WHERE o.namespace = p_namespace AND o.job = p_job AND o.status <> 'running'
                        AND o.slot_ms < v_now_ms - (c -> 9)::bigint - c_late_tolerance_ms - c_trim_margin_ms
                    ORDER BY o.slot_ms LIMIT least(c_trim_batch, v_job.kept - v_running - (c -> 10)::bigint)))
                RETURNING r.slot_ms
            ) SELECT array_agg(old.slot_ms ORDER BY old.slot_ms) INTO v_gone FROM old;
        END IF;
        IF v_gone[1] > v_job.floor_ms AND v_gone[cardinality(v_gone)] <= v_job.floor_ms + c_least_gap_ms THEN
            UPDATE {schema}.jobs j SET kept = j.kept - cardinality(v_gone), floor_ms = v_gone[cardinality(v_gone)]
            WHERE j.namespace = p_namespace AND j.job = p_job;
        ELSIF v_gone IS NOT NULL THEN
            v_ran := {schema}.note_gone_4({schema}.ran_4(v_job.notes, v_job.floor_ms), v_gone);
            UPDATE {schema}.jobs j SET kept = j.kept - cardinality(v_gone), floor_ms = v_ran[cardinality(v_ran)],
                notes = j.notes || jsonb_build_object('ran', v_ran)
            WHERE j.namespace = p_namespace AND j.job = p_job;
        END IF;
        IF coalesce((v_skipped -> 0)::bigint = p_slot_ms, v_job.notes ? 'skipped') THEN    -- claimed earlier, or ahead
            UPDATE {schema}.jobs j SET notes = j.notes - 'skipped' WHERE j.namespace = p_namespace AND j.job = p_job;
        END IF;
    WHEN 'next' THEN    -- what is overwritten here never reaches `sound` in _records.py
        IF least(v_run.fence, v_run.lease_ms) < 0 OR greatest(v_run.fence, v_run.lease_ms) > 1::bigint << 53 THEN
            RAISE data_corrupted USING MESSAGE = 'what is stored is malformed: the run of slot ' || p_slot_ms
                || ' has fence ' || v_run.fence || ' and lease ' || v_run.lease_ms;
        END IF;
        UPDATE {schema}.runs r SET
            attempt = r.attempt + 1, token = p_token, runner = c ->> 4, fence = v_fence,
            lease_ms = p_lease_ms, lease_end_ms = v_now_ms + p_lease_ms, released = false,
            reason = CASE WHEN r.released THEN 'hand-over' ELSE 'takeover' END, started_ms = v_now_ms,
            past = CASE WHEN jsonb_array_length(r.past) < c_log_entries THEN r.past ELSE r.past - 0 END
                || jsonb_build_array(jsonb_build_array(r.attempt, r.runner, r.started_ms, r.lease_end_ms,
                    CASE WHEN r.released THEN 'handed-over' ELSE 'expired' END))
        WHERE r.namespace = p_namespace AND r.job = p_job AND r.slot_ms = p_slot_ms RETURNING r.* INTO v_run;
    WHEN 'again' THEN    -- the answer was lost; a write, so that a synchronous standby confirms it too
        UPDATE {schema}.runs r SET lease_end_ms = v_now_ms + r.lease_ms
        WHERE r.namespace = p_namespace AND r.job = p_job AND r.slot_ms = p_slot_ms RETURNING r.* INTO v_run;
    WHEN 'superseded run', 'spent run', 'cancelled run' THEN    -- one that was cancelled has failed
        UPDATE {schema}.runs r SET status = CASE WHEN r.error IS NULL THEN 'interrupted' ELSE 'failed' END,
            error = coalesce(r.error, CASE v_outcome WHEN 'spent run' THEN 'max_attempts' ELSE 'superseded' END),
            ended_ms = v_now_ms, checkpoint = NULL
        WHERE r.namespace = p_namespace AND r.job = p_job AND r.slot_ms = p_slot_ms RETURNING r.* INTO v_run;
    WHEN 'overlap', 'repeated', 'superseded', 'late', 'paused' THEN
        IF v_run.slot_ms IS NULL AND v_job.fence > 0 AND p_reason <> 'manual'
            AND p_slot_ms > coalesce((v_skipped -> 0)::bigint, c_lowest_ms) THEN
            PERFORM FROM {schema}.jobs j WHERE j.namespace = p_namespace AND j.job = p_job
            FOR NO KEY UPDATE SKIP LOCKED;    -- whoever holds it notes the same, or starts a run
            IF FOUND THEN
                UPDATE {schema}.jobs j SET notes = j.notes || jsonb_build_object('skipped', jsonb_build_array(
                    p_slot_ms, v_outcome, 1 + CASE WHEN EXISTS (    -- a run has started since
                        SELECT FROM {schema}.runs r WHERE r.namespace = p_namespace AND r.job = p_job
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
        UPDATE {schema}.runs r SET status = CASE WHEN r.error IS NULL THEN 'interrupted' ELSE 'failed' END,
            error = coalesce(r.error, 'superseded'), ended_ms = v_now_ms, checkpoint = NULL
        WHERE r.namespace = p_namespace AND r.job = p_job AND r.slot_ms = ANY (v_dead) AND r.status = 'running';
    END IF;
    RETURN json_build_array(CASE
        WHEN v_outcome IN ('new', 'next', 'again') THEN 'won'
        WHEN v_outcome IN ('superseded run', 'spent run', 'cancelled run') THEN 'interrupted'
        WHEN v_outcome = v_held_up AND jsonb_array_length(c) < 15 THEN 'superseded'    -- as older versions know it
        ELSE v_outcome
    END, v_now_ms, v_dead, CASE
        WHEN v_outcome = 'new' THEN to_json(v_fence)    -- whoever asked knows the rest
        WHEN v_run.slot_ms IS NOT NULL THEN {schema}.run_3(v_run)
    END);
END
$leaselib$;
