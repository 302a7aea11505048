//! Generates the reference page of limits from the tables of limits and operations and the comments in `skein.toml`.

use fanout::{Limit, Limits};
use gateway::wire::fixed_limits;
use gateway::wire::operation::Operation;

use super::configuration::{Key, sections};
use super::markdown::{names, prose, table};
use super::sources;
use crate::cli::config::COMMENTED;

const CONFIGURABLE_LIMITS_INTRODUCTION: &str = "\
# Limits

The column \"At the limit\" gives the [error code](errors.md) that a request gets, or what happens instead.

No limit runs out for ever. Each bounds one request or message, a rate, a recent period, or things that exist now and can
be removed, such as friends, pins and keys. That holds from [format level](../operations/upgrade.md) 8, which changes
these limits:

| Limit | From level 8 |
|---|---|
| `recalled_messages`, `recalled_by_members`, `recalled_by_one`, `hidden_messages` | do not apply |
| `media_messages` | bounds only the messages that are being sent at the same time, and the avatars |
| `lifetimes` | beyond it, a lifetime can be set 8 times a day |
| `unread_signals`, `unread_signals_for_friends` | beyond them, a user gets a tenth as many signals a day |

## Configurable limits

Each is a key of `[limits]` in the [configuration](../operations/configuration.md), for example
`--set limits.text_bytes=8KiB`.

";

const FIXED_LIMITS_INTRODUCTION: &str = "\
## Fixed limits

These cannot be configured. `shard_effects` bounds the internal messages that a shard has queued for other shards, and
`shard_unfinished` bounds its multi-step changes in progress. Requests reach these two limits only if other shards have
been unavailable for a long time.

";

pub fn page() -> String {
    let keys = sections(COMMENTED).into_iter().find(|section| section.name == "limits").unwrap().keys;
    let configurable = Limits::TABLE.iter().map(|limit| configurable_row(limit, &keys));
    let mut page = String::from(CONFIGURABLE_LIMITS_INTRODUCTION);
    page += &table(["Key", "Default", "Description", "At the limit"], configurable);
    page += FIXED_LIMITS_INTRODUCTION;
    page += &table(["Name", "Value", "Operations", "At the limit"], fixed_limits::all().map(fixed_row));
    page
}

fn configurable_row(limit: &Limit, keys: &[Key]) -> [String; 4] {
    let key = keys.iter().find(|key| key.name == limit.name).unwrap();
    let default = match limit.unit {
        "bytes" => key.default.as_deref().unwrap().replace('"', ""),
        unit => format!("{} {unit}", limit.default),
    };
    // The key's comment ends with what happens when the limit is exceeded, in brackets. Strip that part, because it has
    // its own column.
    let description = key.comment.rsplit_once('[').map_or(key.comment.as_str(), |(description, _)| description);
    [names([limit.name]), default, prose(description), behaviour_when_exceeded(limit)]
}

fn fixed_row(limit: &Limit) -> [String; 4] {
    let operations = Operation::requests().filter(|operation| operation.about().limits.contains(&limit.name));
    let operations = names(operations.map(|operation| operation.name()));
    [names([limit.name]), format!("{} {}", limit.default, limit.unit), operations, behaviour_when_exceeded(limit)]
}

fn behaviour_when_exceeded(limit: &Limit) -> String {
    if limit.at_limit.contains(' ') { prose(limit.at_limit) } else { names([limit.at_limit]) }
}

#[test]
fn every_fixed_limit_has_a_constant_that_enforces_it() {
    let sources = sources::all();
    let uses = sources.iter().flat_map(|source| source.split("= FIXED_LIMITS.").skip(1));
    let used: Vec<&str> = uses.filter_map(|rest| rest.split([';', ',', ' ']).next()).collect();
    for limit in Limits::FIXED {
        assert!(used.contains(&limit.name), "no constant is set to FIXED_LIMITS.{}", limit.name);
    }
}
