//! Encoding of the rows that hold push tokens and the positions of log followers (push notifications and webhooks).

use bytes::BytesMut;
use logstore::id::LogIndex;

use super::StateRow;
use crate::codec::{Fields, ImpliedValue, ListItem, Malformed, Sink, layout};
use crate::row::{Follower, Followers, PushToken, PushTokensRow, Token};

impl StateRow for PushTokensRow {
    fn put(&self, out: &mut BytesMut) {
        out.field(&self.0);
    }

    fn read(f: &mut Fields<'_>) -> Result<PushTokensRow, Malformed> {
        let row = PushTokensRow(f.field()?);
        if row.0.len() <= PushTokensRow::MAX { Ok(row) } else { f.expected("a number of push tokens within the limit") }
    }

    fn has_version_2_fields(&self) -> bool {
        self.0.iter().any(|token| token.minter != 0)
    }

    fn put_version_2_fields(&self, out: &mut BytesMut) {
        self.0.iter().for_each(|token| out.u32(token.minter));
    }

    fn read_version_2_fields(&mut self, f: &mut Fields<'_>) -> Result<(), Malformed> {
        for token in &mut self.0 {
            token.minter = f.u32()?;
        }
        Ok(())
    }
}

layout!(Token { provider, token });
// The minters follow the list, in version 2 of the row.
layout!(PushToken { user, token, since, session, device, minter: ImpliedValue(0) });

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
