-- Return whether a decision may be applied only with a snapshot that was loaded under the job's lock.
CREATE OR REPLACE FUNCTION {schema}.needs_job_lock_8(snapshot {schema}.claim_snapshot_8, p_decision text)
RETURNS boolean LANGUAGE sql IMMUTABLE AS $function$
    SELECT snapshot.needs_clamping
        OR snapshot.truncated
        -- If no other run is unfinished, record_start_8 detects every conflicting change by itself.
        OR (p_decision = 'start_run' AND snapshot.running_count > 0)
        OR p_decision IN ('start_attempt', 'renew', 'close_cancelled', 'close_superseded', 'close_max_attempts')
$function$;
