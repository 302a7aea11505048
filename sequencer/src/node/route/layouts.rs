//! Encodings of the built-in queries and of their responses.

use super::builtin::{BuiltinQuery, HistoryPage};
use crate::codec::{ImpliedValue, ListItem, SizedBytes, layout, layouts};
use crate::shard::{AccountIds, Record, ShardStatus};

layouts! {
    BuiltinQuery, unknown "a known built-in query";
    since FIRST {
        0 => BuiltinQuery::Nothing;
        1 => BuiltinQuery::Excerpt(wanted);
        2 => BuiltinQuery::History { conversation, range, limits };
        3 => BuiltinQuery::WithoutRemoved(records);
        4 => BuiltinQuery::OwnOrRemoved { conversation, range, reader };
        5 => BuiltinQuery::AccountsAfter { after, count };
        6 => BuiltinQuery::GroupsAfter { after, count };
        7 => BuiltinQuery::SealedMedia { after, count };
        8 => BuiltinQuery::PlaceOf { conversation, sender, id };
        9 => BuiltinQuery::Status;
        10 => BuiltinQuery::Seal;
        11 => BuiltinQuery::Probe;
        12 => BuiltinQuery::HandOver(to);
    }
    since NINTH {
        13 => BuiltinQuery::CopiedUpto;
    }
}

layout!(Record { head, body: SizedBytes });
layout!(HistoryPage { records, may_have_more });
layout!(AccountIds { users, next_after });
layout!(ShardStatus {
    shard,
    leading: ImpliedValue(false),
    term,
    last_index,
    applied,
    unsealed_records,
    conversations,
    buckets,
    digest,
    troubles
});

impl ListItem for Record {
    const LEN_MIN: usize = 102;
}
