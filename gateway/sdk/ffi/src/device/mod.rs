//! A running client, which `SkeinClient` and its observers share.
//!
//! Invariant: only the device holds the Rust SDK's client for longer than a call. A shutdown therefore closes the
//! store, even while a garbage collector has yet to free the application's objects.

mod focus;
mod pump;

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use skein_client::store::{Client, Store, StoreError};
use skein_client::{Calls, ClientMsgId, Connection, ConversationId, Error, TokenSource, User};
use tokio::sync::watch;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

pub(crate) use focus::Focus;

use self::focus::Focuses;
use crate::error::SkeinError;
use crate::live::{EventQueues, Subscriptions, Transient};
use crate::options::Setup;
use crate::records::ConnectionState;
use crate::runtime::{run, run_blocking, spawn};
use crate::sign_outs::AfterSignOuts;
use crate::tokens::TokenVault;
use crate::view::View;

/// How long a request waits for a client that is connecting.
const CONNECT_WAIT_MAX: Duration = Duration::from_secs(10);

pub(crate) struct Device {
    /// `None` after a shutdown.
    client: Mutex<Option<Client>>,
    pub name: String,
    /// `None` before the first connection with a token provider.
    pub user: Mutex<Option<User>>,
    pub vault: Arc<TokenVault>,
    pub tokens: Arc<AfterSignOuts>,
    pub state: watch::Sender<ConnectionState>,
    pub transient: Mutex<Transient>,
    pub subscriptions: Subscriptions,
    pub events: EventQueues,
    pub calls: Calls,
    focuses: Mutex<Focuses>,
    /// Cancelled when a shutdown begins.
    pub stop: CancellationToken,
    /// Cancelled when a shutdown has ended.
    pub released: CancellationToken,
}

impl Device {
    /// Must be called from a task.
    pub(crate) fn start(
        setup: Setup,
        user: Option<User>,
        tokens: Arc<dyn TokenSource>,
        vault: Arc<TokenVault>,
    ) -> Result<Arc<Device>, SkeinError> {
        let name = setup.session.device.clone();
        let tokens = Arc::new(AfterSignOuts::new(setup.sign_outs, tokens));
        let (client, updates) = Client::start(&setup.server, setup.session, tokens.clone(), setup.store);
        let device = Arc::new(Device {
            calls: client.open_calls(),
            client: Mutex::new(Some(client)),
            name,
            user: Mutex::new(user),
            vault,
            tokens,
            state: watch::Sender::new(ConnectionState::Connecting),
            transient: Mutex::default(),
            subscriptions: Subscriptions::default(),
            events: EventQueues::default(),
            focuses: Mutex::default(),
            stop: CancellationToken::new(),
            released: CancellationToken::new(),
        });
        if setup.keeps_early_events {
            device.events.keep_early_events();
        }
        spawn(device.clone().pump(updates))?;
        Ok(device)
    }

    /// Begins a shutdown, without waiting for it.
    pub(crate) fn shut_down(&self) {
        self.stop.cancel();
        self.control(Client::close);
    }

    /// Calls one of the client's methods that return at once. Does nothing after a shutdown.
    pub(crate) fn control(&self, call: impl FnOnce(&Client)) {
        if let Some(client) = self.client.lock().as_ref() {
            call(client);
        }
    }

    /// Returns the client, whose store can be read until the shutdown.
    pub(crate) fn client(&self) -> Result<Client, SkeinError> {
        self.client.lock().clone().ok_or_else(SkeinError::shut_down)
    }

    /// Returns the client, unless it has stopped.
    pub(crate) fn running_client(&self) -> Result<Client, SkeinError> {
        let state = self.state.borrow().clone();
        match state {
            _ if self.stop.is_cancelled() => Err(SkeinError::shut_down()),
            ConnectionState::Closed { is_signed_out: true, reason, .. } => Err(SkeinError::SignedOut { reason }),
            ConnectionState::Closed { reason, .. } => Err(SkeinError::Closed { reason }),
            _ => self.client(),
        }
    }

    /// Runs an exported call as a task, which ends if the caller stops waiting or the client is shut down.
    pub(crate) async fn run<T, F>(self: &Arc<Self>, call: impl FnOnce(Arc<Device>) -> F) -> Result<T, SkeinError>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, SkeinError>> + Send + 'static,
    {
        let work = self.stop.clone().run_until_cancelled_owned(Box::pin(call(self.clone())));
        run(async move { work.await.ok_or_else(SkeinError::shut_down)? }).await
    }

    /// Runs an exported call that reads the store.
    pub(crate) async fn read<T: Send + 'static>(
        self: &Arc<Self>,
        read: impl FnOnce(&mut View<'_>) -> Result<T, SkeinError> + Send + 'static,
    ) -> Result<T, SkeinError> {
        self.run(move |device| run_blocking(move || device.view(read))).await
    }

    /// Runs an exported call that makes a request.
    pub(crate) async fn request<T, F>(
        self: &Arc<Self>,
        request: impl FnOnce(Connection) -> F + Send + 'static,
    ) -> Result<T, SkeinError>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, Error>> + Send + 'static,
    {
        self.run(|device| async move {
            let connection = device.connection().await?;
            request(connection).await.map_err(SkeinError::from)
        })
        .await
    }

    /// Like [`Device::request`], for the client's methods that need a connection.
    pub(crate) async fn request_through_client<T, F>(
        self: &Arc<Self>,
        request: impl FnOnce(Client) -> F + Send + 'static,
    ) -> Result<T, SkeinError>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, StoreError>> + Send + 'static,
    {
        self.run(|device| async move { Ok(request(device.connected_client().await?).await?) }).await
    }

    /// Like [`Device::request`], for a request that needs an id.
    pub(crate) async fn change<T, F>(
        self: &Arc<Self>,
        request: impl FnOnce(Connection, ClientMsgId) -> F + Send + 'static,
    ) -> Result<T, SkeinError>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, Error>> + Send + 'static,
    {
        self.run(|device| async move {
            let connection = device.connection().await?;
            let id = device.read(|view| Ok(view.store.clock()?.id())).await?;
            request(connection, id).await.map_err(SkeinError::from)
        })
        .await
    }

    /// Reads the store on the current thread, which blocks. A store that another user has taken over reads as empty.
    pub(crate) fn view<T>(&self, read: impl FnOnce(&mut View<'_>) -> Result<T, SkeinError>) -> Result<T, SkeinError> {
        let (client, user) = (self.client()?, self.user.lock().clone());
        let is_taken_over = client.store().user()?.zip(user.as_ref()).is_some_and(|(owner, user)| owner.id != user.id);
        let store = if is_taken_over { Store::in_memory()? } else { client.store().clone() };
        read(&mut View::new(&store, &self.transient, user)?)
    }

    /// Returns the connection. Waits for one that is being made, but not for a client that is known to be offline.
    pub(crate) async fn connection(&self) -> Result<Connection, SkeinError> {
        let has_outcome = self.wait_for_state(|state| *state != ConnectionState::Connecting);
        // Ignore a timeout: the client then has no connection.
        let _ = timeout(CONNECT_WAIT_MAX, has_outcome).await;
        Ok(self.running_client()?.connection()?)
    }

    /// Like [`Device::connection`], for the client's methods that need one.
    pub(crate) async fn connected_client(&self) -> Result<Client, SkeinError> {
        self.connection().await?;
        self.client()
    }

    /// Makes the store keep a group's members. Only the first call needs a connection.
    pub(crate) async fn load_members(&self, group: ConversationId) -> Result<(), SkeinError> {
        let client = self.client()?;
        let mut loaded = client.load_members(group).await;
        if matches!(loaded, Err(StoreError::Offline)) {
            self.connection().await?;
            loaded = client.load_members(group).await;
        }
        loaded.map(drop).map_err(SkeinError::from)
    }

    /// Waits until the state is a wanted one, or the client has closed, and returns it.
    pub(crate) async fn wait_for_state(&self, is_wanted: impl Fn(&ConnectionState) -> bool + Send) -> ConnectionState {
        let mut states = self.state.subscribe();
        loop {
            let state = states.borrow_and_update().clone();
            if state.is_closed() || is_wanted(&state) {
                return state;
            }
            // Waiting cannot fail, because `self` keeps the channel's sender alive.
            let _ = states.changed().await;
        }
    }

    /// Notes that the client is about to connect, if `is_waiting` holds for its state. Requests then wait for it.
    pub(crate) fn expect_connection(&self, is_waiting: fn(&ConnectionState) -> bool) {
        self.state.send_if_modified(|state| {
            let will_connect = is_waiting(state);
            if will_connect {
                *state = ConnectionState::Connecting;
            }
            will_connect
        });
    }
}
