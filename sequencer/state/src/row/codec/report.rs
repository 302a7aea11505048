//! Encoding of the keys and rows of the queue of reports. Both begin with a byte that gives their variant.

use std::sync::Arc;

use bytes::{BufMut, BytesMut};
use logstore::id::UserId;
use skein_model::{ContentField, ReportKind, ReportReason, ReportStatus};

use super::{KeyField, StateRow};
use crate::codec::{Field, Fields, ListItem, Malformed, Sink, SizedBytes, layout, layouts};
use crate::row::{LatestReport, Report, ReportKey, ReportQueue, ReportRate, ReportRow, ReportSubject, ReportedContent};

impl KeyField for ReportKey {
    fn put(&self, out: &mut BytesMut) {
        let (tag, numbers): (u8, &[u64]) = match *self {
            ReportKey::Report(number) => (1, &[number]),
            ReportKey::Statuses(page) => (2, &[page]),
            ReportKey::Latest(reporter, subject) => (3, &[reporter.0, subject]),
            ReportKey::Reporter(user) => (4, &[user.0]),
            ReportKey::Queue => (5, &[]),
        };
        out.put_u8(tag);
        numbers.iter().for_each(|number| out.put_u64(*number));
    }

    fn read(f: &mut Fields<'_>) -> Result<ReportKey, Malformed> {
        let number = |f: &mut Fields<'_>| f.array("8 bytes").map(u64::from_be_bytes);
        Ok(match f.u8()? {
            1 => ReportKey::Report(number(f)?),
            2 => ReportKey::Statuses(number(f)?),
            3 => ReportKey::Latest(UserId(number(f)?), number(f)?),
            4 => ReportKey::Reporter(UserId(number(f)?)),
            5 => ReportKey::Queue,
            _ => return f.expected("a known kind of row of the queue of reports"),
        })
    }
}

impl StateRow for ReportRow {
    fn put(&self, out: &mut BytesMut) {
        out.field(self);
    }

    fn read(f: &mut Fields<'_>) -> Result<ReportRow, Malformed> {
        let row = f.field()?;
        let is_sound = match &row {
            ReportRow::Statuses(statuses) => statuses.len() as u64 == ReportQueue::PAGE_LEN,
            ReportRow::Queue(queue) => queue.newest.len() as u64 == queue.last % ReportQueue::PAGE_LEN,
            _ => true,
        };
        if is_sound { Ok(row) } else { f.expected("one status for each report of the page") }
    }
}

layouts! {
    ReportRow, unknown "a known kind of row of the queue of reports";
    since EIGHTH {
        1 => ReportRow::Report(report);
        2 => ReportRow::Statuses(statuses);
        3 => ReportRow::Latest(latest);
        4 => ReportRow::Reporter(rate);
        5 => ReportRow::Queue(queue);
    }
}

layout!(Report { reporter, subject, reason, text, filed, status, resolved, note, content });
layout!(ReportSubject { kind, user, conversation, seq });
layout!(ReportedContent { field, authors, written, media, body: SizedBytes });
layout!(LatestReport { number, filed });
layout!(ReportRate { since, count });
layout!(ReportQueue { last, open, newest });

impl Field for Arc<Report> {
    fn write_to(&self, out: &mut impl Sink) {
        Report::write_to(self, out);
    }

    fn read_from(f: &mut Fields<'_>) -> Result<Arc<Report>, Malformed> {
        f.field().map(Arc::new)
    }
}

impl ListItem for ReportedContent {
    const LEN_MIN: usize = 21;
}

impl ListItem for ReportStatus {
    const LEN_MIN: usize = 1;
}

/// Stores each of these enums as its number.
macro_rules! numbered {
    ($($name:ident: $expected:literal),*) => { $(
        impl Field for $name {
            fn write_to(&self, out: &mut impl Sink) {
                out.u8(*self as u8);
            }

            fn read_from(f: &mut Fields<'_>) -> Result<$name, Malformed> {
                let number = f.u8()?;
                $name::ALL.iter().copied().find(|value| *value as u8 == number).map_or_else(|| f.expected($expected), Ok)
            }
        }
    )* };
}

numbered!(
    ContentField: "a known kind of content",
    ReportKind: "a known kind of report",
    ReportReason: "a known reason for a report",
    ReportStatus: "a known status of a report"
);
