BEGIN TRANSACTION;
CREATE TABLE leaselib_jobs (
    id INTEGER PRIMARY KEY,
    namespace TEXT NOT NULL,
    name TEXT NOT NULL,
    fence INTEGER NOT NULL,
    floor_ms INTEGER,
    ended INTEGER NOT NULL,
    UNIQUE (namespace, name)
);
INSERT INTO "leaselib_jobs" VALUES(1,'default','report',1797897435713,NULL,2);
INSERT INTO "leaselib_jobs" VALUES(2,'default','Läufer ✓ 漢字 {a}:b/''x''',1797897435746,NULL,2);
INSERT INTO "leaselib_jobs" VALUES(3,'default','nnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnn',1797897435774,NULL,2);
INSERT INTO "leaselib_jobs" VALUES(4,'default','lives',0,NULL,0);
INSERT INTO "leaselib_jobs" VALUES(5,'default','handed over',0,NULL,0);
INSERT INTO "leaselib_jobs" VALUES(6,'default','died',1797897435827,NULL,1);
INSERT INTO "leaselib_jobs" VALUES(7,'default','dead',0,NULL,0);
INSERT INTO "leaselib_jobs" VALUES(8,'default','superseded',1797897435848,NULL,2);
INSERT INTO "leaselib_jobs" VALUES(9,'default','purged',1797897437524,1797897434000,1);
CREATE TABLE leaselib_meta (
    only_row INTEGER PRIMARY KEY CHECK (only_row = 1),
    schema_version INTEGER NOT NULL,
    epoch TEXT NOT NULL
);
INSERT INTO "leaselib_meta" VALUES(1,1,'1797897435677-034b6dd3d98dbfba2aac98ff6915d18c');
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
INSERT INTO "leaselib_runs" VALUES(1,1797896535000,'success',1,0,'report-900-1','api-1',1797897435694,30000,1797897465694,0,'scheduled',1797897435694,1797897435710,NULL,NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(1,1797896635000,'failed',1,0,'report-800-1','api-1',1797897435713,30000,1797897465713,0,'catch-up',1797897435713,1797897435724,'ValueError: Läufer ✓ 漢字 {a}:b/''x''
second line	"quoted"',NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(2,1797896535000,'success',1,0,'Läufer ✓ -900-1','api-1',1797897435735,30000,1797897465735,0,'scheduled',1797897435735,1797897435744,NULL,NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(2,1797896635000,'failed',1,0,'Läufer ✓ -800-1','api-1',1797897435746,30000,1797897465746,0,'catch-up',1797897435746,1797897435758,'ValueError: Läufer ✓ 漢字 {a}:b/''x''
second line	"quoted"',NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(3,1797896535000,'success',1,0,'nnnnnnnnn-900-1','api-1',1797897435762,30000,1797897465762,0,'scheduled',1797897435762,1797897435771,NULL,NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(3,1797896635000,'failed',1,0,'nnnnnnnnn-800-1','api-1',1797897435774,30000,1797897465774,0,'catch-up',1797897435774,1797897435786,'ValueError: Läufer ✓ 漢字 {a}:b/''x''
second line	"quoted"',NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(4,1797896735000,'running',1,0,'lives-700-1','api-1',1797897435790,3000000000000,4797897435797,0,'scheduled',1797897435790,NULL,NULL,'{"page": 7, "names": ["L\u00e4ufer \u2713 \u6f22\u5b57 {a}:b/''x''", null, 1.5]}','[]');
INSERT INTO "leaselib_runs" VALUES(5,1797896835000,'running',1,1,'handed ov-600-1','api-1',1797897435799,30000,1797897435805,1,'manual',1797897435799,NULL,NULL,'[1, 2, 3]','[]');
INSERT INTO "leaselib_runs" VALUES(6,1797896935000,'interrupted',3,0,'died-500-3','api-3',1797897435827,1,1797897435828,0,'takeover',1797897435827,1797897435833,'max_attempts',NULL,'[[1,"api-1",1797897435806,1797897435807,"expired"],[2,"api-2",1797897435813,1797897435814,"expired"]]');
INSERT INTO "leaselib_runs" VALUES(7,1797897035000,'running',1,0,'dead-400-1','api-1',1797897435833,1,1797897435834,0,'scheduled',1797897435833,NULL,NULL,NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(8,1797897135000,'interrupted',1,0,'supersede-300-1','api-1',1797897435842,1,1797897435843,0,'scheduled',1797897435842,1797897435848,'superseded',NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(8,1797897235000,'success',1,0,'supersede-200-1','api-1',1797897435848,30000,1797897465848,0,'scheduled',1797897435848,1797897435853,NULL,NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(9,1797897435000,'success',1,0,'purged-0-1','api-1',1797897437524,30000,1797897467524,0,'scheduled',1797897437524,1797897437530,NULL,NULL,'[]');
CREATE INDEX leaselib_runs_running ON leaselib_runs (job_id, fence) WHERE status = 'running';
COMMIT;
