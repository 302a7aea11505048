//! The description of every metric, for the `# HELP` lines of `/metrics` and for `docs/reference/metrics.md`.

use metrics::{Unit, describe_counter, describe_gauge, describe_histogram};

/// Registers the descriptions of all metrics with the installed metrics recorder. This creates no time series.
pub(super) fn register_descriptions() {
    describe_process_metrics();
    describe_connection_metrics();
    describe_request_metrics();
    describe_abuse_metrics();
    describe_shard_metrics();
    describe_peer_metrics();
    describe_storage_metrics();
    describe_memory_metrics();
    describe_outbound_metrics();
}

fn describe_process_metrics() {
    describe_gauge!("skein_build_info", "Always 1, with the version as a label");
    describe_gauge!("skein_uptime_seconds", "Time since the process started");
    describe_gauge!("skein_clock_timestamp_seconds", "Unix time by this machine's clock");
    describe_gauge!("skein_descriptors_exhausted", "1 while no file descriptor is left for another client");
    describe_counter!(
        "skein_self_checks_failed_total",
        "Checks that found this process cut off from its cluster or behind it, however briefly. Up to five run each second"
    );
    describe_gauge!(
        "skein_ready",
        "1 if the process is serving and passed its last readiness check. Without a replica count, it must also be in \
         contact with every shard's leader"
    );
    describe_gauge!(
        "skein_certificate_expiry_timestamp_seconds",
        "Unix time at which a certificate in use expires, by its configuration key"
    );
    describe_counter!(
        "skein_reloads_total",
        "Reloads on SIGHUP, by result: ok, or failed if some part could not be reloaded and kept its old value"
    );
    describe_counter!("skein_log_lines_dropped_total", "Log lines lost because stderr was closed, full or not read");
    describe_counter!(
        "skein_stage_cpu_nanoseconds_total",
        "CPU time on all threads, by stage: apply, seal (writing segment files) or merge (compaction). Also \
             exported in seconds, as `skein_stage_cpu_seconds_total`"
    );
}

fn describe_connection_metrics() {
    describe_gauge!("skein_connections", "Open client connections");
    describe_counter!(
        "skein_connections_refused_total",
        "Connections closed at once because the node was full or stopping"
    );
    describe_counter!("skein_http_refused_total", "HTTP requests that a limit in `[http_limits]` refused");
    describe_counter!("skein_frames_rejected_total", "Frames with an invalid header. Each closed its connection");
    describe_counter!(
        "skein_admin_requests_refused_total",
        "Administrative requests refused for their credential, by reason: unauthenticated, forbidden or scope_missing"
    );
    describe_counter!(
        "skein_audit_entries_total",
        "Administrative actions, by result: stored in the audit log, or only in the node's own log because of \
             needs_upgrade, read_only or dropped"
    );
    describe_counter!("skein_reports_total", "Reports that users have filed through this node, without repeats");
    describe_counter!("skein_requests_refused_total", "Requests answered with an error");
    describe_counter!("skein_messages_sent_total", "Messages acknowledged as durable, including retries");
    describe_counter!("skein_deliveries_total", "Records delivered live, to connections that are not lagging");
    describe_histogram!(
        "skein_commit_to_delivery_seconds",
        "Time from applying a committed entry until its records are handed to the gateways. Of entries that are \
             dispatched together, the oldest is measured"
    );
    describe_counter!(
        "skein_attaches_total",
        "Subscriptions to shards: one per connection and shard, and another each time a connection lags or \
             finds a seq_id gap"
    );
    describe_counter!(
        "skein_cores_followed_total",
        "Times that a standalone gateway has started to receive deliveries from a core node"
    );
    describe_counter!(
        "skein_source_changes_total",
        "Times that a gateway has started to receive one shard's deliveries from a replica of its choice"
    );
    describe_counter!(
        "skein_sends_to_leaders_total",
        "Messages that a standalone gateway sent directly to their shard's leader"
    );
    describe_counter!(
        "skein_sends_repeated_total",
        "Messages that a gateway resent because a shard or core node had failed"
    );
}

fn describe_request_metrics() {
    describe_histogram!(
        "skein_request_duration_seconds",
        "Time from the start of a request on the gateway until its response is queued. Omits sends, pings and other \
             requests that only change the connection"
    );
    describe_histogram!(
        "skein_send_to_durable_seconds",
        "Time from the start of a send request on the gateway until its messages are durable, once per request"
    );
    describe_counter!(
        "skein_send_availability_total",
        "Messages by outcome: in_time (durable within 2 s), late, or failed (refused because of the server)"
    );
    describe_counter!("skein_request_errors_total", "Requests answered with an error, by error code");
    describe_counter!("skein_message_errors_total", "Refused messages in send requests, by error code");
}

fn describe_abuse_metrics() {
    describe_counter!("skein_login_failures_total", "Requests with a wrong password or invite code");
    describe_counter!(
        "skein_rate_limited_total",
        "Connections, registrations and password attempts that a limit in `[abuse]` refused"
    );
    describe_counter!(
        "skein_backpressure_pauses_total",
        "Times that a request waited because its connection, user or address was above its rate"
    );
    describe_counter!("skein_requests_shed_total", "Requests dropped or deferred under overload, in favour of sends");
    describe_gauge!("skein_room_viewers", "Connections that watch at least one room");
    describe_counter!("skein_room_reads_total", "Times that the gateway read a room for all of its viewers");
    describe_counter!("skein_room_records_total", "Records of rooms that the gateway read or skipped");
}

fn describe_shard_metrics() {
    describe_gauge!("skein_cluster_shards", "Shards in the cluster");
    describe_gauge!("skein_shards", "Shards on this node");
    describe_gauge!("skein_shards_led", "Shards that this node leads");
    describe_gauge!(
        "skein_shards_served",
        "Shards that this node leads, in contact with a majority and applying its log"
    );
    describe_gauge!("skein_peers_unreachable", "Other nodes of the cluster that have not answered this node for 10 s");
    describe_gauge!("skein_removals_in_progress", "1 while a node is being removed or replaced");
    describe_gauge!("skein_splits_in_progress", "Splits of shards that are queued or running");
    describe_gauge!("skein_shards_with_problems", "Shards that report a problem in the `troubles` of `/status`");
    describe_gauge!(
        "skein_unapplied_entries",
        "Entries in this node's logs that it has not applied yet, in all shards"
    );
    describe_gauge!(
        "skein_shard_applied_index",
        "Index of the last log entry that this node has applied. The difference from other nodes is its lag. \
         NaN after the shard has moved to another node"
    );
    describe_gauge!("skein_moves_in_progress", "Shards whose members are being changed to match the cluster map");
    describe_counter!("skein_messages_stored_total", "Messages in this node's log, including those found at startup");
    describe_counter!(
        "skein_proposals_refused_total",
        "Raft proposals refused with the `busy` error, because a queue was full or memory was exhausted"
    );
    describe_counter!(
        "skein_pipelines_forgotten_total",
        "Senders whose message numbering a shard discarded because it tracked too many. They must start a \
             new send epoch"
    );
    describe_counter!(
        "skein_leads_given_up_total",
        "Leadership transfers that this node started by itself, for example to a shard's preferred leader"
    );
    describe_histogram!(
        "skein_ticker_lag_seconds",
        "Delay of the ticker, the thread that drives heartbeats and elections for all shards"
    );
    describe_counter!(
        "skein_ticker_missed_total",
        "Heartbeats, elections and leadership transfers that the timer thread triggered and Raft did not \
             accept immediately"
    );
    describe_counter!(
        "skein_ticker_stalls_total",
        "Seconds in which the timer thread for Raft heartbeats and elections did not run"
    );
    describe_gauge!("skein_clock_off_seconds", "Offset of this machine's clock from the median of the cluster");
    describe_gauge!(
        "skein_log_time_ahead_seconds",
        "How far the timestamps in a shard's log are ahead of its leader's clock"
    );
    describe_gauge!(
        "skein_log_time_unconfirmed_seconds",
        "Clock jumps and downtime of the last day, by which a shard delays the deletion of expired data"
    );
}

fn describe_peer_metrics() {
    describe_counter!(
        "skein_peer_messages_total",
        "Messages sent to and received from the other processes of the cluster, by link: node (between nodes) or \
             gateway (between a gateway and a node)"
    );
    describe_counter!(
        "skein_peer_bytes_total",
        "Bytes of the messages in `skein_peer_messages_total`, without HTTP/2 and TLS framing"
    );
}

fn describe_storage_metrics() {
    describe_gauge!("skein_disk_size_bytes", "Size of the file system that holds the data directory");
    describe_gauge!("skein_disk_available_bytes", "Free space on the file system that holds the data directory");
    describe_counter!("skein_journal_bytes_total", "Bytes of blocks written to the journal and synced");
    describe_counter!(
        "skein_journal_entry_bytes_total",
        "Bytes of log entries appended to the journal, without headers, padding and durability markers"
    );
    describe_counter!(
        "skein_journal_copied_bytes_total",
        "Bytes of live entries copied forward so that old journal files can be recycled"
    );
    describe_gauge!("skein_journal_disk_bytes", "Size of the journal's files, in use and in reserve");
    describe_counter!("skein_journal_syncs_total", "Fsyncs of the journal");
    describe_histogram!("skein_journal_sync_seconds", "Duration of an fsync of the journal");
    describe_counter!(
        "skein_written_bytes_total",
        Unit::Bytes,
        "Bytes written to data files, by part: journal, seals (new segments), merges, state store, manifests"
    );
    describe_counter!(
        "skein_sealed_raw_bytes_total",
        Unit::Bytes,
        "Uncompressed size of the records written to segment files: the body plus 72 bytes each"
    );
    describe_counter!("skein_seal_failures_total", "Failed attempts to seal (move journal entries to a segment file)");
    describe_gauge!("skein_seal_stuck", "1 while sealing (moving journal entries to a segment file) is failing");
    describe_counter!("skein_repairs_total", "Corrupt or missing files that were replaced, by kind of file");
    describe_counter!("skein_scrubs_total", "Completed scrubs (checks of all stored files)");
    describe_gauge!("skein_corrupt_segments", "Segments that are quarantined as corrupt and not repaired yet");
    describe_gauge!(
        "skein_node_unhealthy",
        "1 while the node has a slow disk, a full disk, or corruption that it cannot repair, by reason"
    );
    describe_counter!("skein_merges_total", "Completed compactions");
    describe_counter!("skein_merged_bytes_total", "Bytes of the segments that compaction has written");
    describe_gauge!("skein_merge_stuck", "1 while compaction is failing");
    describe_histogram!("skein_segments_per_page", "Segments that hold records in the range of one history read");
    describe_counter!("skein_damaged_reads_total", "Reads that failed because a segment or journal file is corrupt");
    describe_counter!(
        "skein_state_looks_below_memory_total",
        "Times that a read had to load state rows that were not in memory"
    );
    describe_counter!(
        "skein_state_stores_lost_total",
        "State stores that became unreadable. Rows come from segments until the store is rebuilt"
    );
    describe_counter!("skein_retention_trimmed_total", "Messages trimmed by retention");
    describe_gauge!("skein_media_store_failing", "1 if this node's last check of the S3 media store has failed");
    describe_gauge!(
        "skein_backup_saved_timestamp_seconds",
        "When `skein backup save` last completed; absent before that"
    );
    describe_counter!("skein_media_removed_total", "Media files deleted because no message refers to them");
}

fn describe_memory_metrics() {
    describe_gauge!("skein_memory_budget_bytes", "The memory budget: process.memory or its default");
    describe_gauge!("skein_memory_resident_bytes", "Resident set size (RSS) of the process");
    describe_gauge!(
        "skein_memory_used_bytes",
        "Estimated memory of all shards, by component: dedup, unsealed, queues, rows, journal_index, \
             journal_cache, tails or block_cache"
    );
    describe_gauge!(
        "skein_memory_pressure",
        "Memory pressure level: 0 none, 1 evicting caches, 2 writing segment files early, 3 refusing messages"
    );
    describe_counter!(
        "skein_memory_seals_total",
        "Seals (moves of journal entries to a segment file) started early to stay within the memory budget"
    );
    describe_counter!("skein_memory_refused_total", "Messages refused with the `busy` error for lack of memory");
    describe_counter!(
        "skein_dedup_lookups_total",
        "Message ids that a log entry had to wait for, because they were read from segment files"
    );
}

fn describe_outbound_metrics() {
    describe_counter!(
        "skein_push_total",
        "Requests to push providers: accepted, unregistered, later (retried) or refused"
    );
    describe_counter!(
        "skein_push_answers_total",
        "Responses of push providers and webhook receivers by status class, or none if there was no response in time"
    );
    describe_counter!(
        "skein_push_calls_total",
        "Candidate notifications: pushed, or skipped as present (the user is active), reached (received on another \
         device), no_device, removed, old or not_his (no longer concerns the user)"
    );
    describe_gauge!("skein_search_behind_seconds", "How long a search index has been behind its replica's log");
    describe_counter!("skein_search_rebuilds_total", "Search indexes that were deleted to be rebuilt, as after damage");
    describe_gauge!("skein_calls_open", "Calls that are ringing or in progress, on the shards that this node leads");
    describe_gauge!("skein_push_waiting", "Notifications that are queued or were sent in the last few seconds");
    describe_gauge!(
        "skein_push_behind_entries",
        "Log entries written since the oldest push notification still in the queue. Rises during a provider \
             outage"
    );
    describe_counter!(
        "skein_webhook_total",
        "Webhook requests by result: accepted, later (temporary failure) or refused. The last two are both \
             retried"
    );
    describe_gauge!("skein_webhook_behind_entries", "Log entries that a webhook has not delivered yet");
    describe_counter!(
        "skein_before_send_total",
        "Messages checked by the pre-send hook: allowed, refused or unanswered"
    );
    describe_histogram!(
        "skein_before_send_seconds",
        Unit::Seconds,
        "Duration of a request to the pre-send hook, including requests that missed the deadline"
    );
}
