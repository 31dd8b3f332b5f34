"""One running instance. `core` makes its decisions without I/O, and `runtime` has the threads that carry them out."""
