BEGIN TRANSACTION;
CREATE TABLE leaselib_jobs (
        id INTEGER PRIMARY KEY, namespace TEXT NOT NULL, name TEXT NOT NULL, fence INTEGER NOT NULL, floor_ms INTEGER,
        ended INTEGER NOT NULL, notes TEXT NOT NULL DEFAULT '{}', UNIQUE (namespace, name));
INSERT INTO "leaselib_jobs" VALUES(1,'default','report',1797921921007,NULL,2,'{"keep": 9999000}');
INSERT INTO "leaselib_jobs" VALUES(2,'default','Läufer ✓ 漢字 {a}:b/''x''',1797921921022,NULL,2,'{"keep": 9999000}');
INSERT INTO "leaselib_jobs" VALUES(3,'default','nnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnn',1797921921045,NULL,2,'{"keep": 9999000}');
INSERT INTO "leaselib_jobs" VALUES(4,'default','lives',1797921921053,NULL,0,'{"keep": 9999000}');
INSERT INTO "leaselib_jobs" VALUES(5,'default','handed over',1797921921065,NULL,0,'{"keep": 9999000}');
INSERT INTO "leaselib_jobs" VALUES(6,'default','died',1797921921095,NULL,1,'{"keep": 9999000}');
INSERT INTO "leaselib_jobs" VALUES(7,'default','dead',1797921921102,NULL,0,'{"keep": 9999000}');
INSERT INTO "leaselib_jobs" VALUES(8,'default','superseded',1797921921114,NULL,2,'{"keep": 9999000}');
INSERT INTO "leaselib_jobs" VALUES(9,'default','purged',1797921921960,1797921919000,1,'{"keep": 9999000, "ran": [-62135596800000, 1797921821000, 1797921821000, 1797921919000]}');
CREATE TABLE leaselib_meta (
        only_row INTEGER PRIMARY KEY CHECK (only_row = 1), schema_version INTEGER NOT NULL, epoch TEXT NOT NULL);
INSERT INTO "leaselib_meta" VALUES(1,1,'1797921920995-1fce6af8064c4646422f2a46e533098b');
CREATE TABLE leaselib_runs (
        job_id INTEGER NOT NULL REFERENCES leaselib_jobs (id), slot_ms INTEGER NOT NULL, status TEXT NOT NULL,
        attempt INTEGER NOT NULL, handovers INTEGER NOT NULL, token TEXT NOT NULL, runner TEXT NOT NULL,
        fence INTEGER NOT NULL, lease_ms INTEGER NOT NULL, lease_end_ms INTEGER NOT NULL, released INTEGER NOT NULL,
        reason TEXT NOT NULL, started_ms INTEGER NOT NULL, ended_ms INTEGER, error TEXT, checkpoint TEXT,
        past TEXT NOT NULL, PRIMARY KEY (job_id, slot_ms)) WITHOUT ROWID;
INSERT INTO "leaselib_runs" VALUES(1,1797921020000,'success',1,0,'report-900-1','api-1',1797921920998,30000,1797921950998,0,'scheduled',1797921920998,1797921921005,NULL,NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(1,1797921120000,'failed',1,0,'report-800-1','api-1',1797921921007,30000,1797921951007,0,'catch-up',1797921921007,1797921921015,'ValueError: Läufer ✓ 漢字 {a}:b/''x''
second line	"quoted"',NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(2,1797921020000,'success',1,0,'Läufer ✓ -900-1','api-1',1797921921016,30000,1797921951016,0,'scheduled',1797921921016,1797921921022,NULL,NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(2,1797921120000,'failed',1,0,'Läufer ✓ -800-1','api-1',1797921921022,30000,1797921951022,0,'catch-up',1797921921022,1797921921028,'ValueError: Läufer ✓ 漢字 {a}:b/''x''
second line	"quoted"',NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(3,1797921020000,'success',1,0,'nnnnnnnnn-900-1','api-1',1797921921038,30000,1797921951038,0,'scheduled',1797921921038,1797921921044,NULL,NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(3,1797921120000,'failed',1,0,'nnnnnnnnn-800-1','api-1',1797921921045,30000,1797921951045,0,'catch-up',1797921921045,1797921921052,'ValueError: Läufer ✓ 漢字 {a}:b/''x''
second line	"quoted"',NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(4,1797921220000,'running',1,0,'lives-700-1','api-1',1797921921053,3000000000000,4797921921059,0,'scheduled',1797921921053,NULL,NULL,'{"page": 7, "names": ["L\u00e4ufer \u2713 \u6f22\u5b57 {a}:b/''x''", null, 1.5]}','[]');
INSERT INTO "leaselib_runs" VALUES(5,1797921320000,'running',1,1,'handed ov-600-1','api-1',1797921921065,30000,1797921921078,1,'manual',1797921921065,NULL,NULL,'[1, 2, 3]','[]');
INSERT INTO "leaselib_runs" VALUES(6,1797921420000,'interrupted',3,0,'died-500-3','api-3',1797921921095,1,1797921921096,0,'takeover',1797921921095,1797921921101,'max_attempts',NULL,'[[1, "api-1", 1797921921079, 1797921921080, "expired"], [2, "api-2", 1797921921085, 1797921921086, "expired"]]');
INSERT INTO "leaselib_runs" VALUES(7,1797921520000,'running',1,0,'dead-400-1','api-1',1797921921102,1,1797921921103,0,'scheduled',1797921921102,NULL,NULL,NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(8,1797921620000,'interrupted',1,0,'supersede-300-1','api-1',1797921921108,1,1797921921109,0,'scheduled',1797921921108,1797921921114,'superseded',NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(8,1797921720000,'success',1,0,'supersede-200-1','api-1',1797921921114,30000,1797921951114,0,'scheduled',1797921921114,1797921921120,NULL,NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(9,1797921920000,'success',1,0,'purged-0-1','api-1',1797921921960,30000,1797921951960,0,'scheduled',1797921921960,1797921921967,NULL,NULL,'[]');
CREATE INDEX leaselib_runs_running ON leaselib_runs (job_id, fence) WHERE status = 'running';
COMMIT;
