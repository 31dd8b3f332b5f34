-- The server defines the script's functions anew in every call. Skip the remaining files if the batch can do without.
-- _script.py includes this file several times. The first copy saves a third of the server's CPU time for one `put_job`.

if is_batch_defined() then return execute_batch() end
