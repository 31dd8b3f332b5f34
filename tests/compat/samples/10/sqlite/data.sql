BEGIN TRANSACTION;
CREATE TABLE leaselib_board (
    namespace TEXT NOT NULL,
    kind TEXT NOT NULL,
    name TEXT NOT NULL,
    at_ms INTEGER NOT NULL,
    text TEXT NOT NULL,
    PRIMARY KEY (namespace, kind, name)
) WITHOUT ROWID;
INSERT INTO "leaselib_board" VALUES('default','handler-pauses','remind',1798556233445,'[null, 5000, "ann", "L\u00e4ufer \u2713 \u6f22\u5b57 {a}:b/''x''"]');
INSERT INTO "leaselib_board" VALUES('default','instances','1798556233449 api-1',1798556233461,'{"name": "api-1", "version": "1", "workers": 2, "since": 1798556233449, "hung": [["invoice", 3000]]}');
INSERT INTO "leaselib_board" VALUES('default','unsent-alerts','key',1798556233465,'{"kind": "failure", "topic": "invoice", "subject": "subject", "summary": "summary", "advice": "", "rerun_advice": "", "traceback": "", "runner": "", "since_ms": 3000, "jobs": ["invoice"]}');
CREATE TABLE leaselib_jobs (
        id INTEGER PRIMARY KEY,
        namespace TEXT NOT NULL,
        name TEXT NOT NULL,
        fence INTEGER NOT NULL,
        floor_ms INTEGER,
        ended INTEGER NOT NULL, notes TEXT NOT NULL DEFAULT '{}', handler TEXT, index_all INTEGER DEFAULT 0, index_code INTEGER DEFAULT 0, index_failed INTEGER DEFAULT NULL, index_paused INTEGER DEFAULT NULL, index_overdue INTEGER DEFAULT NULL, index_due INTEGER DEFAULT NULL, index_requested INTEGER DEFAULT NULL, index_expires INTEGER DEFAULT NULL, index_lost INTEGER DEFAULT NULL,
        UNIQUE (namespace, name)
    );
INSERT INTO "leaselib_jobs" VALUES(1,'default','report',1798556231916,NULL,2,'{"keep": 9999000, "failed": true, "failures": [1798555431000]}',NULL,0,0,0,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leaselib_jobs" VALUES(2,'default','Läufer ✓ 漢字 {a}:b/''x''',1798556231947,NULL,2,'{"keep": 9999000, "failed": true, "failures": [1798555431000]}',NULL,0,0,0,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leaselib_jobs" VALUES(3,'default','nnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnn',1798556231979,NULL,2,'{"keep": 9999000, "failed": true, "failures": [1798555431000]}',NULL,0,0,0,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leaselib_jobs" VALUES(4,'default','lives',1798556231996,NULL,0,'{"keep": 9999000}',NULL,0,0,NULL,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leaselib_jobs" VALUES(5,'default','handed over',1798556232012,NULL,0,'{"keep": 9999000}',NULL,0,0,NULL,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leaselib_jobs" VALUES(6,'default','died',1798556232037,NULL,1,'{"keep": 9999000, "failed": true, "failures": [1798555731000]}',NULL,0,0,0,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leaselib_jobs" VALUES(7,'default','dead',1798556232048,NULL,0,'{"keep": 9999000}',NULL,0,0,NULL,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leaselib_jobs" VALUES(8,'default','superseded',1798556232065,NULL,2,'{"keep": 9999000, "failures": [1798555931000]}',NULL,0,0,NULL,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leaselib_jobs" VALUES(9,'default','purged',1798556233421,1798556230000,1,'{"keep": 9999000, "ran": [-62135596800000, 1798556132000, 1798556132000, 1798556230000]}',NULL,0,0,NULL,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leaselib_jobs" VALUES(10,'default','remind:7',0,NULL,0,'{"stored": "{\"handler\":\"remind\",\"kwargs\":{\"text\":\"L\\u00e4ufer \\u2713 \\u6f22\\u5b57 {a}:b/''x''\"},\"options\":{},\"schedule\":\"at 2100-01-01T00:00:00Z\"}", "version": "62fa1bddcee235f5", "handler": "remind", "retention": 604800000, "overdue_after": 75000, "since": 1798556233432, "due": 4102444800000, "lost": [[1000, 3000, "busy", 3, "every 1 s"]], "lost_at": 4000, "request:a": [9000000000000, null, 1000]}','remind',0,NULL,NULL,NULL,4102444875000,4102444800000,0,NULL,4000);
INSERT INTO "leaselib_jobs" VALUES(11,'default','invoice',1798556233449,NULL,1,'{"keep": 60000, "lost": [[1000, 3000, "failed", 3, "every 1 s"], [4000, 4000, "cancelled", 1]], "lost_at": 5000, "done_until": 2000}',NULL,0,0,NULL,NULL,NULL,NULL,NULL,NULL,5000);
CREATE TABLE leaselib_meta (
    only_row INTEGER PRIMARY KEY CHECK (only_row = 1),
    schema_version INTEGER NOT NULL,
    epoch TEXT NOT NULL
);
INSERT INTO "leaselib_meta" VALUES(1,1,'1798556231894-4c71701324f2bc7a88b3404920bc1ade');
CREATE TABLE leaselib_run_inputs (
        job_id INTEGER NOT NULL,
        slot_ms INTEGER NOT NULL,
        text TEXT NOT NULL,
        PRIMARY KEY (job_id, slot_ms)
    ) WITHOUT ROWID;
INSERT INTO "leaselib_run_inputs" VALUES(11,1798556233449,'{"extra":true}');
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
INSERT INTO "leaselib_runs" VALUES(1,1798555331000,'success',1,0,'report-900-1','api-1',1798556231906,30000,1798556261906,0,'scheduled',1798556231906,1798556231915,NULL,NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(1,1798555431000,'failed',1,0,'report-800-1','api-1',1798556231916,30000,1798556261916,0,'catch-up',1798556231916,1798556231930,'ValueError: Läufer ✓ 漢字 {a}:b/''x''
second line	"quoted"',NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(2,1798555331000,'success',1,0,'Läufer ✓ -900-1','api-1',1798556231932,30000,1798556261932,0,'scheduled',1798556231932,1798556231947,NULL,NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(2,1798555431000,'failed',1,0,'Läufer ✓ -800-1','api-1',1798556231947,30000,1798556261947,0,'catch-up',1798556231947,1798556231962,'ValueError: Läufer ✓ 漢字 {a}:b/''x''
second line	"quoted"',NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(3,1798555331000,'success',1,0,'nnnnnnnnn-900-1','api-1',1798556231964,30000,1798556261964,0,'scheduled',1798556231964,1798556231979,NULL,NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(3,1798555431000,'failed',1,0,'nnnnnnnnn-800-1','api-1',1798556231979,30000,1798556261979,0,'catch-up',1798556231979,1798556231994,'ValueError: Läufer ✓ 漢字 {a}:b/''x''
second line	"quoted"',NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(4,1798555531000,'running',1,0,'lives-700-1','api-1',1798556231996,3000000000000,4798556232011,0,'scheduled',1798556231996,NULL,NULL,'{"page": 7, "names": ["L\u00e4ufer \u2713 \u6f22\u5b57 {a}:b/''x''", null, 1.5]}','[]');
INSERT INTO "leaselib_runs" VALUES(5,1798555631000,'running',1,1,'handed ov-600-1','api-1',1798556232012,30000,1798556232018,1,'manual',1798556232012,NULL,NULL,'[1, 2, 3]','[]');
INSERT INTO "leaselib_runs" VALUES(6,1798555731000,'interrupted',3,0,'died-500-3','api-3',1798556232037,1,1798556232038,0,'takeover',1798556232037,1798556232046,'max_attempts',NULL,'[[1, "api-1", 1798556232021, 1798556232022, "expired"], [2, "api-2", 1798556232030, 1798556232031, "expired"]]');
INSERT INTO "leaselib_runs" VALUES(7,1798555831000,'running',1,0,'dead-400-1','api-1',1798556232048,1,1798556232049,0,'scheduled',1798556232048,NULL,NULL,NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(8,1798555931000,'interrupted',1,0,'supersede-300-1','api-1',1798556232058,1,1798556232059,0,'scheduled',1798556232058,1798556232065,'superseded',NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(8,1798556031000,'success',1,0,'supersede-200-1','api-1',1798556232065,30000,1798556262065,0,'scheduled',1798556232065,1798556232074,NULL,NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(9,1798556231000,'success',1,0,'purged-0-1','api-1',1798556233421,30000,1798556263421,0,'scheduled',1798556233421,1798556233430,NULL,NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(11,1798556233449,'success',1,0,'token','api-1',1798556233449,30000,1798556263449,0,'manual',1798556233449,1798556233453,NULL,NULL,'[]');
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
