"""Create or imitate the programs around a scheduler: web projects, their servers, ORMs and error reporters."""
