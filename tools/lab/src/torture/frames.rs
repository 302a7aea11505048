//! Records the `deliver` frames of a client as they arrive, before the client library drops duplicates.

use std::sync::Arc;

use gateway::client::{Push, PushObserver};
use logstore::id::UserId;

use super::history::Op;
use super::network::Endpoint;
use super::recorder::Recorder;

/// Records live deliveries in the test's event history: one `push` event for every record in a `deliver` frame.
pub struct FrameRecorder {
    user: UserId,
    endpoint: Endpoint,
    connection: u64,
    recorder: Arc<Recorder>,
}

impl FrameRecorder {
    /// Creates a recorder for one session of `user`, which connects to `endpoint`.
    pub fn new(user: UserId, endpoint: Endpoint, recorder: Arc<Recorder>) -> FrameRecorder {
        FrameRecorder { user, endpoint, connection: 0, recorder }
    }
}

impl PushObserver for FrameRecorder {
    fn connected(&mut self) {
        self.connection = self.recorder.next_connection();
    }

    fn pushed(&mut self, push: &Push) {
        let Push::Deliver { records, .. } = push else { return };
        for record in records {
            let op = Op::Push { connection: self.connection, replica: self.endpoint.replica() };
            self.recorder.note(self.user, record.conversation, record.client_msg_id, record.seq_id, op);
        }
    }
}
