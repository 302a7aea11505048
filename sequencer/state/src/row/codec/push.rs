//! Encoding of the rows that hold push tokens and the positions of log followers (push notifications and webhooks).

use bytes::BytesMut;
use logstore::id::LogIndex;

use super::StateRow;
use crate::codec::{Fields, ListItem, Malformed, Sink, layout};
use crate::row::{Follower, Followers, PushToken, PushTokensRow, Token};

impl StateRow for PushTokensRow {
    fn put(&self, out: &mut BytesMut) {
        out.field(&self.0);
    }

    fn read(f: &mut Fields<'_>) -> Result<PushTokensRow, Malformed> {
        let row = PushTokensRow(f.field()?);
        if row.0.len() <= PushTokensRow::MAX { Ok(row) } else { f.expected("a number of push tokens within the limit") }
    }
}

layout!(Token { provider, token });
layout!(PushToken { user, token, since, session, device });

impl ListItem for PushToken {
    const LEN_MIN: usize = 36;
}

impl StateRow for Followers {
    fn put(&self, out: &mut BytesMut) {
        out.count(self.0.len());
        for (name, Follower { upto, begun }) in &self.0 {
            out.text(name);
            out.u64(upto.0);
            out.u64(begun.0);
        }
    }

    fn read(f: &mut Fields<'_>) -> Result<Followers, Malformed> {
        let list = f.list(20, |f| Ok((f.text()?, Follower { upto: LogIndex(f.u64()?), begun: LogIndex(f.u64()?) })))?;
        let ascends = list.windows(2).all(|pair| pair[0].0 < pair[1].0);
        let row = Followers(list.into_iter().collect());
        if ascends && row.is_sound() {
            Ok(row)
        } else {
            f.expected("log followers in ascending order and within the count limit")
        }
    }
}
