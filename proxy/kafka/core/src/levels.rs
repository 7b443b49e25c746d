//! The cluster level of each broker group, which decides the requests that are sent to it.

use std::sync::Arc;
use std::time::Duration;

use backend::{Backend, Failed};
use protocol::level::{Feature, Level};
use remoting::cache::{Cache, Fetch, Rules};

const CACHE_RULES: Rules =
    Rules { refresh: Duration::from_secs(2), expire: Duration::from_secs(10), entries_max: 10_000 };

#[derive(Debug)]
pub struct Levels {
    backend: Arc<Backend>,
    cache: Arc<Cache<Level>>,
}

impl Levels {
    pub(crate) fn new(backend: Arc<Backend>) -> Self {
        Self { backend, cache: Cache::new(CACHE_RULES) }
    }

    /// Whether a group accepts batches as their producers have sent them.
    pub async fn takes_batches(&self, broker: &str) -> Result<bool, Failed> {
        self.allows(broker, Feature::WholeBatches).await
    }

    /// The answer may be a few seconds old.
    pub async fn allows(&self, broker: &str, feature: Feature) -> Result<bool, Failed> {
        let fetch = || -> Fetch<Level> {
            let backend = self.backend.clone();
            let broker = broker.to_owned();
            Box::pin(async move { backend.level_of(&broker).await.map(Some) })
        };
        let level = self.cache.get(broker, fetch).await?;
        Ok(level.is_some_and(|level| level.allows(feature)))
    }

    /// Makes the next lookup ask the group again.
    pub fn doubt(&self, broker: &str) {
        self.cache.doubt(broker);
    }
}
