BEGIN TRANSACTION;
CREATE TABLE leaselib_board (
    namespace TEXT NOT NULL,
    kind TEXT NOT NULL,
    name TEXT NOT NULL,
    at_ms INTEGER NOT NULL,
    text TEXT NOT NULL,
    PRIMARY KEY (namespace, kind, name)
) WITHOUT ROWID;
INSERT INTO "leaselib_board" VALUES('default','forms','digest',1798592182341,'-');
INSERT INTO "leaselib_board" VALUES('default','handler-pauses','remind',1798592182336,'[null, 5000, "ann", "L\u00e4ufer \u2713 \u6f22\u5b57 {a}:b/''x''"]');
INSERT INTO "leaselib_board" VALUES('default','instances','1798592182337 api-1',1798592182339,'{"name": "api-1", "version": "1", "workers": 2, "since": 1798592182337, "hung": [["invoice", 3000]]}');
INSERT INTO "leaselib_board" VALUES('default','instances','4000 api-2',1798592182340,'{"name": "api-2", "version": "1", "workers": 2, "since": 4000, "limits": {"remind": {"max_runtime_ms": 9000, "recurring_max_late_ms": 7000}}}');
INSERT INTO "leaselib_board" VALUES('default','unsent-alerts','key',1798592182340,'{"kind": "failure", "topic": "invoice", "subject": "subject", "summary": "summary", "advice": "", "rerun_advice": "", "traceback": "", "runner": "", "since_ms": 3000, "jobs": ["invoice"], "program": "", "losses": []}');
INSERT INTO "leaselib_board" VALUES('default','unsent-alerts','losses',1798592182341,'{"kind": "skip", "topic": "lost", "subject": "subject", "summary": "summary", "advice": "", "rerun_advice": "", "traceback": "", "runner": "", "since_ms": 0, "jobs": [], "program": "digest", "losses": ["missed invoice"]}');
CREATE TABLE leaselib_jobs (
        id INTEGER PRIMARY KEY,
        namespace TEXT NOT NULL,
        name TEXT NOT NULL,
        fence INTEGER NOT NULL,
        floor_ms INTEGER,
        ended INTEGER NOT NULL, notes TEXT NOT NULL DEFAULT '{}', handler TEXT, index_all INTEGER DEFAULT 0, index_code INTEGER DEFAULT 0, index_failed INTEGER DEFAULT NULL, index_paused INTEGER DEFAULT NULL, index_overdue INTEGER DEFAULT NULL, index_due INTEGER DEFAULT NULL, index_requested INTEGER DEFAULT NULL, index_expires INTEGER DEFAULT NULL, index_lost INTEGER DEFAULT NULL,
        UNIQUE (namespace, name)
    );
INSERT INTO "leaselib_jobs" VALUES(1,'default','report',1798592181499,NULL,2,'{"keep": 9999000, "failed": true, "failures": [1798591381000]}',NULL,0,0,0,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leaselib_jobs" VALUES(2,'default','Läufer ✓ 漢字 {a}:b/''x''',1798592181516,NULL,2,'{"keep": 9999000, "failed": true, "failures": [1798591381000]}',NULL,0,0,0,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leaselib_jobs" VALUES(3,'default','nnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnn',1798592181532,NULL,2,'{"keep": 9999000, "failed": true, "failures": [1798591381000]}',NULL,0,0,0,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leaselib_jobs" VALUES(4,'default','lives',1798592181540,NULL,0,'{"keep": 9999000}',NULL,0,0,NULL,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leaselib_jobs" VALUES(5,'default','handed over',1798592181548,NULL,0,'{"keep": 9999000}',NULL,0,0,NULL,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leaselib_jobs" VALUES(6,'default','died',1798592181570,NULL,1,'{"keep": 9999000, "failed": true, "failures": [1798591681000]}',NULL,0,0,0,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leaselib_jobs" VALUES(7,'default','dead',1798592181578,NULL,0,'{"keep": 9999000}',NULL,0,0,NULL,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leaselib_jobs" VALUES(8,'default','superseded',1798592181591,NULL,2,'{"keep": 9999000, "failures": [1798591881000]}',NULL,0,0,NULL,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leaselib_jobs" VALUES(9,'default','purged',1798592182326,1798592180000,1,'{"keep": 9999000, "ran": [-62135596800000, 1798592082000, 1798592082000, 1798592180000]}',NULL,0,0,NULL,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leaselib_jobs" VALUES(10,'default','remind:7',0,NULL,0,'{"stored": "{\"handler\":\"remind\",\"kwargs\":{\"text\":\"L\\u00e4ufer \\u2713 \\u6f22\\u5b57 {a}:b/''x''\"},\"options\":{},\"schedule\":\"at 2100-01-01T00:00:00Z\"}", "version": "0caa3a68bfaf5b3e", "handler": "remind", "retention": 604800000, "overdue_after": 75000, "since": 1798592182334, "due": 4102444800000, "lost": [[1000, 3000, "busy", 3, "every 1 s"]], "lost_at": 4000, "request:a": [9000000000000, null, 1000]}','remind',0,NULL,NULL,NULL,4102444875000,4102444800000,0,NULL,4000);
INSERT INTO "leaselib_jobs" VALUES(11,'default','invoice',1798592182337,NULL,1,'{"keep": 60000, "lost": [[1000, 3000, "failed", 3, "every 1 s"], [4000, 4000, "cancelled", 1]], "lost_at": 5000, "done_until": 2000}',NULL,0,0,NULL,NULL,NULL,NULL,NULL,NULL,5000);
CREATE TABLE leaselib_meta (
    only_row INTEGER PRIMARY KEY CHECK (only_row = 1),
    schema_version INTEGER NOT NULL,
    epoch TEXT NOT NULL
);
INSERT INTO "leaselib_meta" VALUES(1,1,'1798592181484-b36ee6a7d808dbbee8a8a5d5251c8601');
CREATE TABLE leaselib_run_inputs (
        job_id INTEGER NOT NULL,
        slot_ms INTEGER NOT NULL,
        text TEXT NOT NULL,
        PRIMARY KEY (job_id, slot_ms)
    ) WITHOUT ROWID;
INSERT INTO "leaselib_run_inputs" VALUES(11,1798592182337,'{"extra":true}');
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
INSERT INTO "leaselib_runs" VALUES(1,1798591281000,'success',1,0,'report-900-1','api-1',1798592181490,30000,1798592211490,0,'scheduled',1798592181490,1798592181498,NULL,NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(1,1798591381000,'failed',1,0,'report-800-1','api-1',1798592181499,30000,1798592211499,0,'catch-up',1798592181499,1798592181506,'ValueError: Läufer ✓ 漢字 {a}:b/''x''
second line	"quoted"',NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(2,1798591281000,'success',1,0,'Läufer ✓ -900-1','api-1',1798592181508,30000,1798592211508,0,'scheduled',1798592181508,1798592181515,NULL,NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(2,1798591381000,'failed',1,0,'Läufer ✓ -800-1','api-1',1798592181516,30000,1798592211516,0,'catch-up',1798592181516,1798592181522,'ValueError: Läufer ✓ 漢字 {a}:b/''x''
second line	"quoted"',NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(3,1798591281000,'success',1,0,'nnnnnnnnn-900-1','api-1',1798592181524,30000,1798592211524,0,'scheduled',1798592181524,1798592181531,NULL,NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(3,1798591381000,'failed',1,0,'nnnnnnnnn-800-1','api-1',1798592181532,30000,1798592211532,0,'catch-up',1798592181532,1798592181538,'ValueError: Läufer ✓ 漢字 {a}:b/''x''
second line	"quoted"',NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(4,1798591481000,'running',1,0,'lives-700-1','api-1',1798592181540,3000000000000,4798592181547,0,'scheduled',1798592181540,NULL,NULL,'{"page": 7, "names": ["L\u00e4ufer \u2713 \u6f22\u5b57 {a}:b/''x''", null, 1.5]}','[]');
INSERT INTO "leaselib_runs" VALUES(5,1798591581000,'running',1,1,'handed ov-600-1','api-1',1798592181548,30000,1798592181555,1,'manual',1798592181548,NULL,NULL,'[1, 2, 3]','[]');
INSERT INTO "leaselib_runs" VALUES(6,1798591681000,'interrupted',3,0,'died-500-3','api-3',1798592181570,1,1798592181571,0,'takeover',1798592181570,1798592181576,'max_attempts',NULL,'[[1, "api-1", 1798592181557, 1798592181558, "expired"], [2, "api-2", 1798592181563, 1798592181564, "expired"]]');
INSERT INTO "leaselib_runs" VALUES(7,1798591781000,'running',1,0,'dead-400-1','api-1',1798592181578,1,1798592181579,0,'scheduled',1798592181578,NULL,NULL,NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(8,1798591881000,'interrupted',1,0,'supersede-300-1','api-1',1798592181584,1,1798592181585,0,'scheduled',1798592181584,1798592181591,'superseded',NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(8,1798591981000,'success',1,0,'supersede-200-1','api-1',1798592181591,30000,1798592211591,0,'scheduled',1798592181591,1798592181598,NULL,NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(9,1798592181000,'success',1,0,'purged-0-1','api-1',1798592182326,30000,1798592212326,0,'scheduled',1798592182326,1798592182333,NULL,NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(11,1798592182337,'success',1,0,'token','api-1',1798592182337,30000,1798592212337,0,'manual',1798592182337,1798592182338,NULL,NULL,'[]');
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
