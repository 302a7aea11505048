//! Estimates the heap memory that each kind of row owns.

use crate::row::{
    BanRow, Changed, ChangesRow, ConversationRow, ExternalIdRow, IdentityRow, InboxRow, KeyLogItemKind, KeyLogRow,
    LastSeenRow, MediaPage, MediaRow, MemberRow, MentionsRow, NameRow, PushTokensRow, ReactorsRow, RelationRow,
    ReportRow, ReportedContent, RequestsRow, SeqPage, ThreadRow, UploadsRow, UserRow, UserShardsRow, WatcherRow,
};
use crate::table::Weigh;

impl Weigh for ConversationRow {
    fn heap_bytes(&self) -> usize {
        let group = self.group.as_ref().map_or(0, |group| size_of_val(&**group) + group.name.len());
        let settings = self.settings.as_ref().map_or(0, |settings| size_of_val(&**settings) + settings.heap_bytes());
        let upkeep = self.upkeep.as_ref().map_or(0, |upkeep| {
            let drafts = upkeep.drafts.iter().map(|draft| size_of_val(draft) + draft.1.len()).sum::<usize>();
            let lists = size_of_val(&upkeep.recalled[..]) + size_of_val(&upkeep.lifetimes[..]);
            let former = upkeep.first_name.as_ref().map_or(0, String::len) + size_of_val(&upkeep.former_inviters[..]);
            let keys = self
                .encryption()
                .map_or(0, |keys| size_of_val(keys) + size_of_val(&keys.valid[..]) + size_of_val(&keys.authors[..]));
            size_of_val(&**upkeep) + lists + drafts + former + keys + upkeep.call.as_deref().map_or(0, size_of_val)
        });
        group + settings + upkeep
    }
}

impl Weigh for MemberRow {
    fn heap_bytes(&self) -> usize {
        let intervals = if self.intervals.spilled() { size_of_val(&self.intervals[..]) } else { 0 };
        let personal = self.personal.as_ref().map_or(0, |personal| {
            let draft = personal.draft.as_ref().map_or(0, |draft| draft.len());
            size_of_val(&**personal) + size_of_val(&personal.hidden[..]) + draft
        });
        let in_group =
            self.in_group.as_ref().map_or(0, |kept| size_of_val(&**kept) + kept.nickname.len() + kept.extra.len());
        intervals + in_group + personal + self.name_at_leave().map_or(0, str::len)
    }
}

impl Weigh for BanRow {
    fn heap_bytes(&self) -> usize {
        self.0.as_ref().map_or(0, |ban| ban.reason.len())
    }
}

impl Weigh for UserRow {
    fn heap_bytes(&self) -> usize {
        let person = self.person.as_ref().map_or(0, |person| size_of_val(&**person) + person.heap_bytes());
        let access = self.access.as_ref().map_or(0, |access| size_of_val(&**access) + access.heap_bytes());
        self.name.len() + self.password_phc.len() + size_of_val(&self.sessions[..]) + person + access
    }
}

/// Counts the heap memory of the account name, which is stored as the row's key.
impl Weigh for NameRow {
    fn heap_bytes(&self) -> usize {
        32
    }
}

impl Weigh for ExternalIdRow {
    fn heap_bytes(&self) -> usize {
        self.id.len()
    }
}

impl Weigh for LastSeenRow {
    fn heap_bytes(&self) -> usize {
        0
    }
}

impl Weigh for RelationRow {
    fn heap_bytes(&self) -> usize {
        0
    }
}

impl Weigh for PushTokensRow {
    fn heap_bytes(&self) -> usize {
        let texts = self.0.iter().map(|one| one.token.provider.len() + one.token.token.len() + one.device.len());
        size_of_val(&self.0[..]) + texts.sum::<usize>()
    }
}

impl Weigh for ChangesRow {
    fn heap_bytes(&self) -> usize {
        let texts = |changed: &Changed| changed.reactions.iter().map(|reaction| reaction.text.len()).sum::<usize>();
        let of =
            |changed: &Changed| size_of_val(&changed.edits[..]) + size_of_val(&changed.reactions[..]) + texts(changed);
        size_of_val(&self.messages[..]) + self.messages.iter().map(of).sum::<usize>()
    }
}

impl Weigh for ReactorsRow {
    fn heap_bytes(&self) -> usize {
        size_of_val(&self.reactors[..])
    }
}

impl Weigh for MediaRow {
    fn heap_bytes(&self) -> usize {
        let about = size_of_val(&*self.about) + self.about.mime.len() + self.about.name.len();
        about + size_of_val(&self.sending[..]) + size_of_val(&self.messages[..]) + size_of_val(&self.avatars[..])
    }
}

impl Weigh for ReportRow {
    fn heap_bytes(&self) -> usize {
        match self {
            ReportRow::Report(report) => {
                let content: usize = report.content.iter().map(ReportedContent::encoded_len).sum();
                size_of_val(&**report) + report.text.len() + report.note.len() + content
            }
            ReportRow::Statuses(statuses) => statuses.len(),
            ReportRow::Queue(queue) => queue.newest.len(),
            ReportRow::Latest(_) | ReportRow::Reporter(_) => 0,
        }
    }
}

impl Weigh for SeqPage {
    fn heap_bytes(&self) -> usize {
        size_of_val(&self.offsets[..])
    }
}

impl Weigh for MediaPage {
    fn heap_bytes(&self) -> usize {
        size_of_val(&self.messages[..])
    }
}

impl Weigh for RequestsRow {
    fn heap_bytes(&self) -> usize {
        size_of_val(&self.requests[..])
    }
}

impl Weigh for MentionsRow {
    fn heap_bytes(&self) -> usize {
        size_of_val(&self.pages[..])
    }
}

impl Weigh for ThreadRow {
    fn heap_bytes(&self) -> usize {
        size_of_val(&self.page_ends[..]) + size_of_val(&self.replies[..])
    }
}

impl Weigh for WatcherRow {
    fn heap_bytes(&self) -> usize {
        0
    }
}

impl Weigh for IdentityRow {
    fn heap_bytes(&self) -> usize {
        let devices = self.devices.iter().map(|device| size_of_val(device) + device.keys.package.len());
        size_of_val(&self.identities[..]) + devices.sum::<usize>() + size_of_val(&self.watchers[..])
    }
}

impl Weigh for KeyLogRow {
    fn heap_bytes(&self) -> usize {
        match self {
            KeyLogRow::Empty => 0,
            KeyLogRow::Piece { bytes, .. } => bytes.len(),
            KeyLogRow::Item(item) => match &item.kind {
                KeyLogItemKind::Ask { excluded, .. } => size_of_val(&**item) + size_of_val(&excluded[..]),
                _ => size_of_val(&**item),
            },
        }
    }
}

impl Weigh for UploadsRow {
    fn heap_bytes(&self) -> usize {
        size_of_val(&self.open[..])
    }
}

impl Weigh for UserShardsRow {
    fn heap_bytes(&self) -> usize {
        if self.shards.spilled() { size_of_val(self.shards()) } else { 0 }
    }
}

impl Weigh for InboxRow {
    fn heap_bytes(&self) -> usize {
        0
    }
}
