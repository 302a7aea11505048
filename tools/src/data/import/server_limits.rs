//! Reads a running server's limits, so that an input is checked against the values that will apply.

use fanout::{Code, Limits};
use gateway::client::Error;
use gateway::config::Size;

use crate::common::admin::{AdminArgs, connect};
use crate::common::exit::Failure;
use crate::common::output::GlobalOptions;

/// Replaces the sizes in `limits` with the server's. A release before 0.4.0 does not tell them.
pub(super) async fn adopt(limits: &mut Limits, admin: &AdminArgs, globals: &GlobalOptions) -> Result<(), Failure> {
    let settings = match connect(admin, globals).await?.0.cluster_settings().await {
        Err(Error::Refused(refusal)) if refusal.code() == Some(Code::UnknownOperation) => return Ok(()),
        listed => listed?.settings,
    };
    for setting in settings {
        let limit = match setting.key.as_str() {
            "limits.text_bytes" => &mut limits.text_bytes,
            "limits.title_bytes" => &mut limits.title_bytes,
            "limits.reaction_bytes" => &mut limits.reaction_bytes,
            "limits.profile_bytes" => &mut limits.profile_bytes,
            "limits.media_bytes" => &mut limits.media_bytes,
            "limits.group_members" => &mut limits.group_members,
            _ => continue,
        };
        Size(*limit) = setting.value.parse().map_err(|why| anyhow::anyhow!("the server's {}: {why}", setting.key))?;
    }
    Ok(())
}
