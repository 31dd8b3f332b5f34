BEGIN TRANSACTION;
CREATE TABLE leaselib_board (
    namespace TEXT NOT NULL,
    kind TEXT NOT NULL,
    name TEXT NOT NULL,
    at_ms INTEGER NOT NULL,
    text TEXT NOT NULL,
    PRIMARY KEY (namespace, kind, name)
) WITHOUT ROWID;
INSERT INTO "leaselib_board" VALUES('default','forms','digest',1799105072156,'-');
INSERT INTO "leaselib_board" VALUES('default','handler-pauses','remind',1799105072119,'[null, 5000, "ann", "L\u00e4ufer \u2713 \u6f22\u5b57 {a}:b/''x''"]');
INSERT INTO "leaselib_board" VALUES('default','instances','1799105072125 api-1',1799105072137,'{"name": "api-1", "version": "1", "workers": 2, "since": 1799105072125, "hung": [["invoice", 3000]]}');
INSERT INTO "leaselib_board" VALUES('default','instances','4000 api-2',1799105072146,'{"name": "api-2", "version": "1", "workers": 2, "since": 4000, "limits": {"remind": {"max_runtime_ms": 9000, "recurring_max_late_ms": 7000}}}');
INSERT INTO "leaselib_board" VALUES('default','instances','4000 api-3',1799105072177,'{"name": "api-3", "version": "1", "workers": 2, "since": 4000, "options": {"export": {"overlap": "allow", "max_runtime_ms": 9000}}}');
INSERT INTO "leaselib_board" VALUES('default','unsent-alerts','key',1799105072142,'{"kind": "failure", "topic": "invoice", "subject": "subject", "summary": "summary", "advice": "", "rerun_advice": "", "traceback": "", "runner": "", "since_ms": 3000, "jobs": ["invoice"], "program": "", "losses": []}');
INSERT INTO "leaselib_board" VALUES('default','unsent-alerts','losses',1799105072148,'{"kind": "skip", "topic": "lost", "subject": "subject", "summary": "summary", "advice": "", "rerun_advice": "", "traceback": "", "runner": "", "since_ms": 0, "jobs": [], "program": "digest", "losses": ["missed invoice"]}');
CREATE TABLE leaselib_jobs (
        id INTEGER PRIMARY KEY,
        namespace TEXT NOT NULL,
        name TEXT NOT NULL,
        fence INTEGER NOT NULL,
        floor_ms INTEGER,
        ended INTEGER NOT NULL, notes TEXT NOT NULL DEFAULT '{}', handler TEXT, index_all INTEGER DEFAULT 0, index_code INTEGER DEFAULT 0, index_failed INTEGER DEFAULT NULL, index_paused INTEGER DEFAULT NULL, index_overdue INTEGER DEFAULT NULL, index_due INTEGER DEFAULT NULL, index_requested INTEGER DEFAULT NULL, index_expires INTEGER DEFAULT NULL, index_lost INTEGER DEFAULT NULL,
        UNIQUE (namespace, name)
    );
INSERT INTO "leaselib_jobs" VALUES(1,'default','report',1799105070370,NULL,2,'{"keep": 9999000, "failed": true, "failures": [1799104270000]}',NULL,0,0,0,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leaselib_jobs" VALUES(2,'default','Läufer ✓ 漢字 {a}:b/''x''',1799105070396,NULL,2,'{"keep": 9999000, "failed": true, "failures": [1799104270000]}',NULL,0,0,0,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leaselib_jobs" VALUES(3,'default','nnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnn',1799105070429,NULL,2,'{"keep": 9999000, "failed": true, "failures": [1799104270000]}',NULL,0,0,0,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leaselib_jobs" VALUES(4,'default','lives',1799105070438,NULL,0,'{"keep": 9999000}',NULL,0,0,NULL,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leaselib_jobs" VALUES(5,'default','handed over',1799105070453,NULL,0,'{"keep": 9999000}',NULL,0,0,NULL,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leaselib_jobs" VALUES(6,'default','died',1799105070490,NULL,1,'{"keep": 9999000, "failed": true, "failures": [1799104570000]}',NULL,0,0,0,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leaselib_jobs" VALUES(7,'default','dead',1799105070509,NULL,0,'{"keep": 9999000}',NULL,0,0,NULL,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leaselib_jobs" VALUES(8,'default','superseded',1799105070534,NULL,2,'{"keep": 9999000, "failures": [1799104770000]}',NULL,0,0,NULL,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leaselib_jobs" VALUES(9,'default','purged',1799105072096,1799105069000,1,'{"keep": 9999000, "ran": [-62135596800000, 1799104971000, 1799104971000, 1799105069000]}',NULL,0,0,NULL,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leaselib_jobs" VALUES(10,'default','remind:7',0,NULL,0,'{"stored": "{\"handler\":\"remind\",\"kwargs\":{\"text\":\"L\\u00e4ufer \\u2713 \\u6f22\\u5b57 {a}:b/''x''\"},\"options\":{},\"schedule\":\"at 2100-01-01T00:00:00Z\"}", "version": "f1a57ea2743aa77", "handler": "remind", "retention": 604800000, "overdue_after": 75000, "since": 1799105072109, "due": 4102444800000, "lost": [[1000, 3000, "busy", 3, "every 1 s"]], "lost_at": 4000, "request:a": [9000000000000, null, 1000]}','remind',0,NULL,NULL,NULL,4102444875000,4102444800000,0,NULL,4000);
INSERT INTO "leaselib_jobs" VALUES(11,'default','invoice',1799105072125,NULL,1,'{"keep": 60000, "lost": [[1000, 3000, "failed", 3, "every 1 s"], [4000, 4000, "cancelled", 1]], "lost_at": 5000, "done_until": 2000}',NULL,0,0,NULL,NULL,NULL,NULL,NULL,NULL,5000);
INSERT INTO "leaselib_jobs" VALUES(12,'default','notify:8',0,NULL,0,'{"stored": "{\"handler\":\"notify\",\"kwargs\":{},\"options\":{},\"schedule\":\"at 1970-01-01T00:00:01Z\"}", "version": "0c841f235f0425f", "handler": "notify", "retention": 604800000, "overdue_after": 1799105146157, "since": 1799105072157, "due": 181000, "retry": [61000, 181000, 3, 5]}','notify',0,NULL,NULL,NULL,1799105327157,181000,NULL,NULL,NULL);
INSERT INTO "leaselib_jobs" VALUES(13,'default','export:69e8b89f836b6efb541878dfc1c78504',0,NULL,0,'{"stored": "{\"handler\":\"export\",\"kwargs\":{\"user\":42},\"options\":{},\"schedule\":\"at 2037-01-01T23:24:32.168Z\"}", "version": "013bf2585d0e006", "handler": "export", "retention": 3600000, "overdue_after": 75000, "since": 1799105072168, "due": 2114465072168}','export',0,NULL,NULL,NULL,2114465147168,2114465072168,NULL,NULL,NULL);
CREATE TABLE leaselib_meta (
    only_row INTEGER PRIMARY KEY CHECK (only_row = 1),
    schema_version INTEGER NOT NULL,
    epoch TEXT NOT NULL
);
INSERT INTO "leaselib_meta" VALUES(1,1,'1799105070345-c550cf997038b1f1acab8a1aff5d1e7c');
CREATE TABLE leaselib_run_inputs (
        job_id INTEGER NOT NULL,
        slot_ms INTEGER NOT NULL,
        text TEXT NOT NULL,
        PRIMARY KEY (job_id, slot_ms)
    ) WITHOUT ROWID;
INSERT INTO "leaselib_run_inputs" VALUES(11,1799105072125,'{"extra":true}');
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
INSERT INTO "leaselib_runs" VALUES(1,1799104170000,'success',1,0,'report-900-1','api-1',1799105070361,30000,1799105100361,0,'scheduled',1799105070361,1799105070370,NULL,NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(1,1799104270000,'failed',1,0,'report-800-1','api-1',1799105070370,30000,1799105100370,0,'catch-up',1799105070370,1799105070378,'ValueError: Läufer ✓ 漢字 {a}:b/''x''
second line	"quoted"',NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(2,1799104170000,'success',1,0,'Läufer ✓ -900-1','api-1',1799105070385,30000,1799105100385,0,'scheduled',1799105070385,1799105070393,NULL,NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(2,1799104270000,'failed',1,0,'Läufer ✓ -800-1','api-1',1799105070396,30000,1799105100396,0,'catch-up',1799105070396,1799105070407,'ValueError: Läufer ✓ 漢字 {a}:b/''x''
second line	"quoted"',NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(3,1799104170000,'success',1,0,'nnnnnnnnn-900-1','api-1',1799105070409,30000,1799105100409,0,'scheduled',1799105070409,1799105070422,NULL,NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(3,1799104270000,'failed',1,0,'nnnnnnnnn-800-1','api-1',1799105070429,30000,1799105100429,0,'catch-up',1799105070429,1799105070438,'ValueError: Läufer ✓ 漢字 {a}:b/''x''
second line	"quoted"',NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(4,1799104370000,'running',1,0,'lives-700-1','api-1',1799105070438,3000000000000,4799105070449,0,'scheduled',1799105070438,NULL,NULL,'{"page": 7, "names": ["L\u00e4ufer \u2713 \u6f22\u5b57 {a}:b/''x''", null, 1.5]}','[]');
INSERT INTO "leaselib_runs" VALUES(5,1799104470000,'running',1,1,'handed ov-600-1','api-1',1799105070453,30000,1799105070462,1,'manual',1799105070453,NULL,NULL,'[1, 2, 3]','[]');
INSERT INTO "leaselib_runs" VALUES(6,1799104570000,'interrupted',3,0,'died-500-3','api-3',1799105070490,1,1799105070491,0,'takeover',1799105070490,1799105070499,'max_attempts',NULL,'[[1, "api-1", 1799105070469, 1799105070470, "expired"], [2, "api-2", 1799105070477, 1799105070478, "expired"]]');
INSERT INTO "leaselib_runs" VALUES(7,1799104670000,'running',1,0,'dead-400-1','api-1',1799105070509,1,1799105070510,0,'scheduled',1799105070509,NULL,NULL,NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(8,1799104770000,'interrupted',1,0,'supersede-300-1','api-1',1799105070522,1,1799105070523,0,'scheduled',1799105070522,1799105070534,'superseded',NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(8,1799104870000,'success',1,0,'supersede-200-1','api-1',1799105070534,30000,1799105100534,0,'scheduled',1799105070534,1799105070542,NULL,NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(9,1799105070000,'success',1,0,'purged-0-1','api-1',1799105072096,30000,1799105102096,0,'scheduled',1799105072096,1799105072106,NULL,NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(11,1799105072125,'success',1,0,'token','api-1',1799105072125,30000,1799105102125,0,'manual',1799105072125,1799105072127,NULL,NULL,'[]');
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
