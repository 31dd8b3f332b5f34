-- What leaselib keeps in PostgreSQL (13 or newer), schema version 7. Each statement may be run again, as at an upgrade.
--
-- All times are whole milliseconds since 1970-01-01T00:00:00Z on this server's clock. Names collate "C": equal only if
-- they have the same characters, and sorted the same everywhere. A function's number is the version that brought it.
-- What instances of older versions call stays and means the same, in terms of today's rules. A version that can't let
-- them go on drops their functions.

SET TRANSACTION ISOLATION LEVEL READ COMMITTED;    -- whoever waited for the lock sees what its last owner did
SET LOCAL lock_timeout = '3s';    -- whoever comes after a migration that waits for a table waits too
SELECT pg_advisory_xact_lock(hashtextextended('leaselib schema {schema}', 0));

DO $leaselib$
DECLARE
    v_newer integer;
BEGIN
    IF getdatabaseencoding() <> 'UTF8' THEN
        RAISE feature_not_supported USING MESSAGE = format('leaselib needs a database with the encoding UTF8, and that '
            'of %I is %s. Use another one: CREATE DATABASE name ENCODING ''UTF8'' TEMPLATE template0',
            current_database(), getdatabaseencoding());
    END IF;
    IF to_regclass('{schema}.schema_version') IS NOT NULL THEN
        SELECT schema_version.version INTO v_newer FROM {schema}.schema_version
        WHERE NOT 7 = ANY (schema_version.serves) AND schema_version.version > 7;
        IF FOUND THEN
            RAISE feature_not_supported USING MESSAGE = format('the schema {schema} has version %s, and this leaselib '
                'knows versions up to 7 only. Upgrade leaselib, or use another schema: ?schema=NAME', v_newer);
        END IF;
        RETURN;
    END IF;
    IF to_regnamespace('{schema}') IS NULL THEN    -- IF NOT EXISTS asks for the right to create one all the same
        CREATE SCHEMA {schema};
    END IF;
    -- One row. `serves` lists the schema versions whose library may use this schema.
    CREATE TABLE {schema}.schema_version (
        one boolean PRIMARY KEY DEFAULT true CHECK (one),
        version integer NOT NULL,
        serves integer[] NOT NULL
    );
    -- A namespace's epoch names this very store: another one means that the tables were emptied or replaced.
    CREATE TABLE {schema}.namespaces (
        namespace text COLLATE "C" PRIMARY KEY,
        epoch text NOT NULL
    );
    -- What is remembered of a job beside its runs. Its row is also the lock by which claims of the job take turns.
    CREATE TABLE {schema}.jobs (
        namespace text COLLATE "C" NOT NULL,
        job text COLLATE "C" NOT NULL,
        fence bigint NOT NULL,     -- the last one handed out
        floor_ms bigint,           -- the highest slot ever trimmed or purged
        kept bigint NOT NULL,      -- how many rows the job has in `runs`
        PRIMARY KEY (namespace, job)
    ) WITH (fillfactor = 50);
    -- One row for each run, as leaselib's Record. `past`: [[number, runner, started_ms, ended_ms, outcome], ...]. No
    -- CHECK constraints, which the server would parse at every heartbeat: whoever reads a row looks at each value.
    CREATE TABLE {schema}.runs (
        namespace text COLLATE "C" NOT NULL, job text COLLATE "C" NOT NULL, slot_ms bigint NOT NULL,
        status text COLLATE "C" NOT NULL, attempt bigint NOT NULL, handovers bigint NOT NULL,
        token text COLLATE "C" NOT NULL, runner text COLLATE "C" NOT NULL, fence bigint NOT NULL,
        lease_ms bigint NOT NULL, lease_end_ms bigint NOT NULL, released boolean NOT NULL,
        reason text COLLATE "C" NOT NULL, started_ms bigint NOT NULL, ended_ms bigint,
        error text COLLATE "C", checkpoint text COLLATE "C", past jsonb NOT NULL,
        PRIMARY KEY (namespace, job, slot_ms)
    ) WITH (fillfactor = 70);
    CREATE INDEX runs_running ON {schema}.runs (namespace, job, slot_ms) WHERE status = 'running';
    REVOKE ALL ON {schema}.schema_version, {schema}.namespaces, {schema}.jobs, {schema}.runs FROM PUBLIC;
    INSERT INTO {schema}.schema_version (version, serves) VALUES (7, '{1,2,3,4,5,6,7}');
EXCEPTION WHEN duplicate_table OR duplicate_object OR undefined_column THEN
    RAISE duplicate_object USING MESSAGE = 'the schema {schema} holds something of another program where leaselib '
        'would keep its own: ' || SQLERRM || '. Nothing was changed. Give leaselib a schema of its own: ?schema=NAME';
END
$leaselib$;

-- From earlier versions. `notes`: what else there is to remember of a job, as `Notes` in leaselib/_model.py.
-- IF NOT EXISTS would lock the table before it looks, and all claims would wait behind that.
DO $leaselib$
BEGIN
    IF NOT EXISTS (SELECT FROM pg_attribute WHERE attrelid = '{schema}.jobs'::regclass AND attname = 'notes') THEN
        ALTER TABLE {schema}.jobs ADD COLUMN notes jsonb NOT NULL DEFAULT '{}';
    END IF;
    IF to_regclass('{schema}.runs_running') IS NULL THEN
        CREATE INDEX runs_running ON {schema}.runs (namespace, job, slot_ms) WHERE status = 'running';
    END IF;
END
$leaselib$;
-- What instances and people tell one another; see Post and Board in leaselib/_calls.py.
CREATE TABLE IF NOT EXISTS {schema}.board (
    namespace text COLLATE "C" NOT NULL, kind text COLLATE "C" NOT NULL, name text COLLATE "C" NOT NULL,
    at_ms bigint NOT NULL, text text COLLATE "C" NOT NULL, PRIMARY KEY (namespace, kind, name)
);
REVOKE ALL ON {schema}.board FROM PUBLIC;
UPDATE {schema}.schema_version SET version = 7, serves = '{1,2,3,4,5,6,7}' WHERE version < 7;
