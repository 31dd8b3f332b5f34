BEGIN TRANSACTION;
CREATE TABLE leaselib_board (
    namespace TEXT NOT NULL,
    kind TEXT NOT NULL,
    name TEXT NOT NULL,
    at_ms INTEGER NOT NULL,
    text TEXT NOT NULL,
    PRIMARY KEY (namespace, kind, name)
) WITHOUT ROWID;
INSERT INTO "leaselib_board" VALUES('default','acts','a9433e568de3cef3',1799177401978,'{"job": "launch", "verb": "reschedule", "by": "api-4", "why": "", "slot_ms": 4102444800000, "schedule": "at 2027-01-05T19:30:01.976Z", "previous": "at 2100-01-01T00:00:00Z"}');
INSERT INTO "leaselib_board" VALUES('default','acts','a99fd5d77c946eb3',1799177401614,'{"job": "*", "verb": "pause", "by": "ann", "why": ""}');
INSERT INTO "leaselib_board" VALUES('default','acts','d9182f0eccec608f',1799177401634,'{"job": "released", "verb": "resume", "by": "ann", "why": ""}');
INSERT INTO "leaselib_board" VALUES('default','forms','digest',1799177402853,'-');
INSERT INTO "leaselib_board" VALUES('default','handler-pauses','(all jobs)',1799177401615,'[null, 1799177401613, "ann", ""]');
INSERT INTO "leaselib_board" VALUES('default','handler-pauses','(all jobs) adff9353325b9303',1799177401634,'{"at_ms": 1799177401633, "job": "released", "handler": "mail", "prefix": ""}');
INSERT INTO "leaselib_board" VALUES('default','handler-pauses','(all jobs) restore',1799177402864,'{"stage": "unreviewed", "since_ms": 2000, "unknown_until_ms": 3000}');
INSERT INTO "leaselib_board" VALUES('default','handler-pauses','(all jobs) unfinished',1799177402867,'["pause", [null, 1799177401613, "ann", ""]]');
INSERT INTO "leaselib_board" VALUES('default','handler-pauses','remind',1799177402848,'[null, 5000, "ann", "L\u00e4ufer \u2713 \u6f22\u5b57 {a}:b/''x''"]');
INSERT INTO "leaselib_board" VALUES('default','instances','1799177401924 api-4',1799177401980,'{"name": "api-4", "version": "2.1.0.dev0", "workers": 6, "since": 1799177401924, "ended": true, "group": "4326ac5d82e8fe86", "job_count": 2, "registering": true, "busy": 0, "attended": {"": 1799177401927}}');
INSERT INTO "leaselib_board" VALUES('default','instances','1799177402849 api-1',1799177402852,'{"name": "api-1", "version": "1", "workers": 2, "since": 1799177402849, "hung": [["invoice", 3000]]}');
INSERT INTO "leaselib_board" VALUES('default','instances','4000 api-3',1799177402857,'{"name": "api-3", "version": "1", "workers": 2, "since": 4000, "options": {"export": {"overlap": "allow", "max_runtime_ms": 9000}}}');
INSERT INTO "leaselib_board" VALUES('default','instances','4000 api-5',1799177402865,'{"name": "api-5", "version": "1", "workers": 2, "since": 4000, "group": "group", "succeeded": {"notify": 500}, "failed_tries": {"notify": [[1000, "notify:8"]]}}');
INSERT INTO "leaselib_board" VALUES('default','plans','1000-a',1799177402868,'[{"handler": "remind"}, "handler remind", {"remind:7": [3, 3000]}, "", false]');
INSERT INTO "leaselib_board" VALUES('default','repairs','1000-a',1799177402868,'[{"handler": "remind"}, "handler remind", {"remind:7": [3, 3000]}, "", false]');
INSERT INTO "leaselib_board" VALUES('default','searched','failing 6cd6f41455d78245',1799177402866,'reported');
INSERT INTO "leaselib_board" VALUES('default','searched','restore',1799177402865,'reported');
INSERT INTO "leaselib_board" VALUES('default','searched','sweep',1799177402869,'{"seen": 1000, "after": "held", "finished": false}');
INSERT INTO "leaselib_board" VALUES('default','searched','sweep requested',1799177402868,'1');
INSERT INTO "leaselib_board" VALUES('default','unsent-alerts','causes',1799177401982,'{"kind": "failed", "topic": "sync", "subject": "subject", "summary": "summary", "advice": "", "rerun_advice": "", "traceback": "", "runner": "", "since_ms": 0, "jobs": [], "program": "", "losses": ["sync failed (KeyError)"]}');
INSERT INTO "leaselib_board" VALUES('default','unsent-alerts','failing',1799177402866,'{"kind": "failing", "topic": "notify", "subject": "subject", "summary": "", "advice": "", "rerun_advice": "", "traceback": "", "runner": "", "since_ms": 0, "jobs": [], "program": "", "losses": []}');
INSERT INTO "leaselib_board" VALUES('default','unsent-alerts','key',1799177402852,'{"kind": "failure", "topic": "invoice", "subject": "subject", "summary": "summary", "advice": "", "rerun_advice": "", "traceback": "", "runner": "", "since_ms": 3000, "jobs": ["invoice"], "program": "", "losses": []}');
INSERT INTO "leaselib_board" VALUES('default','unsent-alerts','losses',1799177402853,'{"kind": "skip", "topic": "lost", "subject": "subject", "summary": "summary", "advice": "", "rerun_advice": "", "traceback": "", "runner": "", "since_ms": 0, "jobs": [], "program": "digest", "losses": ["missed invoice"]}');
INSERT INTO "leaselib_board" VALUES('default','unsent-alerts','review',1799177402865,'{"kind": "review", "topic": "restore", "subject": "subject", "summary": "", "advice": "", "rerun_advice": "", "traceback": "", "runner": "", "since_ms": 0, "jobs": [], "program": "", "losses": []}');
CREATE TABLE leaselib_jobs (
        id INTEGER PRIMARY KEY,
        namespace TEXT NOT NULL,
        name TEXT NOT NULL,
        fence INTEGER NOT NULL,
        floor_ms INTEGER,
        ended INTEGER NOT NULL, notes TEXT NOT NULL DEFAULT '{}', handler TEXT, index_all INTEGER DEFAULT 0, index_code INTEGER DEFAULT 0, index_failed INTEGER DEFAULT NULL, index_paused INTEGER DEFAULT NULL, index_overdue INTEGER DEFAULT NULL, index_due INTEGER DEFAULT NULL, index_requested INTEGER DEFAULT NULL, index_expires INTEGER DEFAULT NULL, index_lost INTEGER DEFAULT NULL,
        UNIQUE (namespace, name)
    );
INSERT INTO "leaselib_jobs" VALUES(1,'default','held',0,NULL,0,'{"stored": "{\"handler\":\"mail\",\"kwargs\":{},\"options\":{},\"schedule\":\"at 2100-01-01T00:00:00Z\",\"tz\":\"Asia/Tokyo\"}", "version": "fae11a839a87d0b", "handler": "mail", "retention": 604800000, "overdue_after": 75000, "since": 1799177401630, "due": 4102444800000}','mail',0,NULL,NULL,NULL,4102444875000,4102444800000,NULL,NULL,NULL);
INSERT INTO "leaselib_jobs" VALUES(2,'default','released',0,NULL,0,'{"stored": "{\"handler\":\"mail\",\"kwargs\":{},\"options\":{},\"schedule\":\"at 2100-01-01T00:00:00Z\",\"tz\":\"Asia/Tokyo\"}", "version": "235783972b4646d", "handler": "mail", "retention": 604800000, "overdue_after": 75000, "since": 1799177401632, "due": 4102444800000}','mail',0,NULL,NULL,NULL,4102444875000,4102444800000,NULL,NULL,NULL);
INSERT INTO "leaselib_jobs" VALUES(3,'default','unstorable',1799177401929,NULL,1,'{"keep": 300000}',NULL,0,0,NULL,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leaselib_jobs" VALUES(4,'default','launch',0,NULL,0,'{"schedule": ["at 2027-01-05T19:30:01.976Z", 1799177401977, "api-4", ""], "overrides": "at 2100-01-01T00:00:00Z"}',NULL,0,0,NULL,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leaselib_jobs" VALUES(5,'default','report',1799177401991,NULL,2,'{"keep": 9999000, "failed": true, "failures": [1799176601000]}',NULL,0,0,0,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leaselib_jobs" VALUES(6,'default','Läufer ✓ 漢字 {a}:b/''x''',1799177402006,NULL,2,'{"keep": 9999000, "failed": true, "failures": [1799176601000]}',NULL,0,0,0,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leaselib_jobs" VALUES(7,'default','nnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnn',1799177402027,NULL,2,'{"keep": 9999000, "failed": true, "failures": [1799176601000]}',NULL,0,0,0,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leaselib_jobs" VALUES(8,'default','lives',1799177402035,NULL,0,'{"keep": 9999000}',NULL,0,0,NULL,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leaselib_jobs" VALUES(9,'default','handed over',1799177402042,NULL,0,'{"keep": 9999000}',NULL,0,0,NULL,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leaselib_jobs" VALUES(10,'default','died',1799177402063,NULL,1,'{"keep": 9999000, "failed": true, "failures": [1799176901000]}',NULL,0,0,0,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leaselib_jobs" VALUES(11,'default','dead',1799177402071,NULL,0,'{"keep": 9999000}',NULL,0,0,NULL,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leaselib_jobs" VALUES(12,'default','superseded',1799177402088,NULL,2,'{"keep": 9999000, "failures": [1799177101000]}',NULL,0,0,NULL,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leaselib_jobs" VALUES(13,'default','purged',1799177402838,1799177400000,1,'{"keep": 9999000, "ran": [-62135596800000, 1799177302000, 1799177302000, 1799177400000]}',NULL,0,0,NULL,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "leaselib_jobs" VALUES(14,'default','remind:7',0,NULL,0,'{"stored": "{\"handler\":\"remind\",\"kwargs\":{\"text\":\"L\\u00e4ufer \\u2713 \\u6f22\\u5b57 {a}:b/''x''\"},\"options\":{},\"schedule\":\"at 2100-01-01T00:00:00Z\"}", "version": "11a2107dc3c607d", "handler": "remind", "retention": 604800000, "overdue_after": 75000, "since": 1799177402846, "due": 4102444800000, "lost": [[1000, 3000, "busy", 3, "every 1 s"]], "lost_at": 4000, "request:a": [9000000000000, null, 1000]}','remind',0,NULL,NULL,NULL,4102444875000,4102444800000,0,NULL,4000);
INSERT INTO "leaselib_jobs" VALUES(15,'default','invoice',1799177402849,NULL,1,'{"keep": 60000, "lost": [[1000, 3000, "failed", 3, "every 1 s"], [4000, 4000, "cancelled", 1]], "lost_at": 5000, "done_until": 2000}',NULL,0,0,NULL,NULL,NULL,NULL,NULL,NULL,5000);
INSERT INTO "leaselib_jobs" VALUES(16,'default','notify:8',0,NULL,0,'{"stored": "{\"handler\":\"notify\",\"kwargs\":{},\"options\":{},\"schedule\":\"at 1970-01-01T00:00:01Z\"}", "version": "9a8c53da30a723d", "handler": "notify", "retention": 604800000, "overdue_after": 1799177476854, "since": 1799177402854, "due": 181000, "retry": [61000, 181000, 3, 5]}','notify',0,NULL,NULL,NULL,1799177657854,181000,NULL,NULL,NULL);
INSERT INTO "leaselib_jobs" VALUES(17,'default','export:0ba6e1b658c03b33cfaaf1ba33d74db6',0,NULL,0,'{"stored": "{\"handler\":\"export\",\"kwargs\":{\"user\":42},\"options\":{},\"schedule\":\"at 2037-01-02T19:30:02.857Z\"}", "version": "6cb0f246965623f", "handler": "export", "retention": 3600000, "overdue_after": 75000, "since": 1799177402857, "due": 2114537402857}','export',0,NULL,NULL,NULL,2114537477857,2114537402857,NULL,NULL,NULL);
INSERT INTO "leaselib_jobs" VALUES(18,'default','withdrawn',0,NULL,0,'{"stored": "{\"handler\":\"charge\",\"kwargs\":{\"price\":\"1.50\"},\"options\":{},\"schedule\":\"at 2100-01-01T00:00:00Z\",\"types\":{\"price\":\"decimal\"}}", "version": "a1c7502e3801fa2", "handler": "charge", "retention": 604800000, "overdue_after": 75000, "since": 1799177402858, "due": 4102444800000, "withdrawn": 1000}','charge',0,NULL,NULL,NULL,4102444875000,4102444800000,NULL,NULL,NULL);
INSERT INTO "leaselib_jobs" VALUES(19,'default','moved',0,NULL,0,'{"stored": "{\"handler\":\"charge\",\"kwargs\":{\"price\":\"1.50\"},\"options\":{},\"schedule\":\"at 2100-01-01T00:00:00Z\",\"types\":{\"price\":\"decimal\"}}", "version": "7a01dcb50f19df0", "handler": "charge", "retention": 604800000, "overdue_after": 75000, "since": 1799177402860, "due": 4102444800000, "moved": 1000}','charge',0,NULL,NULL,NULL,4102444875000,4102444800000,NULL,NULL,NULL);
INSERT INTO "leaselib_jobs" VALUES(20,'default','in doubt',0,NULL,0,'{"stored": "{\"handler\":\"charge\",\"kwargs\":{},\"options\":{},\"schedule\":\"at 2100-01-01T00:00:00Z\"}", "version": "77164fc04df0903", "handler": "charge", "retention": 604800000, "overdue_after": 75000, "since": 1799177402862, "doubt": "{\"since_ms\": 1799177402863, \"due_ms\": 4102444800000, \"slots\": [[1000, 1000, \"unfinished\", 1]], \"is_gone\": false, \"backup_ms\": null, \"checkpoint\": null, \"pause\": null}"}','charge',0,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL);
CREATE TABLE leaselib_meta (
    only_row INTEGER PRIMARY KEY CHECK (only_row = 1),
    schema_version INTEGER NOT NULL,
    epoch TEXT NOT NULL
);
INSERT INTO "leaselib_meta" VALUES(1,1,'1799177401610-36cb67f101dd1d83d7751be91445cc30');
CREATE TABLE leaselib_run_inputs (
        job_id INTEGER NOT NULL,
        slot_ms INTEGER NOT NULL,
        text TEXT NOT NULL,
        PRIMARY KEY (job_id, slot_ms)
    ) WITHOUT ROWID;
INSERT INTO "leaselib_run_inputs" VALUES(15,1799177402849,'{"extra":true}');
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
INSERT INTO "leaselib_runs" VALUES(3,1799177401643,'success',1,0,'89c0623a9769f12c72e7ff558800d005','api-4',1799177401929,30000,1799177431929,0,'catch-up',1799177401929,1799177401932,NULL,'{"leaselib:payload":1,"result_error":"A result must be a JSON value: Object of type object is not JSON serializable. Convert it to a string."}','[]');
INSERT INTO "leaselib_runs" VALUES(5,1799176501000,'success',1,0,'report-900-1','api-1',1799177401983,30000,1799177431983,0,'scheduled',1799177401983,1799177401989,NULL,NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(5,1799176601000,'failed',1,0,'report-800-1','api-1',1799177401991,30000,1799177431991,0,'catch-up',1799177401991,1799177401997,'ValueError: Läufer ✓ 漢字 {a}:b/''x''
second line	"quoted"',NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(6,1799176501000,'success',1,0,'Läufer ✓ -900-1','api-1',1799177401999,30000,1799177431999,0,'scheduled',1799177401999,1799177402005,NULL,NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(6,1799176601000,'failed',1,0,'Läufer ✓ -800-1','api-1',1799177402006,30000,1799177432006,0,'catch-up',1799177402006,1799177402019,'ValueError: Läufer ✓ 漢字 {a}:b/''x''
second line	"quoted"',NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(7,1799176501000,'success',1,0,'nnnnnnnnn-900-1','api-1',1799177402020,30000,1799177432020,0,'scheduled',1799177402020,1799177402026,NULL,NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(7,1799176601000,'failed',1,0,'nnnnnnnnn-800-1','api-1',1799177402027,30000,1799177432027,0,'catch-up',1799177402027,1799177402033,'ValueError: Läufer ✓ 漢字 {a}:b/''x''
second line	"quoted"',NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(8,1799176701000,'running',1,0,'lives-700-1','api-1',1799177402035,3000000000000,4799177402041,0,'scheduled',1799177402035,NULL,NULL,'{"page": 7, "names": ["L\u00e4ufer \u2713 \u6f22\u5b57 {a}:b/''x''", null, 1.5]}','[]');
INSERT INTO "leaselib_runs" VALUES(9,1799176801000,'running',1,1,'handed ov-600-1','api-1',1799177402042,30000,1799177402048,1,'manual',1799177402042,NULL,NULL,'[1, 2, 3]','[]');
INSERT INTO "leaselib_runs" VALUES(10,1799176901000,'interrupted',3,0,'died-500-3','api-3',1799177402063,1,1799177402064,0,'takeover',1799177402063,1799177402069,'max_attempts',NULL,'[[1, "api-1", 1799177402050, 1799177402051, "expired"], [2, "api-2", 1799177402056, 1799177402057, "expired"]]');
INSERT INTO "leaselib_runs" VALUES(11,1799177001000,'running',1,0,'dead-400-1','api-1',1799177402071,1,1799177402072,0,'scheduled',1799177402071,NULL,NULL,NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(12,1799177101000,'interrupted',1,0,'supersede-300-1','api-1',1799177402081,1,1799177402082,0,'scheduled',1799177402081,1799177402088,'superseded',NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(12,1799177201000,'success',1,0,'supersede-200-1','api-1',1799177402088,30000,1799177432088,0,'scheduled',1799177402088,1799177402095,NULL,NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(13,1799177401000,'success',1,0,'purged-0-1','api-1',1799177402838,30000,1799177432838,0,'scheduled',1799177402838,1799177402844,NULL,NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(15,1799177402849,'success',1,0,'token','api-1',1799177402849,30000,1799177432849,0,'manual',1799177402849,1799177402850,NULL,NULL,'[]');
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
