//! Imports into a running cluster: `accounts` creates users in bulk, `check` predicts the result of that, and `live`
//! imports their conversations. `plain` checks data from other systems, and `inspect` reads what is already there.

use std::sync::Arc;

use super::ServiceContext;
use super::media::Media;

pub(super) mod accounts;
pub(super) mod check;
pub(super) mod inspect;
pub(super) mod live;
mod plain;

/// The live import service, for administrators.
pub struct Imports {
    core: Arc<ServiceContext>,
    media: Arc<Media>,
}

impl Imports {
    pub(super) fn new(core: Arc<ServiceContext>, media: Arc<Media>) -> Imports {
        Imports { core, media }
    }
}
