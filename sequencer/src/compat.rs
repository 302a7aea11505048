//! Former names of items in the crate root. They keep compiling, but are hidden from the documentation.

pub use crate::ConsistentSnapshot as Cut;
pub use crate::JoinError as NoPlace;
pub use crate::JoinRequest as Applicant;
pub use crate::MemberScan as Survey;
pub use crate::ProposalError as Capacity;
pub use crate::assign_node_ids as give_places;
pub use crate::request_node_id as ask_for_place;
pub use crate::restore::bootstrap as founding;
pub use crate::restore::erasure as erased_again;
pub use crate::restore::point_in_time as points;
