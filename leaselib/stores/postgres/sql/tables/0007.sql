-- The table changes of versions 2 to 7, some of which may already be present. The catalog is checked first, because
-- IF NOT EXISTS would lock the table even when there is nothing to do.

-- `jobs.notes` holds the job's metadata, a JSON object. leaselib/_leases/metadata.py describes most of its current keys.
-- Version 7 has these, each of them optional:
--   keep      the largest lateness that a claim of the job may have, in milliseconds
--   ran       [first_ms, last_ms, ...]: one or two ranges that contain every trimmed or purged slot
--   skipped   [slot_ms, reason, streak]: the latest skipped slot, and how many slots in a row were skipped
--   local     [slot_ms, "local-time zone"]: the latest started slot whose claim had a local time. It keeps instances
--             with different time zone data from running the same local time twice.
--   paused    [until_ms or null, since_ms, actor, reason]
--   schedule  [schedule override or null, since_ms, actor, reason]
IF NOT EXISTS (SELECT FROM pg_attribute WHERE attrelid = to_regclass('{schema}.jobs') AND attname = 'notes') THEN
    ALTER TABLE {schema}.jobs ADD COLUMN notes jsonb NOT NULL DEFAULT '{}';
END IF;

IF to_regclass('{schema}.runs_running') IS NULL THEN
    CREATE INDEX runs_running ON {schema}.runs (namespace, job, slot_ms) WHERE status = 'running';
END IF;

-- `board` is the entry table. It holds the audit log, presence reports and progress, among other things. In a new
-- installation, an existing table of this name belongs to another application and must cause an error.
IF v_installed_version = 0 OR to_regclass('{schema}.board') IS NULL THEN
    CREATE TABLE {schema}.board (
        namespace text COLLATE "C" NOT NULL,
        kind text COLLATE "C" NOT NULL,
        name text COLLATE "C" NOT NULL,
        at_ms bigint NOT NULL,
        text text COLLATE "C" NOT NULL,
        PRIMARY KEY (namespace, kind, name)
    );
    REVOKE ALL ON {schema}.board FROM PUBLIC;
END IF;
