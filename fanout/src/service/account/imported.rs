//! Tells whether the account that holds a name is the one that an import means.
//!
//! Invariant: registering a name is never enough to be taken for the person whom an import names.

use logstore::id::{ClientMsgId, UserId};
use sequencer::state::StateView;

use super::Accounts;
use super::lookup::name_lookup_keys;
use crate::service::import::accounts::import_request_id;
use crate::service::name;
use crate::{Code, RequestError};

impl Accounts {
    /// Refuses `user`, the holder of `name`, unless an import has created the account under this spelling, or it has the
    /// external id or the identity already. Each of those two may be empty.
    pub async fn check_is_imported(
        &self,
        user: UserId,
        name: &str,
        external_id: &str,
        (issuer, subject): (&str, &str),
    ) -> Result<(), RequestError> {
        let is_same = self.is_created_by_import(user, name).await?
            || (!external_id.is_empty() && self.external_id_of(user).await? == external_id)
            || (!subject.is_empty() && self.linked_account(issuer, subject).await? == Some(user));
        let why = "the name belongs to an account that no import has created; if that is the same person, ask to \
                   match existing accounts (--match-existing)";
        is_same.then_some(()).ok_or_else(|| RequestError::new(Code::NameTaken, why))
    }

    async fn is_created_by_import(&self, user: UserId, name: &str) -> Result<bool, RequestError> {
        let name = name::normalize_account_name(name, &self.core.limits)?;
        let request = import_request_id(&name);
        for key in name_lookup_keys(&name, &self.core.limits) {
            let is_claim =
                |state: &StateView<'_>| state.name(&key).is_some_and(|row| row.user == user && row.request == request);
            if self.shard_owning_name(&key).look(is_claim).await? {
                return Ok(self.name_of(user).await? == Some(name));
            }
        }
        Ok(false)
    }
}

/// Refuses a registration whose request id would mark its account as imported.
pub(super) fn check_is_not_import_id(name: &str, request: ClientMsgId) -> Result<(), RequestError> {
    let reserved = || RequestError::new(Code::BadField, "request_id: reserved for imports");
    (request != import_request_id(name)).then_some(()).ok_or_else(reserved)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_registration_cannot_pose_as_the_import_of_its_name() {
        assert!(check_is_not_import_id("erin", import_request_id("erin")).is_err());
        assert!(check_is_not_import_id("erin", import_request_id("Erin")).is_ok());
    }
}
