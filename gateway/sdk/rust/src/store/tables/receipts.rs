//! Stores delivered and read positions (receipts). These are other members' positions, and the user's own positions
//! that the server has not received yet.

use skein_ids::{ConversationId, SeqId, UserId};

use super::conversations::decode_row;
use super::{Store, StoreError, Tables};
use crate::Receipt;

impl Store {
    /// Lists the other members' delivered and read positions, as far as they were pushed to this device.
    pub fn receipts(&self, conversation: ConversationId) -> Result<Vec<Receipt>, StoreError> {
        let sql = "SELECT user, delivered, read FROM receipts WHERE conversation = ?1 ORDER BY user";
        self.read(|tables| {
            tables.query_all(sql, (conversation.to_bytes(),), |row| {
                let (delivered, read) = (SeqId(row.get(1)?), SeqId(row.get(2)?));
                Ok(Receipt { conversation, user: UserId(row.get(0)?), delivered, read, kept: None })
            })
        })
    }

    /// Advances the user's read position, at most to the conversation's newest record.
    pub(in crate::store) fn mark_read(&self, conversation: ConversationId, upto: SeqId) -> Result<(), StoreError> {
        self.write(|tables| {
            let Some(mut row) = tables.find_conversation(conversation)? else { return Ok(()) };
            let upto = upto.min(row.state.head);
            // An application that marks a conversation as read after every change must not cause another one.
            if upto <= row.state.read {
                return Ok(());
            }
            row.advance_read(upto);
            tables.save_conversation(&row)
        })
    }

    /// Lists at most `limit` of the user's receipts that still have to be sent to the server. In each receipt, a
    /// delivered or read position is 0 if the server already has it.
    pub(in crate::store) fn unsent_receipts(&self, limit: u32) -> Result<Vec<Receipt>, StoreError> {
        self.read(|tables| {
            let rows =
                tables.query_all("SELECT * FROM conversations WHERE owes_receipt LIMIT ?1", (limit,), decode_row)?;
            let receipts = rows.into_iter().map(|row| Receipt {
                conversation: row.state.conversation,
                user: tables.user,
                delivered: if row.highest > row.state.delivered { row.highest } else { SeqId(0) },
                read: if row.state.read > row.read_reported { row.state.read } else { SeqId(0) },
                kept: None,
            });
            Ok(receipts.collect())
        })
    }
}

impl Tables<'_> {
    pub(super) fn apply_receipt(&self, receipt: &Receipt) -> Result<(), StoreError> {
        if receipt.user == self.user {
            return self.apply_own_receipt(receipt);
        }
        self.changed().receipts.insert(receipt.conversation);
        self.execute(
            "INSERT INTO receipts VALUES (?1, ?2, max(?3, ?4), ?4) \
             ON CONFLICT DO UPDATE SET delivered = max(delivered, ?3, ?4), read = max(read, ?4)",
            (receipt.conversation.to_bytes(), receipt.user.0, receipt.delivered.0, receipt.read.0),
        )
    }

    fn apply_own_receipt(&self, receipt: &Receipt) -> Result<(), StoreError> {
        let Some(mut row) = self.find_conversation(receipt.conversation)? else { return Ok(()) };
        row.state.delivered = row.state.delivered.max(receipt.delivered);
        row.read_reported = row.read_reported.max(receipt.read);
        row.advance_read(receipt.read);
        if let Some(kept) = &receipt.kept {
            row.change_settings(kept);
            self.delete_invisible_messages(&row.state, [kept.hidden])?;
        }
        self.save_conversation(&row)
    }
}
