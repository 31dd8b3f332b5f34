BEGIN TRANSACTION;
CREATE TABLE leaselib_board (
    namespace TEXT NOT NULL,
    kind TEXT NOT NULL,
    name TEXT NOT NULL,
    at_ms INTEGER NOT NULL,
    text TEXT NOT NULL,
    PRIMARY KEY (namespace, kind, name)
) WITHOUT ROWID;
CREATE TABLE leaselib_jobs (
        id INTEGER PRIMARY KEY,
        namespace TEXT NOT NULL,
        name TEXT NOT NULL,
        fence INTEGER NOT NULL,
        floor_ms INTEGER,
        ended INTEGER NOT NULL, notes TEXT NOT NULL DEFAULT '{}',
        UNIQUE (namespace, name)
    );
INSERT INTO "leaselib_jobs" VALUES(1,'default','report',1798209144182,NULL,2,'{"keep": 9999000}');
INSERT INTO "leaselib_jobs" VALUES(2,'default','Läufer ✓ 漢字 {a}:b/''x''',1798209144228,NULL,2,'{"keep": 9999000}');
INSERT INTO "leaselib_jobs" VALUES(3,'default','nnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnnn',1798209144268,NULL,2,'{"keep": 9999000}');
INSERT INTO "leaselib_jobs" VALUES(4,'default','lives',1798209144302,NULL,0,'{"keep": 9999000}');
INSERT INTO "leaselib_jobs" VALUES(5,'default','handed over',1798209144326,NULL,0,'{"keep": 9999000}');
INSERT INTO "leaselib_jobs" VALUES(6,'default','died',1798209144374,NULL,1,'{"keep": 9999000}');
INSERT INTO "leaselib_jobs" VALUES(7,'default','dead',1798209144392,NULL,0,'{"keep": 9999000}');
INSERT INTO "leaselib_jobs" VALUES(8,'default','superseded',1798209144410,NULL,2,'{"keep": 9999000}');
INSERT INTO "leaselib_jobs" VALUES(9,'default','purged',1798209146484,1798209143000,1,'{"keep": 9999000, "ran": [-62135596800000, 1798209045000, 1798209045000, 1798209143000]}');
CREATE TABLE leaselib_meta (
        only_row INTEGER PRIMARY KEY CHECK (only_row = 1),
        schema_version INTEGER NOT NULL,
        epoch TEXT NOT NULL
    );
INSERT INTO "leaselib_meta" VALUES(1,1,'1798209144144-63a58eb166f98ddaea89635a48dfeebc');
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
INSERT INTO "leaselib_runs" VALUES(1,1798208244000,'success',1,0,'report-900-1','api-1',1798209144155,30000,1798209174155,0,'scheduled',1798209144155,1798209144170,NULL,NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(1,1798208344000,'failed',1,0,'report-800-1','api-1',1798209144182,30000,1798209174182,0,'catch-up',1798209144182,1798209144206,'ValueError: Läufer ✓ 漢字 {a}:b/''x''
second line	"quoted"',NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(2,1798208244000,'success',1,0,'Läufer ✓ -900-1','api-1',1798209144210,30000,1798209174210,0,'scheduled',1798209144210,1798209144226,NULL,NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(2,1798208344000,'failed',1,0,'Läufer ✓ -800-1','api-1',1798209144228,30000,1798209174228,0,'catch-up',1798209144228,1798209144247,'ValueError: Läufer ✓ 漢字 {a}:b/''x''
second line	"quoted"',NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(3,1798208244000,'success',1,0,'nnnnnnnnn-900-1','api-1',1798209144253,30000,1798209174253,0,'scheduled',1798209144253,1798209144265,NULL,NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(3,1798208344000,'failed',1,0,'nnnnnnnnn-800-1','api-1',1798209144268,30000,1798209174268,0,'catch-up',1798209144268,1798209144291,'ValueError: Läufer ✓ 漢字 {a}:b/''x''
second line	"quoted"',NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(4,1798208444000,'running',1,0,'lives-700-1','api-1',1798209144302,3000000000000,4798209144315,0,'scheduled',1798209144302,NULL,NULL,'{"page": 7, "names": ["L\u00e4ufer \u2713 \u6f22\u5b57 {a}:b/''x''", null, 1.5]}','[]');
INSERT INTO "leaselib_runs" VALUES(5,1798208544000,'running',1,1,'handed ov-600-1','api-1',1798209144326,30000,1798209144340,1,'manual',1798209144326,NULL,NULL,'[1, 2, 3]','[]');
INSERT INTO "leaselib_runs" VALUES(6,1798208644000,'interrupted',3,0,'died-500-3','api-3',1798209144374,1,1798209144375,0,'takeover',1798209144374,1798209144387,'max_attempts',NULL,'[[1, "api-1", 1798209144342, 1798209144343, "expired"], [2, "api-2", 1798209144358, 1798209144359, "expired"]]');
INSERT INTO "leaselib_runs" VALUES(7,1798208744000,'running',1,0,'dead-400-1','api-1',1798209144392,1,1798209144393,0,'scheduled',1798209144392,NULL,NULL,NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(8,1798208844000,'interrupted',1,0,'supersede-300-1','api-1',1798209144403,1,1798209144404,0,'scheduled',1798209144403,1798209144410,'superseded',NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(8,1798208944000,'success',1,0,'supersede-200-1','api-1',1798209144410,30000,1798209174410,0,'scheduled',1798209144410,1798209144419,NULL,NULL,'[]');
INSERT INTO "leaselib_runs" VALUES(9,1798209144000,'success',1,0,'purged-0-1','api-1',1798209146484,30000,1798209176484,0,'scheduled',1798209146484,1798209146497,NULL,NULL,'[]');
CREATE INDEX leaselib_runs_running ON leaselib_runs (job_id, fence) WHERE status = 'running';
COMMIT;
