//! Runtime reflection for `proto/client.proto`: message names, field types and comments.

use std::sync::LazyLock;

use hashbrown::HashMap;
use prost_reflect::{DescriptorPool, MessageDescriptor};

static DESCRIPTOR_POOL: LazyLock<DescriptorPool> = LazyLock::new(|| {
    let compiled = include_bytes!(concat!(env!("OUT_DIR"), "/client.descriptors"));
    DescriptorPool::decode(&compiled[..]).expect("the build script generates valid descriptors")
});

/// The comments of `client.proto`, keyed by the descriptor path of the item that they document.
static PROTO_COMMENTS: LazyLock<HashMap<&'static [i32], String>> = LazyLock::new(|| {
    let sources = DESCRIPTOR_POOL.file_descriptor_protos().filter_map(|file| file.source_code_info.as_ref());
    let mut words = HashMap::new();
    for location in sources.flat_map(|source| &source.location) {
        let comment = [location.leading_comments(), location.trailing_comments()].join(" ");
        let comment = comment.split_whitespace().collect::<Vec<_>>().join(" ");
        if !comment.is_empty() {
            words.insert(&location.path[..], comment);
        }
    }
    words
});

/// The descriptor of a message named in the operation table.
pub fn message(name: &str) -> MessageDescriptor {
    let found = DESCRIPTOR_POOL.get_message_by_name(&format!("skein.v1.{name}"));
    found.expect("every message type is defined in client.proto")
}

/// The descriptors of all protobuf message types in the protocol.
pub fn messages() -> impl Iterator<Item = MessageDescriptor> {
    DESCRIPTOR_POOL.all_messages()
}

/// The comment on the message or field at `path`. Empty if there is none.
pub fn words(path: &[i32]) -> &'static str {
    PROTO_COMMENTS.get(path).map_or("", String::as_str)
}
