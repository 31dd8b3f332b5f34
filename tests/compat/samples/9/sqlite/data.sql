BEGIN TRANSACTION;
CREATE TABLE leaselib_board (
    namespace TEXT NOT NULL,
    kind TEXT NOT NULL,
    name TEXT NOT NULL,
    at_ms INTEGER NOT NULL,
    text TEXT NOT NULL,
    PRIMARY KEY (namespace, kind, name)
) WITHOUT ROWID;
INSERT INTO "leaselib_board" VALUES('default','handler-pauses','remind',1798506968219,'[null, 5000, "ann", "L\u00e4ufer \u2713 \u6f22\u5b57 {a}:b/''x''"]');
CREATE TABLE leaselib_jobs (
        id INTEGER PRIMARY KEY,
        namespace TEXT NOT NULL,
        name TEXT NOT NULL,
        fence INTEGER NOT NULL,
        floor_ms INTEGER,
        ended INTEGER NOT NULL, notes TEXT NOT NULL DEFAULT '{}', handler TEXT, index_all INTEGER DEFAULT 0, index_code INTEGER DEFAULT 0, index_failed INTEGER DEFAULT NULL, index_paused INTEGER DEFAULT NULL, index_overdue INTEGER DEFAULT NULL, index_due INTEGER DEFAULT NULL, index_requested INTEGER DEFAULT NULL, index_expires INTEGER DEFAULT NULL, index_lost INTEGER DEFAULT NULL,
        UNIQUE (namespace, name)
    );
INSERT INTO "leaselib_jobs" VALUES(1,'default','report',1798506967407,NULL,2,'{"keep": 9999000, "failed": true, "failures": [1798506167000]}',NULL,0,0,0,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leaselib_jobs" VALUES(2,'default','Läufer ✓ 漢字 {a}:b/''x''',1798506967422,NULL,2,'{"keep": 9999000, "failed": true, "failures": [1798506167000]}',NULL,0,0,0,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leaselib_jobs" VALUES(3,'default','nnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnn',1798506967438,NULL,2,'{"keep": 9999000, "failed": true, "failures": [1798506167000]}',NULL,0,0,0,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leaselib_jobs" VALUES(4,'default','lives',1798506967445,NULL,0,'{"keep": 9999000}',NULL,0,0,NULL,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leaselib_jobs" VALUES(5,'default','handed over',1798506967452,NULL,0,'{"keep": 9999000}',NULL,0,0,NULL,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leaselib_jobs" VALUES(6,'default','died',1798506967472,NULL,1,'{"keep": 9999000, "failed": true, "failures": [1798506467000]}',NULL,0,0,0,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leaselib_jobs" VALUES(7,'default','dead',1798506967479,NULL,0,'{"keep": 9999000}',NULL,0,0,NULL,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leaselib_jobs" VALUES(8,'default','superseded',1798506967492,NULL,2,'{"keep": 9999000, "failures": [1798506667000]}',NULL,0,0,NULL,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leaselib_jobs" VALUES(9,'default','purged',1798506968211,1798506966000,1,'{"keep": 9999000, "ran": [-62135596800000, 1798506868000, 1798506868000, 1798506966000]}',NULL,0,0,NULL,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leaselib_jobs" VALUES(10,'default','remind:7',0,NULL,0,'{"stored": "{\"handler\":\"remind\",\"kwargs\":{\"text\":\"L\\u00e4ufer \\u2713 \\u6f22\\u5b57 {a}:b/''x''\"},\"options\":{},\"schedule\":\"at 2100-01-01T00:00:00Z\"}", "version": "3a7682839da69348", "handler": "remind", "retention": 604800000, "overdue_after": 75000, "since": 1798506968218, "due": 4102444800000, "lost": [[1000, 3000, "busy", 3, "every 1 s"]], "lost_at": 4000, "request:a": [9000000000000, null, 1000]}','remind',0,NULL,NULL,NULL,4102444875000,4102444800000,0,NULL,4000);
CREATE TABLE leaselib_meta (
    only_row INTEGER PRIMARY KEY CHECK (only_row = 1),
    schema_version INTEGER NOT NULL,
    epoch TEXT NOT NULL
);
INSERT INTO "leaselib_meta" VALUES(1,1,'1798506967394-ac61878e4b206dbd013ca3c2692c14f6');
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
INSERT INTO "leaselib_runs" VALUES(1,1798506067000,'success',1,0,'report-900-1','api-1',1798506967399,30000,1798506997399,0,'scheduled',1798506967399,1798506967406,NULL,NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(1,1798506167000,'failed',1,0,'report-800-1','api-1',1798506967407,30000,1798506997407,0,'catch-up',1798506967407,1798506967413,'ValueError: Läufer ✓ 漢字 {a}:b/''x''
second line	"quoted"',NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(2,1798506067000,'success',1,0,'Läufer ✓ -900-1','api-1',1798506967415,30000,1798506997415,0,'scheduled',1798506967415,1798506967421,NULL,NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(2,1798506167000,'failed',1,0,'Läufer ✓ -800-1','api-1',1798506967422,30000,1798506997422,0,'catch-up',1798506967422,1798506967428,'ValueError: Läufer ✓ 漢字 {a}:b/''x''
second line	"quoted"',NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(3,1798506067000,'success',1,0,'nnnnnnnnn-900-1','api-1',1798506967430,30000,1798506997430,0,'scheduled',1798506967430,1798506967437,NULL,NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(3,1798506167000,'failed',1,0,'nnnnnnnnn-800-1','api-1',1798506967438,30000,1798506997438,0,'catch-up',1798506967438,1798506967443,'ValueError: Läufer ✓ 漢字 {a}:b/''x''
second line	"quoted"',NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(4,1798506267000,'running',1,0,'lives-700-1','api-1',1798506967445,3000000000000,4798506967451,0,'scheduled',1798506967445,NULL,NULL,'{"page": 7, "names": ["L\u00e4ufer \u2713 \u6f22\u5b57 {a}:b/''x''", null, 1.5]}','[]');
INSERT INTO "leaselib_runs" VALUES(5,1798506367000,'running',1,1,'handed ov-600-1','api-1',1798506967452,30000,1798506967458,1,'manual',1798506967452,NULL,NULL,'[1, 2, 3]','[]');
INSERT INTO "leaselib_runs" VALUES(6,1798506467000,'interrupted',3,0,'died-500-3','api-3',1798506967472,1,1798506967473,0,'takeover',1798506967472,1798506967478,'max_attempts',NULL,'[[1, "api-1", 1798506967459, 1798506967460, "expired"], [2, "api-2", 1798506967465, 1798506967466, "expired"]]');
INSERT INTO "leaselib_runs" VALUES(7,1798506567000,'running',1,0,'dead-400-1','api-1',1798506967479,1,1798506967480,0,'scheduled',1798506967479,NULL,NULL,NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(8,1798506667000,'interrupted',1,0,'supersede-300-1','api-1',1798506967485,1,1798506967486,0,'scheduled',1798506967485,1798506967492,'superseded',NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(8,1798506767000,'success',1,0,'supersede-200-1','api-1',1798506967492,30000,1798506997492,0,'scheduled',1798506967492,1798506967498,NULL,NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(9,1798506967000,'success',1,0,'purged-0-1','api-1',1798506968211,30000,1798506998211,0,'scheduled',1798506968211,1798506968217,NULL,NULL,'[]');
CREATE INDEX leaselib_runs_running ON leaselib_runs (job_id, fence) WHERE status = 'running';
CREATE INDEX leaselib_index_all ON leaselib_jobs (namespace, index_all, name) WHERE index_all NOT NULL;
CREATE INDEX leaselib_index_code ON leaselib_jobs (namespace, index_code, name) WHERE index_code NOT NULL;
CREATE INDEX leaselib_index_failed ON leaselib_jobs (namespace, index_failed, name) WHERE index_failed NOT NULL;
CREATE INDEX leaselib_index_paused ON leaselib_jobs (namespace, index_paused, name) WHERE index_paused NOT NULL;
CREATE INDEX leaselib_index_overdue ON leaselib_jobs (namespace, index_overdue, name) WHERE index_overdue NOT NULL;
CREATE INDEX leaselib_index_due ON leaselib_jobs (namespace, handler, index_due, name) WHERE index_due NOT NULL;
CREATE INDEX leaselib_index_requested ON leaselib_jobs (namespace, index_requested, name) WHERE index_requested NOT NULL;
CREATE INDEX leaselib_index_expires ON leaselib_jobs (namespace, index_expires, name) WHERE index_expires NOT NULL;
CREATE INDEX leaselib_index_lost ON leaselib_jobs (namespace, index_lost, name, index_all) WHERE index_lost NOT NULL AND index_all NOT NULL;
CREATE TRIGGER leaselib_delete_run_input AFTER DELETE ON leaselib_runs BEGIN
        DELETE FROM leaselib_run_inputs WHERE job_id = old.job_id AND slot_ms = old.slot_ms;
    END;
COMMIT;
