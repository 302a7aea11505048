//! A background runtime for the tasks that forward network traffic.

use tokio::runtime::Runtime;

/// A runtime with one thread. Dropping it cancels its tasks without blocking.
pub struct ForwardingRuntime(Option<Runtime>);

impl ForwardingRuntime {
    /// Starts the runtime.
    pub fn new() -> std::io::Result<ForwardingRuntime> {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
        Ok(ForwardingRuntime(Some(runtime)))
    }

    /// Spawns a task on the forwarding runtime.
    pub fn spawn(&self, work: impl Future<Output = ()> + Send + 'static) {
        if let Some(runtime) = &self.0 {
            runtime.spawn(work);
        }
    }
}

impl Drop for ForwardingRuntime {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}
