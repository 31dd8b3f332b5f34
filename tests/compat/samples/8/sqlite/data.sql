BEGIN TRANSACTION;
CREATE TABLE leaselib_board (
    namespace TEXT NOT NULL,
    kind TEXT NOT NULL,
    name TEXT NOT NULL,
    at_ms INTEGER NOT NULL,
    text TEXT NOT NULL,
    PRIMARY KEY (namespace, kind, name)
) WITHOUT ROWID;
INSERT INTO "leaselib_board" VALUES('default','handler-pauses','remind',1798444513411,'[null, 5000, "ann", "L\u00e4ufer \u2713 \u6f22\u5b57 {a}:b/''x''"]');
CREATE TABLE leaselib_jobs (
        id INTEGER PRIMARY KEY,
        namespace TEXT NOT NULL,
        name TEXT NOT NULL,
        fence INTEGER NOT NULL,
        floor_ms INTEGER,
        ended INTEGER NOT NULL, notes TEXT NOT NULL DEFAULT '{}', handler TEXT, index_all INTEGER DEFAULT 0, index_code INTEGER DEFAULT 0, index_failed INTEGER DEFAULT NULL, index_paused INTEGER DEFAULT NULL, index_overdue INTEGER DEFAULT NULL, index_due INTEGER DEFAULT NULL, index_requested INTEGER DEFAULT NULL, index_expires INTEGER DEFAULT NULL, index_lost INTEGER DEFAULT NULL,
        UNIQUE (namespace, name)
    );
INSERT INTO "leaselib_jobs" VALUES(1,'default','report',1798444512674,NULL,2,'{"keep": 9999000, "failed": true, "failures": [1798443712000]}',NULL,0,0,0,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leaselib_jobs" VALUES(2,'default','Läufer ✓ 漢字 {a}:b/''x''',1798444512687,NULL,2,'{"keep": 9999000, "failed": true, "failures": [1798443712000]}',NULL,0,0,0,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leaselib_jobs" VALUES(3,'default','nnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnn',1798444512700,NULL,2,'{"keep": 9999000, "failed": true, "failures": [1798443712000]}',NULL,0,0,0,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leaselib_jobs" VALUES(4,'default','lives',1798444512707,NULL,0,'{"keep": 9999000}',NULL,0,0,NULL,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leaselib_jobs" VALUES(5,'default','handed over',1798444512713,NULL,0,'{"keep": 9999000}',NULL,0,0,NULL,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leaselib_jobs" VALUES(6,'default','died',1798444512732,NULL,1,'{"keep": 9999000, "failed": true, "failures": [1798444012000]}',NULL,0,0,0,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leaselib_jobs" VALUES(7,'default','dead',1798444512739,NULL,0,'{"keep": 9999000}',NULL,0,0,NULL,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leaselib_jobs" VALUES(8,'default','superseded',1798444512751,NULL,2,'{"keep": 9999000, "failures": [1798444212000]}',NULL,0,0,NULL,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leaselib_jobs" VALUES(9,'default','purged',1798444513402,1798444511000,1,'{"keep": 9999000, "ran": [-62135596800000, 1798444413000, 1798444413000, 1798444511000]}',NULL,0,0,NULL,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leaselib_jobs" VALUES(10,'default','remind:7',0,NULL,0,'{"stored": "{\"handler\":\"remind\",\"kwargs\":{\"text\":\"L\\u00e4ufer \\u2713 \\u6f22\\u5b57 {a}:b/''x''\"},\"options\":{},\"schedule\":\"at 2100-01-01T00:00:00Z\"}", "version": "69f77ee85dc5c0c4", "handler": "remind", "retention": 604800000, "overdue_after": 75000, "since": 1798444513409, "due": 4102444800000, "lost": [[1000, 3000, "busy", 3, "every 1 s"]], "lost_at": 4000, "request:a": [9000000000000, null, 1000]}','remind',0,NULL,NULL,NULL,4102444875000,4102444800000,0,NULL,4000);
CREATE TABLE leaselib_meta (
    only_row INTEGER PRIMARY KEY CHECK (only_row = 1),
    schema_version INTEGER NOT NULL,
    epoch TEXT NOT NULL
);
INSERT INTO "leaselib_meta" VALUES(1,1,'1798444512662-e4c83beb9f0ff4a391e7ed2c01af6f6d');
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
INSERT INTO "leaselib_runs" VALUES(1,1798443612000,'success',1,0,'report-900-1','api-1',1798444512666,30000,1798444542666,0,'scheduled',1798444512666,1798444512673,NULL,NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(1,1798443712000,'failed',1,0,'report-800-1','api-1',1798444512674,30000,1798444542674,0,'catch-up',1798444512674,1798444512679,'ValueError: Läufer ✓ 漢字 {a}:b/''x''
second line	"quoted"',NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(2,1798443612000,'success',1,0,'Läufer ✓ -900-1','api-1',1798444512681,30000,1798444542681,0,'scheduled',1798444512681,1798444512686,NULL,NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(2,1798443712000,'failed',1,0,'Läufer ✓ -800-1','api-1',1798444512687,30000,1798444542687,0,'catch-up',1798444512687,1798444512693,'ValueError: Läufer ✓ 漢字 {a}:b/''x''
second line	"quoted"',NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(3,1798443612000,'success',1,0,'nnnnnnnnn-900-1','api-1',1798444512694,30000,1798444542694,0,'scheduled',1798444512694,1798444512699,NULL,NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(3,1798443712000,'failed',1,0,'nnnnnnnnn-800-1','api-1',1798444512700,30000,1798444542700,0,'catch-up',1798444512700,1798444512706,'ValueError: Läufer ✓ 漢字 {a}:b/''x''
second line	"quoted"',NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(4,1798443812000,'running',1,0,'lives-700-1','api-1',1798444512707,3000000000000,4798444512713,0,'scheduled',1798444512707,NULL,NULL,'{"page": 7, "names": ["L\u00e4ufer \u2713 \u6f22\u5b57 {a}:b/''x''", null, 1.5]}','[]');
INSERT INTO "leaselib_runs" VALUES(5,1798443912000,'running',1,1,'handed ov-600-1','api-1',1798444512713,30000,1798444512719,1,'manual',1798444512713,NULL,NULL,'[1, 2, 3]','[]');
INSERT INTO "leaselib_runs" VALUES(6,1798444012000,'interrupted',3,0,'died-500-3','api-3',1798444512732,1,1798444512733,0,'takeover',1798444512732,1798444512738,'max_attempts',NULL,'[[1, "api-1", 1798444512720, 1798444512721, "expired"], [2, "api-2", 1798444512726, 1798444512727, "expired"]]');
INSERT INTO "leaselib_runs" VALUES(7,1798444112000,'running',1,0,'dead-400-1','api-1',1798444512739,1,1798444512740,0,'scheduled',1798444512739,NULL,NULL,NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(8,1798444212000,'interrupted',1,0,'supersede-300-1','api-1',1798444512745,1,1798444512746,0,'scheduled',1798444512745,1798444512751,'superseded',NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(8,1798444312000,'success',1,0,'supersede-200-1','api-1',1798444512751,30000,1798444542751,0,'scheduled',1798444512751,1798444512757,NULL,NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(9,1798444512000,'success',1,0,'purged-0-1','api-1',1798444513402,30000,1798444543402,0,'scheduled',1798444513402,1798444513408,NULL,NULL,'[]');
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
