BEGIN TRANSACTION;
CREATE TABLE leaselib_board (
    namespace TEXT NOT NULL,
    kind TEXT NOT NULL,
    name TEXT NOT NULL,
    at_ms INTEGER NOT NULL,
    text TEXT NOT NULL,
    PRIMARY KEY (namespace, kind, name)
) WITHOUT ROWID;
INSERT INTO "leaselib_board" VALUES('default','forms','digest',1798701927437,'-');
INSERT INTO "leaselib_board" VALUES('default','handler-pauses','remind',1798701927380,'[null, 5000, "ann", "L\u00e4ufer \u2713 \u6f22\u5b57 {a}:b/''x''"]');
INSERT INTO "leaselib_board" VALUES('default','instances','1798701927387 api-1',1798701927412,'{"name": "api-1", "version": "1", "workers": 2, "since": 1798701927387, "hung": [["invoice", 3000]]}');
INSERT INTO "leaselib_board" VALUES('default','instances','4000 api-2',1798701927425,'{"name": "api-2", "version": "1", "workers": 2, "since": 4000, "limits": {"remind": {"max_runtime_ms": 9000, "recurring_max_late_ms": 7000}}}');
INSERT INTO "leaselib_board" VALUES('default','instances','4000 api-3',1798701927562,'{"name": "api-3", "version": "1", "workers": 2, "since": 4000, "options": {"export": {"overlap": "allow", "max_runtime_ms": 9000}}}');
INSERT INTO "leaselib_board" VALUES('default','unsent-alerts','key',1798701927422,'{"kind": "failure", "topic": "invoice", "subject": "subject", "summary": "summary", "advice": "", "rerun_advice": "", "traceback": "", "runner": "", "since_ms": 3000, "jobs": ["invoice"], "program": "", "losses": []}');
INSERT INTO "leaselib_board" VALUES('default','unsent-alerts','losses',1798701927434,'{"kind": "skip", "topic": "lost", "subject": "subject", "summary": "summary", "advice": "", "rerun_advice": "", "traceback": "", "runner": "", "since_ms": 0, "jobs": [], "program": "digest", "losses": ["missed invoice"]}');
CREATE TABLE leaselib_jobs (
        id INTEGER PRIMARY KEY,
        namespace TEXT NOT NULL,
        name TEXT NOT NULL,
        fence INTEGER NOT NULL,
        floor_ms INTEGER,
        ended INTEGER NOT NULL, notes TEXT NOT NULL DEFAULT '{}', handler TEXT, index_all INTEGER DEFAULT 0, index_code INTEGER DEFAULT 0, index_failed INTEGER DEFAULT NULL, index_paused INTEGER DEFAULT NULL, index_overdue INTEGER DEFAULT NULL, index_due INTEGER DEFAULT NULL, index_requested INTEGER DEFAULT NULL, index_expires INTEGER DEFAULT NULL, index_lost INTEGER DEFAULT NULL,
        UNIQUE (namespace, name)
    );
INSERT INTO "leaselib_jobs" VALUES(1,'default','report',1798701924539,NULL,2,'{"keep": 9999000, "failed": true, "failures": [1798701124000]}',NULL,0,0,0,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leaselib_jobs" VALUES(2,'default','Läufer ✓ 漢字 {a}:b/''x''',1798701924575,NULL,2,'{"keep": 9999000, "failed": true, "failures": [1798701124000]}',NULL,0,0,0,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leaselib_jobs" VALUES(3,'default','nnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnn',1798701924608,NULL,2,'{"keep": 9999000, "failed": true, "failures": [1798701124000]}',NULL,0,0,0,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leaselib_jobs" VALUES(4,'default','lives',1798701924620,NULL,0,'{"keep": 9999000}',NULL,0,0,NULL,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leaselib_jobs" VALUES(5,'default','handed over',1798701924630,NULL,0,'{"keep": 9999000}',NULL,0,0,NULL,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leaselib_jobs" VALUES(6,'default','died',1798701924688,NULL,1,'{"keep": 9999000, "failed": true, "failures": [1798701424000]}',NULL,0,0,0,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leaselib_jobs" VALUES(7,'default','dead',1798701924714,NULL,0,'{"keep": 9999000}',NULL,0,0,NULL,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leaselib_jobs" VALUES(8,'default','superseded',1798701924757,NULL,2,'{"keep": 9999000, "failures": [1798701624000]}',NULL,0,0,NULL,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leaselib_jobs" VALUES(9,'default','purged',1798701927314,1798701923000,1,'{"keep": 9999000, "ran": [-62135596800000, 1798701825000, 1798701825000, 1798701923000]}',NULL,0,0,NULL,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leaselib_jobs" VALUES(10,'default','remind:7',0,NULL,0,'{"stored": "{\"handler\":\"remind\",\"kwargs\":{\"text\":\"L\\u00e4ufer \\u2713 \\u6f22\\u5b57 {a}:b/''x''\"},\"options\":{},\"schedule\":\"at 2100-01-01T00:00:00Z\"}", "version": "a23d83f2c44b5a3e", "handler": "remind", "retention": 604800000, "overdue_after": 75000, "since": 1798701927329, "due": 4102444800000, "lost": [[1000, 3000, "busy", 3, "every 1 s"]], "lost_at": 4000, "request:a": [9000000000000, null, 1000]}','remind',0,NULL,NULL,NULL,4102444875000,4102444800000,0,NULL,4000);
INSERT INTO "leaselib_jobs" VALUES(11,'default','invoice',1798701927387,NULL,1,'{"keep": 60000, "lost": [[1000, 3000, "failed", 3, "every 1 s"], [4000, 4000, "cancelled", 1]], "lost_at": 5000, "done_until": 2000}',NULL,0,0,NULL,NULL,NULL,NULL,NULL,NULL,5000);
INSERT INTO "leaselib_jobs" VALUES(12,'default','notify:8',0,NULL,0,'{"stored": "{\"handler\":\"notify\",\"kwargs\":{},\"options\":{},\"schedule\":\"at 1970-01-01T00:00:01Z\"}", "version": "91123f60de909cde", "handler": "notify", "retention": 604800000, "overdue_after": 1798702001439, "since": 1798701927439, "due": 181000, "retry": [61000, 181000, 3, 5]}','notify',0,NULL,NULL,NULL,1798702182439,181000,NULL,NULL,NULL);
INSERT INTO "leaselib_jobs" VALUES(13,'default','export:f58f163619e4f4e903fe2b77a267861a',0,NULL,0,'{"stored": "{\"handler\":\"export\",\"kwargs\":{\"user\":42},\"options\":{},\"schedule\":\"at 2036-12-28T07:25:27.553Z\"}", "version": "3ffcfa365c522018", "handler": "export", "retention": 3600000, "overdue_after": 75000, "since": 1798701927553, "due": 2114061927553}','export',0,NULL,NULL,NULL,2114062002553,2114061927553,NULL,NULL,NULL);
CREATE TABLE leaselib_meta (
    only_row INTEGER PRIMARY KEY CHECK (only_row = 1),
    schema_version INTEGER NOT NULL,
    epoch TEXT NOT NULL
);
INSERT INTO "leaselib_meta" VALUES(1,1,'1798701924482-4fc67e1638d265bb12a9fc2211ab9eb5');
CREATE TABLE leaselib_run_inputs (
        job_id INTEGER NOT NULL,
        slot_ms INTEGER NOT NULL,
        text TEXT NOT NULL,
        PRIMARY KEY (job_id, slot_ms)
    ) WITHOUT ROWID;
INSERT INTO "leaselib_run_inputs" VALUES(11,1798701927387,'{"extra":true}');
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
INSERT INTO "leaselib_runs" VALUES(1,1798701024000,'success',1,0,'report-900-1','api-1',1798701924510,30000,1798701954510,0,'scheduled',1798701924510,1798701924530,NULL,NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(1,1798701124000,'failed',1,0,'report-800-1','api-1',1798701924539,30000,1798701954539,0,'catch-up',1798701924539,1798701924547,'ValueError: Läufer ✓ 漢字 {a}:b/''x''
second line	"quoted"',NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(2,1798701024000,'success',1,0,'Läufer ✓ -900-1','api-1',1798701924566,30000,1798701954566,0,'scheduled',1798701924566,1798701924573,NULL,NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(2,1798701124000,'failed',1,0,'Läufer ✓ -800-1','api-1',1798701924575,30000,1798701954575,0,'catch-up',1798701924575,1798701924584,'ValueError: Läufer ✓ 漢字 {a}:b/''x''
second line	"quoted"',NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(3,1798701024000,'success',1,0,'nnnnnnnnn-900-1','api-1',1798701924595,30000,1798701954595,0,'scheduled',1798701924595,1798701924607,NULL,NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(3,1798701124000,'failed',1,0,'nnnnnnnnn-800-1','api-1',1798701924608,30000,1798701954608,0,'catch-up',1798701924608,1798701924619,'ValueError: Läufer ✓ 漢字 {a}:b/''x''
second line	"quoted"',NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(4,1798701224000,'running',1,0,'lives-700-1','api-1',1798701924620,3000000000000,4798701924629,0,'scheduled',1798701924620,NULL,NULL,'{"page": 7, "names": ["L\u00e4ufer \u2713 \u6f22\u5b57 {a}:b/''x''", null, 1.5]}','[]');
INSERT INTO "leaselib_runs" VALUES(5,1798701324000,'running',1,1,'handed ov-600-1','api-1',1798701924630,30000,1798701924643,1,'manual',1798701924630,NULL,NULL,'[1, 2, 3]','[]');
INSERT INTO "leaselib_runs" VALUES(6,1798701424000,'interrupted',3,0,'died-500-3','api-3',1798701924688,1,1798701924689,0,'takeover',1798701924688,1798701924707,'max_attempts',NULL,'[[1, "api-1", 1798701924645, 1798701924646, "expired"], [2, "api-2", 1798701924665, 1798701924666, "expired"]]');
INSERT INTO "leaselib_runs" VALUES(7,1798701524000,'running',1,0,'dead-400-1','api-1',1798701924714,1,1798701924715,0,'scheduled',1798701924714,NULL,NULL,NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(8,1798701624000,'interrupted',1,0,'supersede-300-1','api-1',1798701924734,1,1798701924735,0,'scheduled',1798701924734,1798701924757,'superseded',NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(8,1798701724000,'success',1,0,'supersede-200-1','api-1',1798701924757,30000,1798701954757,0,'scheduled',1798701924757,1798701924768,NULL,NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(9,1798701924000,'success',1,0,'purged-0-1','api-1',1798701927314,30000,1798701957314,0,'scheduled',1798701927314,1798701927324,NULL,NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(11,1798701927387,'success',1,0,'token','api-1',1798701927387,30000,1798701957387,0,'manual',1798701927387,1798701927406,NULL,NULL,'[]');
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
