-- The server defines the script's functions anew in every call. Skip the remaining files if the batch can do without.
-- The first use of this file saves a third of the server's CPU time for a single `put_job`.

if is_batch_defined() then return execute_batch() end
