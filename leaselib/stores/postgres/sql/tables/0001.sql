-- The core tables. Names use the "C" collation so that they compare and sort identically on every server.

-- CREATE SCHEMA IF NOT EXISTS would require the CREATE privilege even for an existing schema.
IF to_regnamespace('{schema}') IS NULL THEN
    CREATE SCHEMA {schema};
END IF;

CREATE TABLE {schema}.schema_version (
    one boolean PRIMARY KEY DEFAULT true CHECK (one),  -- Limits the table to one row.
    version integer NOT NULL,
    serves integer[] NOT NULL                          -- Clients written for these versions may use the schema.
);

-- The epoch identifies a namespace's data. A new epoch shows instances that the tables were emptied or replaced.
CREATE TABLE {schema}.namespaces (
    namespace text COLLATE "C" PRIMARY KEY,
    epoch text NOT NULL
);

-- One row per job, with the job's record. Its row lock serializes the job's claims.
-- Here and in `runs`, the fillfactor reserves space in each page for the new row versions that updates create.
CREATE TABLE {schema}.jobs (
    namespace text COLLATE "C" NOT NULL,
    job text COLLATE "C" NOT NULL,
    fence bigint NOT NULL,  -- The last `ctx.fence` given to an attempt, or 0 if the job has never run.
    floor_ms bigint,        -- The watermark: the highest slot ever trimmed or purged.
    kept bigint NOT NULL,   -- The number of rows that the job has in `runs`.
    PRIMARY KEY (namespace, job)
) WITH (fillfactor = 50);

-- One row per run. The client validates what it reads, because CHECK constraints would slow down every heartbeat.
CREATE TABLE {schema}.runs (
    namespace text COLLATE "C" NOT NULL,
    job text COLLATE "C" NOT NULL,
    slot_ms bigint NOT NULL,
    status text COLLATE "C" NOT NULL,
    attempt bigint NOT NULL,
    handovers bigint NOT NULL,
    token text COLLATE "C" NOT NULL,
    runner text COLLATE "C" NOT NULL,
    fence bigint NOT NULL,
    lease_ms bigint NOT NULL,
    lease_end_ms bigint NOT NULL,
    released boolean NOT NULL,
    reason text COLLATE "C" NOT NULL,  -- Why the latest attempt started, such as 'scheduled' or 'takeover'.
    started_ms bigint NOT NULL,
    ended_ms bigint,
    error text COLLATE "C",       -- Holds the cancel request, if any, while the run is running.
    checkpoint text COLLATE "C",  -- Holds the result payload once the run has ended.
    past jsonb NOT NULL,          -- Earlier attempts: [[number, runner, started_ms, ended_ms, outcome], ...]
    PRIMARY KEY (namespace, job, slot_ms)
) WITH (fillfactor = 70);

CREATE INDEX runs_running ON {schema}.runs (namespace, job, slot_ms) WHERE status = 'running';

REVOKE ALL ON {schema}.schema_version, {schema}.namespaces, {schema}.jobs, {schema}.runs FROM PUBLIC;
