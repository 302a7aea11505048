//! Lookups in the operation table: an operation's number and name, and the errors that it may return.

use skein_model::{Code, RequestError};

use super::{ANY_REFUSES, About, Operation};

impl Operation {
    /// The operation's number on the wire.
    #[inline]
    pub fn number(self) -> u16 {
        self as u16
    }

    /// The operation's name.
    pub fn name(self) -> &'static str {
        self.about().name
    }

    /// All requests, in the order of the table.
    pub fn requests() -> impl Iterator<Item = Operation> {
        Operation::ALL.iter().copied().filter(|operation| operation.about().answer.is_some())
    }

    /// The operation with this name.
    pub fn from_name(name: &str) -> Option<Operation> {
        Operation::ALL.iter().copied().find(|operation| operation.name() == name)
    }

    /// Whether the operation may fail with this code.
    pub fn may_refuse_with(self, code: Code) -> bool {
        let About { who, refuses, .. } = self.about();
        [refuses, who.refuses(), ANY_REFUSES].iter().any(|codes| codes.contains(&code))
    }

    /// Returns the error to send to the client, which is normally `fault` itself. With debug assertions, if the
    /// operation table does not list that error code for this operation, returns an internal error instead. Any test
    /// that triggers an unlisted code therefore fails.
    pub fn told(self, fault: RequestError) -> RequestError {
        if !cfg!(debug_assertions) || self.may_refuse_with(fault.code) {
            return fault;
        }
        let what =
            format!("{} returned an error that its row in the operation table does not list: {fault}", self.name());
        RequestError::new(Code::Internal, what)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[cfg(debug_assertions)]
    #[test]
    fn an_unlisted_code_becomes_an_internal_error_that_names_the_operation() {
        let listed = RequestError::new(Code::NotMember, "not yours");
        assert_eq!(Operation::LeaveGroup.told(listed.clone()), listed);
        let common = RequestError::new(Code::Busy, "later");
        assert_eq!(Operation::Ping.told(common.clone()), common);
        let told = Operation::Ping.told(listed);
        assert_eq!(told.code, Code::Internal);
        assert!(told.message.contains("ping") && told.message.contains("not_member: not yours"), "{told}");
    }

    #[test]
    fn error_codes_are_listed_once_in_ascending_order() {
        for operation in Operation::requests() {
            let About { who, refuses, .. } = operation.about();
            assert!(refuses.windows(2).all(|pair| pair[0].number() < pair[1].number()), "{operation:?}");
            assert!(
                !refuses.iter().any(|code| who.refuses().contains(code) || ANY_REFUSES.contains(code)),
                "{operation:?}"
            );
        }
    }
}
