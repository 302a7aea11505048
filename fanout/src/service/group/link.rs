//! Join links. Anyone who has one can join the group, regardless of its join policy.
//!
//! ```text
//!   a link, in URL-safe base64:   group[16] | secret[16]
//! ```
//!
//! Invariant: the secret is returned once, to the link's creator. The log stores only a hash of it, so readers of the
//! log never see the secret.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use logstore::id::{ClientMsgId, ConversationId, SeqId, TimeMs, UserId};
use sequencer::state::{MemberRow, StateView};
use sequencer::{GroupChange, GroupEdited, LinkId, Refusal};

use super::{Groups, check_request_id};
use crate::{Code, RequestError};

/// A newly created join link.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewLink {
    /// The link to give to people who may join.
    pub text: String,
    /// The link's id, as shown in the group's list of links.
    pub id: LinkId,
    /// The seq_id of the record that created the group's invitation link.
    pub seq: SeqId,
}

impl Groups {
    /// Creates a join link that is valid for `uses` joins or until `until`.
    pub async fn make_link(
        &self,
        actor: UserId,
        group: ConversationId,
        (until, uses): (TimeMs, u32),
        request: ClientMsgId,
    ) -> Result<NewLink, RequestError> {
        if until <= self.core.clock.now() || uses == 0 {
            return Err(RequestError::new(
                Code::BadField,
                "a join link must expire in the future and allow at least one use",
            ));
        }
        let secret: [u8; 16] = rand::random();
        let link = link_id_from_secret(&secret);
        let seq = self.edit(actor, group, GroupEdited::Linked { link, until, uses }, request).await?;
        let text = URL_SAFE_NO_PAD.encode([group.to_bytes(), secret].concat());
        Ok(NewLink { text, id: link, seq })
    }

    /// Joins through a link. Returns the group and the record's seq_id, which is 0 if the user is already a member.
    pub async fn join_by_link(
        &self,
        user: UserId,
        link: &str,
        request: ClientMsgId,
    ) -> Result<(ConversationId, SeqId), RequestError> {
        check_request_id(request)?;
        let (group, link) = parse_link(link).ok_or(Refusal::NoSuchLink)?;
        let shard = self.core.shard_of(group);
        let standing = |state: &StateView<'_>| {
            let settings = state.conversation(group).and_then(|row| row.settings.as_deref());
            let is_good = settings.is_some_and(|settings| settings.link(link, state.time()).is_some());
            (state.member(group, user).is_some_and(MemberRow::is_active), is_good)
        };
        match shard.read_linearizable(standing).await? {
            (true, _) => return self.remember_join_of_member(user, group, request).await.map(|()| (group, SeqId(0))),
            (false, false) => return Err(Refusal::NoSuchLink.into()),
            (false, true) => {}
        }
        let change = GroupChange::new(group, user, request, vec![user], Vec::new());
        let (seq, _) = self.propose_member_addition(GroupChange { link: Some(link), ..change }).await?;
        Ok((group, seq))
    }
}

/// Hashes a link's secret into the id that is stored in the log. A plain hash is enough, because the secret has 128
/// random bits.
fn link_id_from_secret(secret: &[u8; 16]) -> LinkId {
    let mut hash = [0; 16];
    blake3::Hasher::new_derive_key("skein join link 1").update(secret).finalize_xof().fill(&mut hash);
    LinkId(u128::from_be_bytes(hash))
}

/// Parses a link into its group and id.
fn parse_link(link: &str) -> Option<(ConversationId, LinkId)> {
    let bytes: [u8; 32] = URL_SAFE_NO_PAD.decode(link).ok()?.try_into().ok()?;
    let (group, secret) = bytes.split_at(16);
    Some((ConversationId::from_bytes(group.try_into().ok()?), link_id_from_secret(secret.try_into().ok()?)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_link_names_its_group_and_other_text_is_rejected() {
        let (group, secret) = (ConversationId::group(7), [9; 16]);
        let text = URL_SAFE_NO_PAD.encode([group.to_bytes(), secret].concat());
        assert_eq!((parse_link(&text), text.len()), (Some((group, link_id_from_secret(&secret))), 43));
        for other in ["", "x", &text[1..], &format!("{text}A"), &text.replace(&text[..1], "!")] {
            assert_eq!(parse_link(other), None, "{other:?}");
        }
    }
}
