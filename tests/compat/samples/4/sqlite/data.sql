BEGIN TRANSACTION;
CREATE TABLE leaselib_board (
    namespace TEXT NOT NULL,
    kind TEXT NOT NULL,
    name TEXT NOT NULL,
    at_ms INTEGER NOT NULL,
    text TEXT NOT NULL,
    PRIMARY KEY (namespace, kind, name)
) WITHOUT ROWID;
CREATE TABLE leaselib_jobs (
        id INTEGER PRIMARY KEY,
        namespace TEXT NOT NULL,
        name TEXT NOT NULL,
        fence INTEGER NOT NULL,
        floor_ms INTEGER,
        ended INTEGER NOT NULL, notes TEXT NOT NULL DEFAULT '{}', handler TEXT, index_all INTEGER DEFAULT 0, index_code INTEGER DEFAULT 0, index_failed INTEGER DEFAULT NULL, index_paused INTEGER DEFAULT NULL, index_overdue INTEGER DEFAULT NULL, index_due INTEGER DEFAULT NULL, index_requested INTEGER DEFAULT NULL, index_expires INTEGER DEFAULT NULL,
        UNIQUE (namespace, name)
    );
INSERT INTO "leaselib_jobs" VALUES(1,'default','report',1798237466303,NULL,2,'{"keep": 9999000, "failed": true, "failures": [1798236666000]}',NULL,0,0,0,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leaselib_jobs" VALUES(2,'default','Läufer ✓ 漢字 {a}:b/''x''',1798237466336,NULL,2,'{"keep": 9999000, "failed": true, "failures": [1798236666000]}',NULL,0,0,0,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leaselib_jobs" VALUES(3,'default','nnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnn',1798237466355,NULL,2,'{"keep": 9999000, "failed": true, "failures": [1798236666000]}',NULL,0,0,0,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leaselib_jobs" VALUES(4,'default','lives',1798237466363,NULL,0,'{"keep": 9999000}',NULL,0,0,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leaselib_jobs" VALUES(5,'default','handed over',1798237466372,NULL,0,'{"keep": 9999000}',NULL,0,0,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leaselib_jobs" VALUES(6,'default','died',1798237466405,NULL,1,'{"keep": 9999000, "failed": true, "failures": [1798236966000]}',NULL,0,0,0,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leaselib_jobs" VALUES(7,'default','dead',1798237466415,NULL,0,'{"keep": 9999000}',NULL,0,0,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leaselib_jobs" VALUES(8,'default','superseded',1798237466436,NULL,2,'{"keep": 9999000, "failures": [1798237166000]}',NULL,0,0,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leaselib_jobs" VALUES(9,'default','purged',1798237468035,1798237465000,1,'{"keep": 9999000, "ran": [-62135596800000, 1798237367000, 1798237367000, 1798237465000]}',NULL,0,0,NULL,NULL,NULL,NULL,NULL,NULL);
CREATE TABLE leaselib_meta (
    only_row INTEGER PRIMARY KEY CHECK (only_row = 1),
    schema_version INTEGER NOT NULL,
    epoch TEXT NOT NULL
);
INSERT INTO "leaselib_meta" VALUES(1,1,'1798237466282-e25415dbc40e513122576bfbfa196207');
CREATE TABLE leaselib_run_inputs (
        job_id INTEGER NOT NULL,
        slot_ms INTEGER NOT NULL,
        text TEXT NOT NULL,
        PRIMARY KEY (job_id, slot_ms)
    ) WITHOUT ROWID;
CREATE TABLE leaselib_runs (
        job_id INTEGER NOT NULL REFERENCES leaselib_jobs (id),
        slot_ms INTEGER NOT NULL,
        status TEXT NOT NULL,
        attempt INTEGER NOT NULL,
        handovers INTEGER NOT NULL,
        token TEXT NOT NULL,
        runner TEXT NOT NULL,
        fence INTEGER NOT NULL,
        lease_ms INTEGER NOT NULL,
        lease_end_ms INTEGER NOT NULL,
        released INTEGER NOT NULL,
        reason TEXT NOT NULL,
        started_ms INTEGER NOT NULL,
        ended_ms INTEGER,
        error TEXT,
        checkpoint TEXT,
        past TEXT NOT NULL,
        PRIMARY KEY (job_id, slot_ms)
    ) WITHOUT ROWID;
INSERT INTO "leaselib_runs" VALUES(1,1798236566000,'success',1,0,'report-900-1','api-1',1798237466292,30000,1798237496292,0,'scheduled',1798237466292,1798237466300,NULL,NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(1,1798236666000,'failed',1,0,'report-800-1','api-1',1798237466303,30000,1798237496303,0,'catch-up',1798237466303,1798237466315,'ValueError: Läufer ✓ 漢字 {a}:b/''x''
second line	"quoted"',NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(2,1798236566000,'success',1,0,'Läufer ✓ -900-1','api-1',1798237466318,30000,1798237496318,0,'scheduled',1798237466318,1798237466330,NULL,NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(2,1798236666000,'failed',1,0,'Läufer ✓ -800-1','api-1',1798237466336,30000,1798237496336,0,'catch-up',1798237466336,1798237466342,'ValueError: Läufer ✓ 漢字 {a}:b/''x''
second line	"quoted"',NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(3,1798236566000,'success',1,0,'nnnnnnnnn-900-1','api-1',1798237466346,30000,1798237496346,0,'scheduled',1798237466346,1798237466354,NULL,NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(3,1798236666000,'failed',1,0,'nnnnnnnnn-800-1','api-1',1798237466355,30000,1798237496355,0,'catch-up',1798237466355,1798237466361,'ValueError: Läufer ✓ 漢字 {a}:b/''x''
second line	"quoted"',NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(4,1798236766000,'running',1,0,'lives-700-1','api-1',1798237466363,3000000000000,4798237466371,0,'scheduled',1798237466363,NULL,NULL,'{"page": 7, "names": ["L\u00e4ufer \u2713 \u6f22\u5b57 {a}:b/''x''", null, 1.5]}','[]');
INSERT INTO "leaselib_runs" VALUES(5,1798236866000,'running',1,1,'handed ov-600-1','api-1',1798237466372,30000,1798237466379,1,'manual',1798237466372,NULL,NULL,'[1, 2, 3]','[]');
INSERT INTO "leaselib_runs" VALUES(6,1798236966000,'interrupted',3,0,'died-500-3','api-3',1798237466405,1,1798237466406,0,'takeover',1798237466405,1798237466412,'max_attempts',NULL,'[[1, "api-1", 1798237466386, 1798237466387, "expired"], [2, "api-2", 1798237466395, 1798237466396, "expired"]]');
INSERT INTO "leaselib_runs" VALUES(7,1798237066000,'running',1,0,'dead-400-1','api-1',1798237466415,1,1798237466416,0,'scheduled',1798237466415,NULL,NULL,NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(8,1798237166000,'interrupted',1,0,'supersede-300-1','api-1',1798237466425,1,1798237466426,0,'scheduled',1798237466425,1798237466436,'superseded',NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(8,1798237266000,'success',1,0,'supersede-200-1','api-1',1798237466436,30000,1798237496436,0,'scheduled',1798237466436,1798237466446,NULL,NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(9,1798237466000,'success',1,0,'purged-0-1','api-1',1798237468035,30000,1798237498035,0,'scheduled',1798237468035,1798237468042,NULL,NULL,'[]');
CREATE INDEX leaselib_runs_running ON leaselib_runs (job_id, fence) WHERE status = 'running';
CREATE INDEX leaselib_index_all ON leaselib_jobs (namespace, index_all, name) WHERE index_all NOT NULL;
CREATE INDEX leaselib_index_code ON leaselib_jobs (namespace, index_code, name) WHERE index_code NOT NULL;
CREATE INDEX leaselib_index_failed ON leaselib_jobs (namespace, index_failed, name) WHERE index_failed NOT NULL;
CREATE INDEX leaselib_index_paused ON leaselib_jobs (namespace, index_paused, name) WHERE index_paused NOT NULL;
CREATE INDEX leaselib_index_overdue ON leaselib_jobs (namespace, index_overdue, name) WHERE index_overdue NOT NULL;
CREATE INDEX leaselib_index_due ON leaselib_jobs (namespace, handler, index_due, name) WHERE index_due NOT NULL;
CREATE INDEX leaselib_index_requested ON leaselib_jobs (namespace, index_requested, name) WHERE index_requested NOT NULL;
CREATE INDEX leaselib_index_expires ON leaselib_jobs (namespace, index_expires, name) WHERE index_expires NOT NULL;
CREATE TRIGGER leaselib_reindex_pause AFTER UPDATE OF notes ON leaselib_jobs
WHEN old.index_overdue IS new.index_overdue AND substr(old.notes, nullif(instr(old.notes, '"paused": ['), 0) + 11, 32) IS NOT substr(new.notes, nullif(instr(new.notes, '"paused": ['), 0) + 11, 32) AND new.index_all NOT NULL
BEGIN
    UPDATE leaselib_jobs SET (index_paused, index_due, index_overdue) = (
        SELECT
            nullif(until_ms, since_ms),
            CASE WHEN new.handler NOT NULL THEN start_ms END,
            start_ms + CAST(substr(new.notes, nullif(instr(new.notes, '"overdue_after": '), 0) + 17, 32) AS INTEGER)
        FROM (
            SELECT until_ms, since_ms, nullif(max(due_ms, ifnull(until_ms, due_ms)), 253402300800000) AS start_ms
            FROM (
                SELECT
                    CASE substr(pause, 1, 4) WHEN 'null' THEN 253402300800000 ELSE CAST(pause AS INTEGER) END AS until_ms,
                    CAST(substr(pause, instr(pause, ',') + 1) AS INTEGER) AS since_ms,
                    CAST(substr(new.notes, nullif(instr(new.notes, '"due": '), 0) + 7, 32) AS INTEGER) AS due_ms
                FROM (SELECT substr(new.notes, nullif(instr(new.notes, '"paused": ['), 0) + 11, 32) AS pause)
            )
        )
    )
    WHERE id = new.id;
END;
CREATE TRIGGER leaselib_delete_run_input AFTER DELETE ON leaselib_runs BEGIN
        DELETE FROM leaselib_run_inputs WHERE job_id = old.job_id AND slot_ms = old.slot_ms;
    END;
COMMIT;
