//! Warns about data that is in the snapshot but cannot be exported as JSON lines, so that nothing is lost without
//! notice.
//!
//! Invariant: a warning names no URL, secret or token.

use std::collections::BTreeSet;
use std::sync::Arc;

use logstore::SegmentSet;
use logstore::id::{ConversationId, MediaId, UserId};
use sequencer::state::{AuditLog, Key, PushTokensRow};
use sequencer::store::Row;

use super::write::scan_state_table;

/// Prints a warning for each kind of data that a complete export leaves out.
pub fn warn_about_left_out(sets: &[Arc<SegmentSet>]) -> anyhow::Result<()> {
    let (webhooks, bots) = (metadata_names(sets, "webhook/")?, metadata_names(sets, "bot/")?);
    let settings = metadata_names(sets, "setting/")?;
    let kinds = [
        (
            "cluster settings",
            settings.len(),
            format!("set them again with `skein cluster set`: {}", settings.join(", ")),
        ),
        ("webhooks", webhooks.len(), format!("set them again with `skein webhook`: {}", webhooks.join(", "))),
        ("bots' webhooks", bots.len(), format!("their owners must set them again; bot ids: {}", bots.join(", "))),
        ("files that only reports keep", count_reported_files(sets)?, "resolve those reports first".to_owned()),
        ("audit log entries", count_audit_entries(sets)?, "save them with `skein audit`".to_owned()),
        ("sessions", count_sessions(sets)?, "users must sign in again".to_owned()),
        ("push tokens", count_push_tokens(sets)?, "devices must register again".to_owned()),
    ];
    for (kind, count, consequence) in kinds.into_iter().filter(|(_, count, _)| *count > 0) {
        eprintln!("skein: warning: the JSON Lines format omits {kind} ({count}): {consequence}");
    }
    Ok(())
}

/// Returns the names in the cluster metadata that start with `prefix`, with the prefix removed.
fn metadata_names(sets: &[Arc<SegmentSet>], prefix: &str) -> anyhow::Result<Vec<String>> {
    let mut names = BTreeSet::new();
    for set in sets {
        for row in scan_state_table(std::slice::from_ref(set), &Key::Facts)? {
            if let (_, Row::Facts(metadata)) = row? {
                names.extend(metadata.iter().filter_map(|(name, _)| name.strip_prefix(prefix)).map(str::to_owned));
            }
        }
    }
    Ok(names.into_iter().collect())
}

fn count_reported_files(sets: &[Arc<SegmentSet>]) -> anyhow::Result<usize> {
    sum_over_table(sets, &Key::Media(MediaId(0)), |_, row| match row {
        Row::Media(media) => usize::from(media.is_kept_only_by_reports()),
        _ => 0,
    })
}

fn count_audit_entries(sets: &[Arc<SegmentSet>]) -> anyhow::Result<usize> {
    sum_over_table(sets, &Key::Conversation(ConversationId(0)), |key, row| match row {
        Row::Conversation(log) if key == Key::Conversation(AuditLog::conversation()) => {
            (log.last_seq.0 - log.floor().before.0.saturating_sub(1)) as usize
        }
        _ => 0,
    })
}

fn count_sessions(sets: &[Arc<SegmentSet>]) -> anyhow::Result<usize> {
    sum_over_table(sets, &Key::User(UserId(0)), |_, row| match row {
        Row::User(user) => user.sessions.len(),
        _ => 0,
    })
}

/// Counts the push tokens. Each token is stored twice, keyed by its user and keyed by the token; only the rows keyed by
/// token are counted.
fn count_push_tokens(sets: &[Arc<SegmentSet>]) -> anyhow::Result<usize> {
    sum_over_table(sets, &Key::PushTokens(ConversationId(0)), |key, row| match (key, row) {
        (Key::PushTokens(place), Row::PushTokens(tokens)) => {
            tokens.0.iter().filter(|held| PushTokensRow::place(&held.token) == place).count()
        }
        _ => 0,
    })
}

/// Calls `count` on each row of one state table, and returns the sum. The table is identified by `first`, its lowest
/// possible key.
fn sum_over_table(sets: &[Arc<SegmentSet>], first: &Key, count: impl Fn(Key, Row) -> usize) -> anyhow::Result<usize> {
    scan_state_table(sets, first)?.map(|row| row.map(|(key, row)| count(key, row))).sum()
}
