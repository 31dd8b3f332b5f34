-- What a handler calls in a transaction of its own, so that effect and record commit together or not at all.

-- keepalive_4: has the server notice within half a minute that the caller's host is gone, until the transaction ends: so
-- long nobody else gets the run. By default it notices after two hours.
CREATE OR REPLACE FUNCTION {schema}.keepalive_4() RETURNS void LANGUAGE sql AS $leaselib$
    SELECT set_config('tcp_keepalives_idle', '15', true), set_config('tcp_keepalives_interval', '5', true),
        set_config('tcp_keepalives_count', '3', true)
$leaselib$;

-- confirm_2: whether this attempt still holds the run: its token is current, the run is running and was not released.
-- If so, nobody takes the run over, ends it in favour of a newer one, or hands it over, until the caller's transaction
-- has ended: its row stays locked, in the strength that lets the runner's own heartbeats pass.
--
-- That lock is also had on a version of the row that an update has just replaced, since no update changes the key. So
-- what it holds is looked at again: by a newer snapshot, or where the transaction has only one, by a lock that is
-- refused (40001) if anything has changed since, and given back at once.
CREATE OR REPLACE FUNCTION {schema}.confirm_2(p_namespace text, p_job text, p_slot_ms bigint, p_token text)
RETURNS boolean LANGUAGE plpgsql SET enable_seqscan = off AS $leaselib$
BEGIN
    PERFORM {schema}.keepalive_4();
    PERFORM FROM {schema}.runs r
    WHERE r.namespace = p_namespace AND r.job = p_job AND r.slot_ms = p_slot_ms AND r.token = p_token
    FOR KEY SHARE;
    IF current_setting('transaction_isolation') IN ('repeatable read', 'serializable') THEN
        BEGIN
            PERFORM FROM {schema}.runs r
            WHERE r.namespace = p_namespace AND r.job = p_job AND r.slot_ms = p_slot_ms FOR NO KEY UPDATE;
            RAISE EXCEPTION USING ERRCODE = 'LEASE', MESSAGE = 'gives the second lock back';
        EXCEPTION WHEN SQLSTATE 'LEASE' THEN
        END;
    END IF;
    PERFORM FROM {schema}.runs r
    WHERE r.namespace = p_namespace AND r.job = p_job AND r.slot_ms = p_slot_ms
        AND r.token = p_token AND r.status = 'running' AND NOT r.released;
    RETURN FOUND;
END
$leaselib$;

-- finish_6: rule 4. Sent again, it locks: that is a write, so that a synchronous standby confirms it too.
CREATE OR REPLACE FUNCTION {schema}.finish_6(
    p_namespace text, p_job text, p_slot_ms bigint, p_token text, p_status text, p_error text, p_words text
) RETURNS boolean LANGUAGE plpgsql AS $leaselib$
BEGIN
    UPDATE {schema}.runs r SET status = p_status, error = p_error, checkpoint = p_words,
        ended_ms = floor(extract(epoch FROM clock_timestamp()) * 1000)
    WHERE r.namespace = p_namespace AND r.job = p_job AND r.slot_ms = p_slot_ms
        AND r.token = p_token AND r.status = 'running' AND NOT r.released;
    IF NOT FOUND THEN
        PERFORM FROM {schema}.runs r WHERE r.namespace = p_namespace AND r.job = p_job AND r.slot_ms = p_slot_ms
            AND r.token = p_token AND r.status = p_status FOR NO KEY UPDATE;
    END IF;
    RETURN FOUND;
END
$leaselib$;

-- finish_in_2: a finish as a part of the caller's transaction, whose settings it leaves alone: whatever happens to the
-- commit happens to the effect and to the record alike.
CREATE OR REPLACE FUNCTION {schema}.finish_in_2(
    p_namespace text, p_job text, p_slot_ms bigint, p_token text, p_status text
) RETURNS boolean LANGUAGE sql SET enable_seqscan = off AS $leaselib$
    SELECT {schema}.keepalive_4();
    SELECT {schema}.finish_6(p_namespace, p_job, p_slot_ms, p_token, p_status, NULL, NULL)
$leaselib$;
DROP FUNCTION IF EXISTS {schema}.finish_3(text, text, bigint, text, text, text);
