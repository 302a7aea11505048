//! Tests of shard handles on a simulated cluster.
