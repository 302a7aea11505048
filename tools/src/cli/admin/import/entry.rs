//! The accounts read from an import file, and the limits on their number and size.

use anyhow::ensure;
use gateway::wire::proto::ImportUser;
use prost::Message;

/// Maximum size in bytes of one line of the import file, and of one account. Names and PHC password hashes are far
/// shorter.
pub(super) const ENTRY_BYTES_MAX: usize = 16 << 10;
/// Maximum number of accounts in a file. They are all held in memory.
const ACCOUNTS_MAX: usize = 2_000_000;
/// Maximum number of accounts in one request.
const BATCH_ENTRIES_MAX: usize = 256;
/// Maximum total size of the encoded accounts in one request. Leaves room in a 64 KiB frame for each account's framing.
const BATCH_BYTES_MAX: usize = 60 << 10;

/// An account from the import file, and the number of the line on which it begins.
#[derive(Debug, PartialEq)]
pub(super) struct AccountEntry {
    pub line: u64,
    pub account: ImportUser,
}

/// Appends an account to `entries`. Fails if there are too many accounts or the account is too large.
pub(super) fn push(entries: &mut Vec<AccountEntry>, line: u64, account: ImportUser) -> anyhow::Result<()> {
    ensure!(entries.len() < ACCOUNTS_MAX, "line {line}: more than {ACCOUNTS_MAX} accounts; split the file");
    ensure!(
        account.encoded_len() <= ENTRY_BYTES_MAX,
        "line {line}: the account is longer than {ENTRY_BYTES_MAX} bytes"
    );
    entries.push(AccountEntry { line, account });
    Ok(())
}

/// Splits accounts into groups that each fit in a request.
pub(super) fn split_into_batches<'a>(
    entries: impl IntoIterator<Item = &'a AccountEntry>,
) -> Vec<Vec<&'a AccountEntry>> {
    let (mut batches, mut bytes) = (Vec::<Vec<&AccountEntry>>::new(), 0);
    for entry in entries {
        bytes += entry.account.encoded_len();
        match batches.last_mut() {
            Some(batch) if batch.len() < BATCH_ENTRIES_MAX && bytes <= BATCH_BYTES_MAX => batch.push(entry),
            _ => {
                bytes = entry.account.encoded_len();
                batches.push(vec![entry]);
            }
        }
    }
    batches
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_is_bounded_in_accounts_and_in_bytes() {
        let sizes = |count: u64, name_bytes: usize| {
            let account = ImportUser { name: "x".repeat(name_bytes), ..ImportUser::default() };
            let entries: Vec<_> = (0..count).map(|line| AccountEntry { line, account: account.clone() }).collect();
            split_into_batches(&entries).iter().map(Vec::len).collect::<Vec<_>>()
        };
        assert_eq!(sizes(600, 10), [256, 256, 88]);
        assert_eq!(sizes(7, 16_000), [3, 3, 1]);
    }
}
