//! Encrypted files.

use skein_ids::ClientMsgId;
use skein_keys::{Error, FileKey};

use crate::support::device;

#[test]
fn a_file_of_any_length_decrypts_only_if_it_is_whole() {
    let device = device(1);
    for (length, chunks) in [(0, 1), (1, 1), (65_536, 1), (65_537, 2), (131_072, 2)] {
        let file = vec![7; length];
        let (key, mut sealed) = FileKey::encrypt(&device, ClientMsgId(1), &file);
        assert_eq!(FileKey::encrypt(&device, ClientMsgId(1), &file).1, sealed);
        let key = FileKey::decode(&key.encode()).unwrap();
        assert_eq!((sealed.len(), key.decrypt(&sealed)), (length + 16 * chunks, Ok(file.clone())));
        assert_eq!(key.decrypt(&FileKey::encrypt(&device, ClientMsgId(2), &file).1), Err(Error::Undecryptable("file")));
        sealed.truncate(sealed.len().min(65_553) - 1);
        assert_eq!(key.decrypt(&sealed), Err(Error::Undecryptable("file")));
    }
}
