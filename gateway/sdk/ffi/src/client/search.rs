//! Search on the server.

use skein_client::{SearchPage, SearchQuery};

use super::SkeinClient;
use crate::convert::{parse_conversation, parse_limit, parse_time, parse_user};
use crate::error::SkeinError;
use crate::records::{MessageSearchHit, MessageSearchPage, signed_count};
use crate::view::View;

#[uniffi::export]
impl SkeinClient {
    /// Like `search`, but asks the server, which has the whole history. Without a `conversation`, the server needs
    /// `search.enabled`. `untilMs` is exclusive, and a page has up to 100 hits.
    #[uniffi::method(default(conversation = None, sender = None, since_ms = None, until_ms = None, limit = 20, after = None))]
    #[allow(clippy::too_many_arguments, reason = "Kotlin and Swift have named arguments with defaults")]
    pub async fn search_server(
        &self,
        query: String,
        conversation: Option<String>,
        sender: Option<String>,
        since_ms: Option<i64>,
        until_ms: Option<i64>,
        limit: i32,
        after: Option<Vec<u8>>,
    ) -> Result<MessageSearchPage, SkeinError> {
        let mut query = SearchQuery::new(query);
        query.conversation = conversation.as_deref().map(parse_conversation).transpose()?;
        query.sender = sender.as_deref().map(parse_user).transpose()?;
        query.since = since_ms.map(|ms| parse_time("sinceMs", ms)).transpose()?;
        query.until = until_ms.map(|ms| parse_time("untilMs", ms)).transpose()?;
        (query.limit, query.after) = (parse_limit(limit)?, after.map(Into::into));
        let search = self.device.run(|device| async move {
            let page = device.connected_client().await?.search_server(&query).await?;
            device.read(move |view| describe_page(view, page)).await
        });
        search.await
    }
}

fn describe_page(view: &mut View<'_>, page: SearchPage) -> Result<MessageSearchPage, SkeinError> {
    let hits = page.hits.iter().map(|hit| Ok(MessageSearchHit::new(view.message(&hit.record)?, hit)));
    Ok(MessageSearchPage {
        hits: hits.collect::<Result<_, SkeinError>>()?,
        next_after: page.next_after.map(Vec::from),
        missing_shards: page.missing_slots.into_iter().map(signed_count).collect(),
    })
}
