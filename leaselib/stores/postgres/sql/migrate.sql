-- Create leaselib's schema, or upgrade it to version {version}. Requires PostgreSQL 13 or newer.
--
-- The script applies only the migrations that the schema lacks. It is safe to run repeatedly and while instances are
-- running, and it never changes a newer schema.
--
-- Times are milliseconds since the Unix epoch on the server's clock. The number at the end of a function's name is the
-- schema version that introduced the function.

-- After waiting for the advisory lock, this transaction must see what the previous holder committed.
SET TRANSACTION ISOLATION LEVEL READ COMMITTED;
SET LOCAL search_path = pg_catalog, pg_temp;
-- Claims queue behind a migration that waits for a table lock, so the wait must be short.
SET LOCAL lock_timeout = '{lock_timeout_s}s';
SELECT pg_advisory_xact_lock(hashtextextended('leaselib schema {schema}', 0));

DO $migrate$
DECLARE
    v_installed_version integer := 0;
    v_served_versions integer[];
    v_existing_functions oid[];
    v_authorized_roles text;
    v_new_function regprocedure;
BEGIN
    IF getdatabaseencoding() <> 'UTF8' THEN
        RAISE feature_not_supported USING MESSAGE = format(
            'leaselib requires the encoding UTF8, but database %I uses %s. Create a suitable database with: '
            'CREATE DATABASE name ENCODING ''UTF8'' TEMPLATE template0',
            current_database(), getdatabaseencoding());
    END IF;

    IF to_regclass('{schema}.schema_version') IS NOT NULL THEN
        SELECT schema_version.version, schema_version.serves INTO v_installed_version, v_served_versions
        FROM {schema}.schema_version;
        -- If the table was truncated, only the first migration is known to be present.
        v_installed_version := coalesce(v_installed_version, 1);
    END IF;

    IF v_installed_version > {version} THEN
        IF {version} <> ALL (v_served_versions) THEN
            RAISE feature_not_supported USING MESSAGE = format(
                'Schema {schema} has version %s, but this release supports versions up to {version}. '
                'Upgrade leaselib, or select another schema with ?schema=NAME', v_installed_version);
        END IF;
        RETURN;
    ELSIF v_installed_version = {version} THEN
        IF to_regproc('{schema}.execute_batch_{version}') IS NOT NULL THEN
            RETURN;
        END IF;
        -- The functions are missing, for example because only the tables were restored from a backup. Repeat all
        -- migrations but the first, because the types that the functions need may be missing too.
        v_installed_version := 1;
    END IF;

    v_existing_functions := ARRAY(SELECT oid FROM pg_proc WHERE pronamespace = to_regnamespace('{schema}'));
    -- The privileges of the newest ping function show which roles use the schema.
    SELECT string_agg(CASE acl.grantee WHEN 0 THEN 'PUBLIC' ELSE acl.grantee::regrole::text END, ', ')
    INTO v_authorized_roles
    FROM pg_proc p, aclexplode(p.proacl) AS acl
    WHERE p.oid = coalesce(to_regproc('{schema}.ping_8'), to_regproc('{schema}.ping_1'));

{migrations}

    -- PostgreSQL lets every role execute a new function. Restrict that to the roles that used the schema before.
    FOR v_new_function IN
        SELECT oid FROM pg_proc
        WHERE pronamespace = to_regnamespace('{schema}') AND proname ~ '_[0-9]+$' AND oid <> ALL (v_existing_functions)
    LOOP
        EXECUTE format('REVOKE ALL ON FUNCTION %s FROM PUBLIC', v_new_function);
        IF v_authorized_roles IS NOT NULL THEN
            EXECUTE format('GRANT EXECUTE ON FUNCTION %s TO %s', v_new_function, v_authorized_roles);
        END IF;
    END LOOP;

    INSERT INTO {schema}.schema_version (version, serves)
    VALUES ({version}, ARRAY(SELECT generate_series({oldest_client_version}, {version})))
    ON CONFLICT (one) DO UPDATE SET version = {version}, serves = excluded.serves;
EXCEPTION WHEN duplicate_table OR duplicate_object OR undefined_column THEN
    RAISE duplicate_object USING MESSAGE = format(
        'Schema {schema} contains a conflicting object of another application: %s. Nothing was changed. '
        'Give leaselib its own schema with ?schema=NAME', SQLERRM);
END
$migrate$;
