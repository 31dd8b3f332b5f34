-- New tables. They exist already only when this migration is repeated as a repair.

-- The job indexes, which triggers derive from `jobs` (see 15_indexes.sql). Keeping them out of `jobs` lets a claim
-- update that table without touching an index (a HOT update). With a single index, stale statistics cannot make the
-- planner choose the wrong one.
IF v_installed_version = 0 OR to_regclass('{schema}.job_indexes') IS NULL THEN
    CREATE TABLE {schema}.job_indexes (
        namespace text COLLATE "C" NOT NULL,
        index_key text COLLATE "C" NOT NULL,  -- The name of the index, or 'due:' and a handler.
        time_ms bigint NOT NULL,
        job text COLLATE "C" NOT NULL,
        PRIMARY KEY (namespace, index_key, time_ms, job)
    ) WITH (
        -- Dead entries collect at the start of `due` and `overdue`, where every poll has to pass them.
        autovacuum_vacuum_scale_factor = 0.01,
        autovacuum_vacuum_threshold = 1000,
        vacuum_index_cleanup = true
    );
END IF;

-- The inputs of the runs that have one. Adding a column to `runs` would have to wait for handlers' transactions, and
-- every heartbeat would copy the input.
IF v_installed_version = 0 OR to_regclass('{schema}.run_inputs') IS NULL THEN
    CREATE TABLE {schema}.run_inputs (
        namespace text COLLATE "C" NOT NULL,
        job text COLLATE "C" NOT NULL,
        slot_ms bigint NOT NULL,
        run_input text COLLATE "C" NOT NULL,
        PRIMARY KEY (namespace, job, slot_ms)
    );
END IF;

-- Give the roles that use the schema the same access to the new tables as to `jobs`.
DECLARE
    v_grant text;
BEGIN
    REVOKE ALL ON {schema}.job_indexes, {schema}.run_inputs FROM PUBLIC;
    FOR v_grant IN
        SELECT format(
            'GRANT %s ON {schema}.job_indexes, {schema}.run_inputs TO %s',
            acl.privilege_type, CASE acl.grantee WHEN 0 THEN 'PUBLIC' ELSE acl.grantee::regrole::text END)
        FROM pg_class c, aclexplode(c.relacl) AS acl
        WHERE c.oid = to_regclass('{schema}.jobs')
    LOOP
        EXECUTE v_grant;
    END LOOP;
END;
