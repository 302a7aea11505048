//! Encodings of the types of `logstore` and `skein-model` that appear in answers to queries between nodes.

use std::time::Duration;

use logstore::{BodyPlace, RecordHead};
use skein_model::{Code, RequestError};

use super::{Field, Fields, Malformed, Sink, layout, layouts};

impl Field for RequestError {
    fn write_to(&self, out: &mut impl Sink) {
        out.u32(self.code.number());
        out.text(&self.message);
        out.u64(self.retry_after.as_millis() as u64);
    }

    fn read_from(f: &mut Fields<'_>) -> Result<RequestError, Malformed> {
        // A newer release may send a code that this one does not know.
        let code = Code::from_number(f.u32()?).unwrap_or(Code::Internal);
        Ok(RequestError::later(code, f.text()?, Duration::from_millis(f.u64()?)))
    }
}

layouts! {
    BodyPlace, unknown "a known location of a record's body";
    since FIRST {
        0 => BodyPlace::InEntry { offset, len };
        1 => BodyPlace::Made;
        2 => BodyPlace::Sealed;
        3 => BodyPlace::Removed;
    }
}

layout!(RecordHead {
    conversation,
    seq,
    ordinal,
    kind,
    sender,
    server_msg_id,
    client_msg_id,
    body_hash,
    time,
    index,
    body,
    expires
});
