"""Contains the jobs that both commands and the daemon run. The daemon runs each job in a separate process."""
