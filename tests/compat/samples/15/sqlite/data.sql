BEGIN TRANSACTION;
CREATE TABLE leaselib_board (
    namespace TEXT NOT NULL,
    kind TEXT NOT NULL,
    name TEXT NOT NULL,
    at_ms INTEGER NOT NULL,
    text TEXT NOT NULL,
    PRIMARY KEY (namespace, kind, name)
) WITHOUT ROWID;
INSERT INTO "leaselib_board" VALUES('default','acts','8312fd82c07de860',1799168254867,'{"job": "released", "verb": "resume", "by": "ann", "why": ""}');
INSERT INTO "leaselib_board" VALUES('default','acts','c1b593348ad76aff',1799168254830,'{"job": "*", "verb": "pause", "by": "ann", "why": ""}');
INSERT INTO "leaselib_board" VALUES('default','acts','d65d1101917693dd',1799168255243,'{"job": "launch", "verb": "reschedule", "by": "api-4", "why": "", "schedule": "at 2027-01-05T16:57:35.238Z", "previous": "at 2100-01-01T00:00:00Z"}');
INSERT INTO "leaselib_board" VALUES('default','forms','digest',1799168257320,'-');
INSERT INTO "leaselib_board" VALUES('default','handler-pauses','(all jobs)',1799168254831,'[null, 1799168254829, "ann", ""]');
INSERT INTO "leaselib_board" VALUES('default','handler-pauses','(all jobs) adff9353325b9303',1799168254864,'{"at_ms": 1799168254863, "job": "released", "handler": "mail", "prefix": ""}');
INSERT INTO "leaselib_board" VALUES('default','handler-pauses','remind',1799168257231,'[null, 5000, "ann", "L\u00e4ufer \u2713 \u6f22\u5b57 {a}:b/''x''"]');
INSERT INTO "leaselib_board" VALUES('default','instances','1799168255178 api-4',1799168255244,'{"name": "api-4", "version": "2.0.0", "workers": 6, "since": 1799168255178, "ended": true, "group": "167f7aced9777b6b", "job_count": 2, "registering": true, "busy": 0, "attended": {"": 1799168255191}}');
INSERT INTO "leaselib_board" VALUES('default','instances','1799168257239 api-1',1799168257274,'{"name": "api-1", "version": "1", "workers": 2, "since": 1799168257239, "hung": [["invoice", 3000]]}');
INSERT INTO "leaselib_board" VALUES('default','instances','4000 api-2',1799168257299,'{"name": "api-2", "version": "1", "workers": 2, "since": 4000, "limits": {"remind": {"max_runtime_ms": 9000, "recurring_max_late_ms": 7000}}}');
INSERT INTO "leaselib_board" VALUES('default','instances','4000 api-3',1799168257359,'{"name": "api-3", "version": "1", "workers": 2, "since": 4000, "options": {"export": {"overlap": "allow", "max_runtime_ms": 9000}}}');
INSERT INTO "leaselib_board" VALUES('default','unsent-alerts','causes',1799168255260,'{"kind": "failed", "topic": "sync", "subject": "subject", "summary": "summary", "advice": "", "rerun_advice": "", "traceback": "", "runner": "", "since_ms": 0, "jobs": [], "program": "", "causes": ["sync failed (KeyError)"]}');
INSERT INTO "leaselib_board" VALUES('default','unsent-alerts','key',1799168257291,'{"kind": "failure", "topic": "invoice", "subject": "subject", "summary": "summary", "advice": "", "rerun_advice": "", "traceback": "", "runner": "", "since_ms": 3000, "jobs": ["invoice"], "program": "", "losses": []}');
INSERT INTO "leaselib_board" VALUES('default','unsent-alerts','losses',1799168257304,'{"kind": "skip", "topic": "lost", "subject": "subject", "summary": "summary", "advice": "", "rerun_advice": "", "traceback": "", "runner": "", "since_ms": 0, "jobs": [], "program": "digest", "losses": ["missed invoice"]}');
CREATE TABLE leaselib_jobs (
        id INTEGER PRIMARY KEY,
        namespace TEXT NOT NULL,
        name TEXT NOT NULL,
        fence INTEGER NOT NULL,
        floor_ms INTEGER,
        ended INTEGER NOT NULL, notes TEXT NOT NULL DEFAULT '{}', handler TEXT, index_all INTEGER DEFAULT 0, index_code INTEGER DEFAULT 0, index_failed INTEGER DEFAULT NULL, index_paused INTEGER DEFAULT NULL, index_overdue INTEGER DEFAULT NULL, index_due INTEGER DEFAULT NULL, index_requested INTEGER DEFAULT NULL, index_expires INTEGER DEFAULT NULL, index_lost INTEGER DEFAULT NULL,
        UNIQUE (namespace, name)
    );
INSERT INTO "leaselib_jobs" VALUES(1,'default','held',0,NULL,0,'{"stored": "{\"handler\":\"mail\",\"kwargs\":{},\"options\":{},\"schedule\":\"at 2100-01-01T00:00:00Z\",\"tz\":\"Asia/Tokyo\"}", "version": "8b372b4d0ba017e", "handler": "mail", "retention": 604800000, "overdue_after": 75000, "since": 1799168254856, "due": 4102444800000}','mail',0,NULL,NULL,NULL,4102444875000,4102444800000,NULL,NULL,NULL);
INSERT INTO "leaselib_jobs" VALUES(2,'default','released',0,NULL,0,'{"stored": "{\"handler\":\"mail\",\"kwargs\":{},\"options\":{},\"schedule\":\"at 2100-01-01T00:00:00Z\",\"tz\":\"Asia/Tokyo\"}", "version": "305380b58798592", "handler": "mail", "retention": 604800000, "overdue_after": 75000, "since": 1799168254860, "due": 4102444800000}','mail',0,NULL,NULL,NULL,4102444875000,4102444800000,NULL,NULL,NULL);
INSERT INTO "leaselib_jobs" VALUES(3,'default','unstorable',1799168255193,NULL,1,'{"keep": 300000}',NULL,0,0,NULL,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leaselib_jobs" VALUES(4,'default','launch',0,NULL,0,'{"schedule": ["at 2027-01-05T16:57:35.238Z", 1799168255239, "api-4", ""], "overrides": "at 2100-01-01T00:00:00Z"}',NULL,0,0,NULL,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leaselib_jobs" VALUES(5,'default','report',1799168255291,NULL,2,'{"keep": 9999000, "failed": true, "failures": [1799167455000]}',NULL,0,0,0,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leaselib_jobs" VALUES(6,'default','Läufer ✓ 漢字 {a}:b/''x''',1799168255367,NULL,2,'{"keep": 9999000, "failed": true, "failures": [1799167455000]}',NULL,0,0,0,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leaselib_jobs" VALUES(7,'default','nnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnn',1799168255464,NULL,2,'{"keep": 9999000, "failed": true, "failures": [1799167455000]}',NULL,0,0,0,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leaselib_jobs" VALUES(8,'default','lives',1799168255507,NULL,0,'{"keep": 9999000}',NULL,0,0,NULL,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leaselib_jobs" VALUES(9,'default','handed over',1799168255520,NULL,0,'{"keep": 9999000}',NULL,0,0,NULL,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leaselib_jobs" VALUES(10,'default','died',1799168255547,NULL,1,'{"keep": 9999000, "failed": true, "failures": [1799167755000]}',NULL,0,0,0,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leaselib_jobs" VALUES(11,'default','dead',1799168255563,NULL,0,'{"keep": 9999000}',NULL,0,0,NULL,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leaselib_jobs" VALUES(12,'default','superseded',1799168255576,NULL,2,'{"keep": 9999000, "failures": [1799167955000]}',NULL,0,0,NULL,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leaselib_jobs" VALUES(13,'default','purged',1799168257179,1799168254000,1,'{"keep": 9999000, "ran": [-62135596800000, 1799168156000, 1799168156000, 1799168254000]}',NULL,0,0,NULL,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leaselib_jobs" VALUES(14,'default','remind:7',0,NULL,0,'{"stored": "{\"handler\":\"remind\",\"kwargs\":{\"text\":\"L\\u00e4ufer \\u2713 \\u6f22\\u5b57 {a}:b/''x''\"},\"options\":{},\"schedule\":\"at 2100-01-01T00:00:00Z\"}", "version": "87d11a34adaf8ea", "handler": "remind", "retention": 604800000, "overdue_after": 75000, "since": 1799168257203, "due": 4102444800000, "lost": [[1000, 3000, "busy", 3, "every 1 s"]], "lost_at": 4000, "request:a": [9000000000000, null, 1000]}','remind',0,NULL,NULL,NULL,4102444875000,4102444800000,0,NULL,4000);
INSERT INTO "leaselib_jobs" VALUES(15,'default','invoice',1799168257239,NULL,1,'{"keep": 60000, "lost": [[1000, 3000, "failed", 3, "every 1 s"], [4000, 4000, "cancelled", 1]], "lost_at": 5000, "done_until": 2000}',NULL,0,0,NULL,NULL,NULL,NULL,NULL,NULL,5000);
INSERT INTO "leaselib_jobs" VALUES(16,'default','notify:8',0,NULL,0,'{"stored": "{\"handler\":\"notify\",\"kwargs\":{},\"options\":{},\"schedule\":\"at 1970-01-01T00:00:01Z\"}", "version": "0e6a00318d986a1", "handler": "notify", "retention": 604800000, "overdue_after": 1799168331327, "since": 1799168257327, "due": 181000, "retry": [61000, 181000, 3, 5]}','notify',0,NULL,NULL,NULL,1799168512327,181000,NULL,NULL,NULL);
INSERT INTO "leaselib_jobs" VALUES(17,'default','export:26237bc367978d073a884804e16d5ef8',0,NULL,0,'{"stored": "{\"handler\":\"export\",\"kwargs\":{\"user\":42},\"options\":{},\"schedule\":\"at 2037-01-02T16:57:37.351Z\"}", "version": "a862cb7571bf475", "handler": "export", "retention": 3600000, "overdue_after": 75000, "since": 1799168257351, "due": 2114528257351}','export',0,NULL,NULL,NULL,2114528332351,2114528257351,NULL,NULL,NULL);
CREATE TABLE leaselib_meta (
    only_row INTEGER PRIMARY KEY CHECK (only_row = 1),
    schema_version INTEGER NOT NULL,
    epoch TEXT NOT NULL
);
INSERT INTO "leaselib_meta" VALUES(1,1,'1799168254817-dfa3517c576eabb018d1ac41daee83b2');
CREATE TABLE leaselib_run_inputs (
        job_id INTEGER NOT NULL,
        slot_ms INTEGER NOT NULL,
        text TEXT NOT NULL,
        PRIMARY KEY (job_id, slot_ms)
    ) WITHOUT ROWID;
INSERT INTO "leaselib_run_inputs" VALUES(15,1799168257239,'{"extra":true}');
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
INSERT INTO "leaselib_runs" VALUES(3,1799168254885,'success',1,0,'2ff3915bad5bca8f0b8017259ede6447','api-4',1799168255193,30000,1799168285193,0,'catch-up',1799168255193,1799168255200,NULL,'{"leaselib:payload":1,"result_error":"A result must be a JSON value: Object of type object is not JSON serializable. Convert it to a string."}','[]');
INSERT INTO "leaselib_runs" VALUES(5,1799167355000,'success',1,0,'report-900-1','api-1',1799168255263,30000,1799168285263,0,'scheduled',1799168255263,1799168255272,NULL,NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(5,1799167455000,'failed',1,0,'report-800-1','api-1',1799168255291,30000,1799168285291,0,'catch-up',1799168255291,1799168255303,'ValueError: Läufer ✓ 漢字 {a}:b/''x''
second line	"quoted"',NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(6,1799167355000,'success',1,0,'Läufer ✓ -900-1','api-1',1799168255321,30000,1799168285321,0,'scheduled',1799168255321,1799168255355,NULL,NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(6,1799167455000,'failed',1,0,'Läufer ✓ -800-1','api-1',1799168255367,30000,1799168285367,0,'catch-up',1799168255367,1799168255389,'ValueError: Läufer ✓ 漢字 {a}:b/''x''
second line	"quoted"',NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(7,1799167355000,'success',1,0,'nnnnnnnnn-900-1','api-1',1799168255426,30000,1799168285426,0,'scheduled',1799168255426,1799168255463,NULL,NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(7,1799167455000,'failed',1,0,'nnnnnnnnn-800-1','api-1',1799168255464,30000,1799168285464,0,'catch-up',1799168255464,1799168255498,'ValueError: Läufer ✓ 漢字 {a}:b/''x''
second line	"quoted"',NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(8,1799167555000,'running',1,0,'lives-700-1','api-1',1799168255507,3000000000000,4799168255519,0,'scheduled',1799168255507,NULL,NULL,'{"page": 7, "names": ["L\u00e4ufer \u2713 \u6f22\u5b57 {a}:b/''x''", null, 1.5]}','[]');
INSERT INTO "leaselib_runs" VALUES(9,1799167655000,'running',1,1,'handed ov-600-1','api-1',1799168255520,30000,1799168255526,1,'manual',1799168255520,NULL,NULL,'[1, 2, 3]','[]');
INSERT INTO "leaselib_runs" VALUES(10,1799167755000,'interrupted',3,0,'died-500-3','api-3',1799168255547,1,1799168255548,0,'takeover',1799168255547,1799168255554,'max_attempts',NULL,'[[1, "api-1", 1799168255527, 1799168255528, "expired"], [2, "api-2", 1799168255540, 1799168255541, "expired"]]');
INSERT INTO "leaselib_runs" VALUES(11,1799167855000,'running',1,0,'dead-400-1','api-1',1799168255563,1,1799168255564,0,'scheduled',1799168255563,NULL,NULL,NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(12,1799167955000,'interrupted',1,0,'supersede-300-1','api-1',1799168255569,1,1799168255570,0,'scheduled',1799168255569,1799168255576,'superseded',NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(12,1799168055000,'success',1,0,'supersede-200-1','api-1',1799168255576,30000,1799168285576,0,'scheduled',1799168255576,1799168255584,NULL,NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(13,1799168255000,'success',1,0,'purged-0-1','api-1',1799168257179,30000,1799168287179,0,'scheduled',1799168257179,1799168257195,NULL,NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(15,1799168257239,'success',1,0,'token','api-1',1799168257239,30000,1799168287239,0,'manual',1799168257239,1799168257251,NULL,NULL,'[]');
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
