"""`make demo`: shows failover with a lab. It is not installed."""
