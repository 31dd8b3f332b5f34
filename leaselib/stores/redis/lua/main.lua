-- All operations are defined now.

return execute_batch()
