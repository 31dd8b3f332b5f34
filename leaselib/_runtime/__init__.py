"""The threads that carry out the core's decisions. `engine` gives an overview."""
