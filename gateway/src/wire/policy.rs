//! Conversions for `FriendPolicy`, which sets who may write to a user and who may see their presence.

use fanout::{Code, Fault};
use sequencer::state::{WhoMayWrite, WhoSees};

use super::proto;

/// The two settings. Either may be unset.
pub type Said = (Option<WhoMayWrite>, Option<WhoSees>);

const WRITERS: [WhoMayWrite; 3] = [WhoMayWrite::Everyone, WhoMayWrite::Friends, WhoMayWrite::Nobody];
const VIEWERS: [WhoSees; 3] = [WhoSees::WhoMayWrite, WhoSees::Friends, WhoSees::Nobody];

/// Encodes the settings.
pub fn body((writers, viewers): Said) -> proto::FriendPolicy {
    proto::FriendPolicy { who: number(&WRITERS, writers), presence: number(&VIEWERS, viewers) }
}

/// Decodes the settings.
pub fn said(body: &proto::FriendPolicy) -> Result<Said, Fault> {
    let writers = value(&WRITERS, body.who, "who: 1 everyone, 2 friends, 3 nobody")?;
    let viewers = value(&VIEWERS, body.presence, "presence: 1 who may write, 2 friends, 3 nobody")?;
    Ok((writers, viewers))
}

/// The wire number of a value. 0 means unset.
fn number<T: PartialEq>(all: &[T], value: Option<T>) -> u32 {
    let place = value.and_then(|value| all.iter().position(|one| *one == value));
    place.map_or(0, |place| place as u32 + 1)
}

fn value<T: Copy>(all: &[T], number: u32, values: &str) -> Result<Option<T>, Fault> {
    let Some(place) = number.checked_sub(1) else { return Ok(None) };
    let value = all.get(place as usize).copied();
    value.map(Some).ok_or_else(|| Fault::new(Code::BadField, values))
}
