//! Reports to the moderators.

use skein_client::ReportReason;

use super::SkeinClient;
use crate::convert::{parse_conversation, parse_position, parse_user};
use crate::error::SkeinError;

/// The reason for a report.
#[derive(Clone, Copy, Debug, uniffi::Enum)]
pub enum ReportCategory {
    Spam,
    Harassment,
    Hate,
    Violence,
    Sexual,
    ChildSafety,
    SelfHarm,
    /// Fraud, or posing as someone else.
    Fraud,
    Illegal,
    Other,
}

#[uniffi::export]
impl SkeinClient {
    /// Reports a message to the moderators. Reporting it again changes nothing. They can read it even if it is encrypted.
    #[uniffi::method(default(text = ""))]
    pub async fn report_message(
        &self,
        conversation: String,
        seq: i64,
        category: ReportCategory,
        text: String,
    ) -> Result<(), SkeinError> {
        let message = parse_position(&conversation, seq)?;
        let report = self.device.request_through_client(move |client| async move {
            client.report_message(message, category.into(), &text).await
        });
        report.await.map(drop)
    }

    /// Reports a user and their profile to the moderators.
    #[uniffi::method(default(text = ""))]
    pub async fn report_user(&self, user: String, category: ReportCategory, text: String) -> Result<(), SkeinError> {
        let user = parse_user(&user)?;
        let report = self
            .device
            .request(move |connection| async move { connection.report_user(user, None, category.into(), &text).await });
        report.await.map(drop)
    }

    /// Reports a group to the moderators.
    #[uniffi::method(default(text = ""))]
    pub async fn report_group(&self, group: String, category: ReportCategory, text: String) -> Result<(), SkeinError> {
        let group = parse_conversation(&group)?;
        let report = self
            .device
            .request(move |connection| async move { connection.report_group(group, category.into(), &text).await });
        report.await.map(drop)
    }
}

impl From<ReportCategory> for ReportReason {
    fn from(category: ReportCategory) -> ReportReason {
        match category {
            ReportCategory::Spam => ReportReason::Spam,
            ReportCategory::Harassment => ReportReason::Harassment,
            ReportCategory::Hate => ReportReason::Hate,
            ReportCategory::Violence => ReportReason::Violence,
            ReportCategory::Sexual => ReportReason::Sexual,
            ReportCategory::ChildSafety => ReportReason::ChildSafety,
            ReportCategory::SelfHarm => ReportReason::SelfHarm,
            ReportCategory::Fraud => ReportReason::Fraud,
            ReportCategory::Illegal => ReportReason::Illegal,
            ReportCategory::Other => ReportReason::Other,
        }
    }
}
