//! A registry of services: which instances serve what, and where.

use std::time::Duration;

use tokio::select;
use tokio::sync::{mpsc, oneshot};

use super::cache::Cache;
use super::error::RecipeError;
use super::key_monitor::KeyMonitor;
use super::requests::put_or_get;
use super::retry::{backoff, is_temporary};
use super::session::Session;
use crate::{Client, ClientError};
use quoin_protocol::api::{Compare, CompareTarget};

/// The pause after a refusal that only an operator can end. Each attempt grants and revokes a lease.
const REFUSED_PAUSE: Duration = Duration::from_secs(5);

/// A registry of services, identified by a name. Each instance of a service creates a key
/// `name/service/instance`, attached to a lease of its own, and each client of the service keeps a
/// copy of the list of instances.
#[derive(Debug, Clone)]
pub struct Registry {
    client: Client,
    name: Vec<u8>,
}

/// Represents a registered instance. Dropping this value removes the instance from the registry. If
/// somebody deletes its key, or its lease is lost because the server was away for longer than `ttl`,
/// the instance is registered again as soon as possible.
#[derive(Debug)]
#[must_use = "the instance is withdrawn when this value is dropped"]
pub struct Registration {
    commands: mpsc::Sender<Command>,
}

#[derive(Debug)]
enum Command {
    Update(Vec<u8>, oneshot::Sender<Result<(), RecipeError>>),
    Deregister(oneshot::Sender<Result<(), ClientError>>),
}

/// An instance of a service.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Endpoint {
    /// The instance's name.
    pub instance: Vec<u8>,
    /// The value that the instance registered: its address, and whatever else its clients need.
    pub value: Vec<u8>,
    /// The revision of the registration's last change.
    pub revision: i64,
}

/// The currently known instances of a service.
#[derive(Debug)]
pub struct Endpoints {
    cache: Cache,
    key_prefix: Vec<u8>,
}

impl Registry {
    /// Creates the handle of the registry under that name.
    pub fn new(client: &Client, name: impl AsRef<[u8]>) -> Registry {
        Registry {
            client: client.clone(),
            name: name.as_ref().to_vec(),
        }
    }

    fn key_prefix(&self, service: &[u8]) -> Vec<u8> {
        [&self.name[..], b"/", service, b"/"].concat()
    }

    /// Registers an instance; returns when that is done. Its lease has `ttl` seconds: if the
    /// instance dies, it disappears from the list after this time. An existing registration of the
    /// same name, for example from before a quick restart, is taken over.
    pub async fn register(
        &self,
        service: impl AsRef<[u8]>,
        instance: impl AsRef<[u8]>,
        value: impl AsRef<[u8]>,
        ttl: i64,
    ) -> Result<Registration, RecipeError> {
        let key = [&self.key_prefix(service.as_ref())[..], instance.as_ref()].concat();
        let value = value.as_ref().to_vec();
        let (session, monitor) = register(&self.client, &key, &value, ttl).await?;
        let (commands, received) = mpsc::channel(1);
        tokio::spawn(keep(session, monitor, key, value, ttl, received));
        Ok(Registration { commands })
    }

    /// Follows the instances of a service; returns when they are known.
    pub async fn endpoints(&self, service: impl AsRef<[u8]>) -> Result<Endpoints, ClientError> {
        let key_prefix = self.key_prefix(service.as_ref());
        let cache = Cache::prefix(&self.client, &key_prefix).await?;
        Ok(Endpoints { cache, key_prefix })
    }
}

/// Puts the key, attached to a new lease.
async fn register(
    client: &Client,
    key: &[u8],
    value: &[u8],
    ttl: i64,
) -> Result<(Session, KeyMonitor), RecipeError> {
    let session = Session::open(client, ttl).await?;
    let create_revision = put(&session, key, value).await?;
    let monitor = KeyMonitor::start(&session, key, create_revision);
    Ok((session, monitor))
}

/// Puts the key, attached to the session's lease, and returns the revision that created it. Each attempt
/// requires that the key has not changed since it was read, so that a delayed request cannot undo a
/// later change.
async fn put(session: &Session, key: &[u8], value: &[u8]) -> Result<i64, RecipeError> {
    let client = session.client();
    let lease = session.lease();
    let put = || async {
        loop {
            let found = client.get(key).await?.body;
            if let Some(kv) = &found
                && kv.lease == lease
                && kv.value == value
            {
                return Ok(kv.create_revision);
            }
            let changed = found.as_ref().map_or(0, |kv| kv.mod_revision);
            let unchanged = Compare::equal(key, CompareTarget::Mod(changed));
            let put = put_or_get(unchanged, key, value, lease);
            let response = client.txn(put).await?;
            if response.body.succeeded {
                return Ok(found.map_or(response.header.revision, |kv| kv.create_revision));
            }
        }
    };
    session.retry(put).await
}

/// Keeps an instance registered until it is deregistered or its [`Registration`] is dropped.
async fn keep(
    mut session: Session,
    mut monitor: KeyMonitor,
    key: Vec<u8>,
    mut value: Vec<u8>,
    ttl: i64,
    mut received: mpsc::Receiver<Command>,
) {
    let client = session.client().clone();
    let mut lost = None;
    loop {
        let command = select! {
            command = received.recv() => command,
            reason = monitor.lost(), if lost.is_none() => {
                lost = Some(reason);
                continue;
            }
            registered = register_again(&client, &key, &value, ttl), if lost.is_some() => {
                ((session, monitor), lost) = (registered, None);
                continue;
            }
        };
        match command {
            Some(Command::Update(new, reply_to)) => {
                value = new;
                let result = match &lost {
                    Some(lost) => Err(lost.clone().into()),
                    None => put(&session, &key, &value).await.map(|_| ()),
                };
                // The caller may have given up.
                let _ = reply_to.send(result);
            }
            Some(Command::Deregister(reply_to)) => {
                let _ = reply_to.send(session.close().await);
                return;
            }
            None => return,
        }
    }
}

/// Tries to register until that succeeds.
async fn register_again(
    client: &Client,
    key: &[u8],
    value: &[u8],
    ttl: i64,
) -> (Session, KeyMonitor) {
    loop {
        let pause = match register(client, key, value, ttl).await {
            Ok(registered) => return registered,
            Err(RecipeError::Client(error)) if !is_temporary(&error) => REFUSED_PAUSE,
            Err(_) => backoff(8),
        };
        tokio::time::sleep(pause).await;
    }
}

impl Registration {
    /// Changes the value of the instance. After [`RecipeError::Lost`] or `Removed`, the instance is registered
    /// again, with the new value, as soon as possible.
    pub async fn update(&self, value: impl AsRef<[u8]>) -> Result<(), RecipeError> {
        let (reply_to, reply) = oneshot::channel();
        let command = Command::Update(value.as_ref().to_vec(), reply_to);
        // The task runs as long as this registration exists, unless the runtime is shut down.
        let ended = || RecipeError::Client(ClientError::Deadline);
        self.commands.send(command).await.map_err(|_| ended())?;
        reply.await.map_err(|_| ended())?
    }

    /// Removes the instance from the registry; returns when it is gone.
    pub async fn deregister(self) -> Result<(), ClientError> {
        let (reply_to, reply) = oneshot::channel();
        let received = self.commands.send(Command::Deregister(reply_to)).await;
        received.map_err(|_| ClientError::Deadline)?;
        reply.await.map_err(|_| ClientError::Deadline)?
    }
}

impl Endpoints {
    /// Returns the registered instances, ordered by name.
    pub fn list(&self) -> Vec<Endpoint> {
        let pairs = self.cache.pairs();
        let one = |kv: &std::sync::Arc<quoin_protocol::api::OwnedKeyValue>| Endpoint {
            instance: kv.key[self.key_prefix.len()..].to_vec(),
            value: kv.value.clone(),
            revision: kv.mod_revision,
        };
        pairs.iter().map(one).collect()
    }

    /// Returns the last known revision that changed the list.
    pub fn changed_at(&self) -> i64 {
        self.cache.changed_at()
    }

    /// Waits for a change after revision `after`; returns the revision of the last change.
    pub async fn changed(&self, after: i64) -> Result<i64, ClientError> {
        self.cache.changed(after).await
    }

    /// Returns the cache that holds the list.
    pub fn cache(&self) -> &Cache {
        &self.cache
    }
}
