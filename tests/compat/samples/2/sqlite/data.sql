BEGIN TRANSACTION;
CREATE TABLE leaselib_jobs (
        id INTEGER PRIMARY KEY, namespace TEXT NOT NULL, name TEXT NOT NULL, fence INTEGER NOT NULL, floor_ms INTEGER,
        ended INTEGER NOT NULL, UNIQUE (namespace, name));
INSERT INTO "leaselib_jobs" VALUES(1,'default','report',1798160675929,NULL,2);
INSERT INTO "leaselib_jobs" VALUES(2,'default','Läufer ✓ 漢字 {a}:b/''x''',1798160675972,NULL,2);
INSERT INTO "leaselib_jobs" VALUES(3,'default','nnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnn',1798160676012,NULL,2);
INSERT INTO "leaselib_jobs" VALUES(4,'default','lives',0,NULL,0);
INSERT INTO "leaselib_jobs" VALUES(5,'default','handed over',0,NULL,0);
INSERT INTO "leaselib_jobs" VALUES(6,'default','died',1798160676105,NULL,1);
INSERT INTO "leaselib_jobs" VALUES(7,'default','dead',0,NULL,0);
INSERT INTO "leaselib_jobs" VALUES(8,'default','superseded',1798160676155,NULL,2);
INSERT INTO "leaselib_jobs" VALUES(9,'default','purged',1798160677992,1798160674000,1);
CREATE TABLE leaselib_meta (
        only_row INTEGER PRIMARY KEY CHECK (only_row = 1), schema_version INTEGER NOT NULL, epoch TEXT NOT NULL);
INSERT INTO "leaselib_meta" VALUES(1,1,'1798160675881-7a984090f200e82dcae3d3cf9997acc5');
CREATE TABLE leaselib_runs (
        job_id INTEGER NOT NULL REFERENCES leaselib_jobs (id), slot_ms INTEGER NOT NULL, status TEXT NOT NULL,
        attempt INTEGER NOT NULL, handovers INTEGER NOT NULL, token TEXT NOT NULL, runner TEXT NOT NULL,
        fence INTEGER NOT NULL, lease_ms INTEGER NOT NULL, lease_end_ms INTEGER NOT NULL, released INTEGER NOT NULL,
        reason TEXT NOT NULL, started_ms INTEGER NOT NULL, ended_ms INTEGER, error TEXT, checkpoint TEXT,
        past TEXT NOT NULL, PRIMARY KEY (job_id, slot_ms)) WITHOUT ROWID;
INSERT INTO "leaselib_runs" VALUES(1,1798159775000,'success',1,0,'report-900-1','api-1',1798160675900,30000,1798160705900,0,'scheduled',1798160675900,1798160675918,NULL,NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(1,1798159875000,'failed',1,0,'report-800-1','api-1',1798160675929,30000,1798160705929,0,'catch-up',1798160675929,1798160675941,'ValueError: Läufer ✓ 漢字 {a}:b/''x''
second line	"quoted"',NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(2,1798159775000,'success',1,0,'Läufer ✓ -900-1','api-1',1798160675952,30000,1798160705952,0,'scheduled',1798160675952,1798160675962,NULL,NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(2,1798159875000,'failed',1,0,'Läufer ✓ -800-1','api-1',1798160675972,30000,1798160705972,0,'catch-up',1798160675972,1798160675982,'ValueError: Läufer ✓ 漢字 {a}:b/''x''
second line	"quoted"',NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(3,1798159775000,'success',1,0,'nnnnnnnnn-900-1','api-1',1798160675996,30000,1798160705996,0,'scheduled',1798160675996,1798160676005,NULL,NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(3,1798159875000,'failed',1,0,'nnnnnnnnn-800-1','api-1',1798160676012,30000,1798160706012,0,'catch-up',1798160676012,1798160676025,'ValueError: Läufer ✓ 漢字 {a}:b/''x''
second line	"quoted"',NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(4,1798159975000,'running',1,0,'lives-700-1','api-1',1798160676030,3000000000000,4798160676046,0,'scheduled',1798160676030,NULL,NULL,'{"page": 7, "names": ["L\u00e4ufer \u2713 \u6f22\u5b57 {a}:b/''x''", null, 1.5]}','[]');
INSERT INTO "leaselib_runs" VALUES(5,1798160075000,'running',1,1,'handed ov-600-1','api-1',1798160676059,30000,1798160676065,1,'manual',1798160676059,NULL,NULL,'[1, 2, 3]','[]');
INSERT INTO "leaselib_runs" VALUES(6,1798160175000,'interrupted',3,0,'died-500-3','api-3',1798160676105,1,1798160676106,0,'takeover',1798160676105,1798160676121,'max_attempts',NULL,'[[1, "api-1", 1798160676077, 1798160676078, "expired"], [2, "api-2", 1798160676093, 1798160676094, "expired"]]');
INSERT INTO "leaselib_runs" VALUES(7,1798160275000,'running',1,0,'dead-400-1','api-1',1798160676129,1,1798160676130,0,'scheduled',1798160676129,NULL,NULL,NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(8,1798160375000,'interrupted',1,0,'supersede-300-1','api-1',1798160676144,1,1798160676145,0,'scheduled',1798160676144,1798160676155,'superseded',NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(8,1798160475000,'success',1,0,'supersede-200-1','api-1',1798160676155,30000,1798160706155,0,'scheduled',1798160676155,1798160676165,NULL,NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(9,1798160675000,'success',1,0,'purged-0-1','api-1',1798160677992,30000,1798160707992,0,'scheduled',1798160677992,1798160678002,NULL,NULL,'[]');
CREATE INDEX leaselib_runs_running ON leaselib_runs (job_id, fence) WHERE status = 'running';
COMMIT;
