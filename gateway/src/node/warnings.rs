//! Collects what needs an operator soon, for `skein health` and `skein cluster status`.

use std::sync::Arc;

use super::certificates::Certificates;
use super::trial;
use crate::backend::Warnings;
use crate::backend::settings::Settings;
use crate::media::Files;

pub(super) fn of_node(
    certificates: &Arc<Certificates>,
    settings: &Arc<Settings>,
    files: Option<&Arc<Files>>,
    is_trial: bool,
) -> Warnings {
    let (certificates, files) = (certificates.clone(), files.map(Arc::downgrade).unwrap_or_default());
    let settings = settings.clone();
    Arc::new(move || {
        let of_store = files.upgrade().map(|files| files.bucket_warnings()).unwrap_or_default();
        let of_files = Vec::from_iter(files.upgrade().and_then(|files| files.corruption_warning()));
        let of_trial = Vec::from_iter(is_trial.then(|| trial::NOTICE.into()));
        [certificates.warnings(), of_store, of_files, settings.warnings(), of_trial].concat()
    })
}

pub(super) fn of_gateway(certificates: &Arc<Certificates>, settings: &Arc<Settings>) -> Warnings {
    of_node(certificates, settings, None, false)
}
