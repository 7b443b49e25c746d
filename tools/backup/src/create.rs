//! Takes a backup of all broker groups of a running cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error as _;
use std::time::Duration;

use admin::cluster::{Cluster, Master};
use admin::masters::MissingBroker;
use protocol::body::ClusterInfo;
use protocol::header::route::GetKvListByNamespace;
use remoting::clock;
use tokio::runtime::Handle;

use crate::copy::{Copier, Known};
use crate::error::Error;
use crate::keys::stored_secrets;
use crate::lock::{Holder, Lock, with_lock};
use crate::manifest::{Group, Manifest};
use crate::objects::{Objects, intact, on_threads};
use crate::observer::{Meter, Observer};
use crate::repository::Repository;
use crate::session::Session;

const PAUSE: Duration = Duration::from_secs(1);
/// A backup gives up when its attempts have failed for this long. That is enough for a failover.
const FAILING_MAX: Duration = Duration::from_secs(45);
/// An attempt that lasts this long has made progress, so the time of earlier failures no longer counts.
const PROGRESS: Duration = Duration::from_secs(120);
const ATTEMPTS_MAX: usize = 200;

/// The options of [`create`].
#[derive(Clone, Debug, Default)]
pub struct CreateOptions {
    /// Read everything from the brokers again, and replace the stored objects that are damaged.
    pub full: bool,
    /// The broker groups to leave out.
    pub without: Vec<String>,
}

struct Backup<'a> {
    cluster: &'a Cluster,
    runtime: &'a Handle,
    options: &'a CreateOptions,
    objects: &'a Objects<'a>,
    observer: &'a dyn Observer,
}

/// Copies every broker group, and returns the manifest. The backup exists only if this succeeds.
///
/// The calling thread must not belong to an asynchronous runtime.
pub fn create(
    cluster: &Cluster,
    repository: &Repository,
    options: &CreateOptions,
    observer: &dyn Observer,
) -> Result<Manifest, Error> {
    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
    let objects = &Objects::new(repository);
    let backup = Backup { cluster, runtime: runtime.handle(), options, objects, observer };
    let previous = newest_readable(repository)?;
    let brokers = backup.brokers(previous.as_ref())?;
    backup.warn_of_order_settings();
    with_lock(repository, Holder::Create, |lock| {
        backup.list_objects(lock)?;
        let mut known = BTreeMap::<String, Known>::new();
        for broker in brokers {
            let earlier = previous.as_ref().and_then(|it| Some((it, it.group(&broker)?)));
            let loaded = earlier.map(|(manifest, group)| Known::load(objects, manifest, group));
            known.insert(broker, loaded.transpose()?.unwrap_or_default());
        }
        let groups = with_retries(observer, || {
            let mut groups = backup.copy(&mut known)?;
            backup.add_keys_of_definitions(&mut groups)?;
            // The brokers may not have answered the first check.
            let info = backup.runtime.block_on(cluster.info())?;
            backup.refuse_missing(&info, |name| known.contains_key(name))?;
            backup.check_stored(lock, &groups).map(|()| groups)
        })?;
        repository.publish(Manifest {
            id: String::new(),
            new_bytes: objects.written_bytes(),
            groups,
        })
    })
}

fn newest_readable(repository: &Repository) -> Result<Option<Manifest>, Error> {
    for id in repository.ids()?.iter().rev() {
        match repository.manifest(id) {
            Err(Error::Damaged { .. } | Error::NotFound(_)) => {}
            result => return result.map(Some),
        }
    }
    Ok(None)
}

fn with_retries<T>(
    observer: &dyn Observer,
    mut attempt: impl FnMut() -> Result<T, Error>,
) -> Result<T, Error> {
    let mut failing_since = None;
    let mut warned = BTreeSet::new();
    for _ in 1..ATTEMPTS_MAX {
        let began = clock::instant();
        let error = match attempt() {
            Err(error) if error.is_transient() => error,
            result => return result,
        };
        failing_since.take_if(|_| began.elapsed() > PROGRESS);
        if failing_since.get_or_insert_with(clock::instant).elapsed() > FAILING_MAX {
            return Err(error);
        }
        let cause = error.source().map(|cause| format!(": {cause}")).unwrap_or_default();
        let warning = format!("{error}{cause}; trying again for up to {} s", FAILING_MAX.as_secs());
        if warned.insert(warning.clone()) {
            observer.warn(&warning);
        }
        std::thread::sleep(PAUSE);
    }
    attempt()
}

impl Backup<'_> {
    /// The groups to copy. Fails if the cluster or the previous backup has a further group, unless that group has left.
    fn brokers(&self, previous: Option<&Manifest>) -> Result<Vec<String>, Error> {
        let info = self.runtime.block_on(self.cluster.info())?;
        let is_wanted = |name: &str| !self.options.without.iter().any(|it| it == name);
        self.refuse_missing(&info, |name| info.broker_addr_table.contains_key(name))?;
        let left = self.runtime.block_on(self.cluster.former_groups(&info));
        let registered = info.broker_addr_table;
        if let Some(previous) = previous {
            let mut earlier = previous.brokers().into_iter().filter(|it| !left.contains(*it));
            if let Some(name) = earlier.find(|it| is_wanted(it) && !registered.contains_key(*it)) {
                return Err(Error::NotFound(format!(
                    "the backup {} contains the broker group {name}, which is not running. Start it; if it was \
                     retired, add --without-broker {name}; if this is another cluster, use another location",
                    previous.id
                )));
            }
        }
        let brokers: Vec<_> = registered.into_keys().filter(|name| is_wanted(name)).collect();
        if brokers.is_empty() {
            let nameservers = self.cluster.nameservers.join(";");
            return Err(Error::NotFound(format!("{nameservers} knows no broker group to back up")));
        }
        Ok(brokers)
    }

    /// Fails if the cluster has a missing group that is neither copied nor left out on request.
    fn refuse_missing(
        &self,
        info: &ClusterInfo,
        is_copied: impl Fn(&str) -> bool,
    ) -> Result<(), Error> {
        let mut missing = self.runtime.block_on(self.cluster.missing_groups(info));
        missing.retain(|it| !is_copied(&it.broker) && !self.options.without.contains(&it.broker));
        let Some(MissingBroker { broker, error }) = missing.first() else { return Ok(()) };
        Err(Error::NotFound(format!(
            "the backup would lack the broker group {broker}, which is not running: {error}. Start it, or add \
             --without-broker {broker}"
        )))
    }

    /// The nameservers keep these settings outside every log.
    fn warn_of_order_settings(&self) {
        let request = GetKvListByNamespace { namespace: "ORDER_TOPIC_CONFIG".to_owned() };
        let reply = self.runtime.block_on(self.cluster.ask_nameserver(&request));
        let table =
            reply.and_then(|(_, reply)| admin::cluster::body::<protocol::body::KVTable>(&reply));
        if table.is_ok_and(|it| !it.table.is_empty()) {
            self.observer.warn(
                "the nameservers have settings from `updateOrderConf`, which a backup does not contain; copy the file \
                 kvConfig.json of a nameserver",
            );
        }
    }

    /// Lists the stored objects when no deletion is running.
    fn list_objects(&self, lock: &Lock<'_>) -> Result<(), Error> {
        lock.renew()?;
        while lock.is_running(Holder::Delete)? {
            self.observer.step("waiting for `ferromq backup delete` to finish");
            std::thread::sleep(PAUSE);
            lock.renew()?;
        }
        self.objects.refresh()
    }

    /// Begins a session on all masters at once, so that their logs end at nearly the same time, and copies them.
    fn copy(&self, known: &mut BTreeMap<String, Known>) -> Result<Vec<Group>, Error> {
        let meter = &Meter::start(self.observer, "copying the cluster, in MiB");
        let registered = self.runtime.block_on(self.cluster.info())?.broker_addr_table;
        let master = |name: &String| {
            let address = registered.get(name).and_then(|group| group.broker_addrs.get(&0));
            let master = address.map(|it| Master { name: name.clone(), address: it.clone() });
            master
                .ok_or_else(|| Error::Interrupted(format!("the broker group {name} has no master")))
        };
        let masters = known.keys().map(master).collect::<Result<Vec<_>, _>>()?;
        let begin = |master| Session::begin(self.cluster, self.runtime, master);
        let sessions = on_threads(masters, begin).into_iter().collect::<Result<Vec<_>, _>>()?;
        let copy = |(session, known)| {
            Copier { session, known, objects: self.objects, meter, is_full: self.options.full }
                .run()
        };
        on_threads(sessions.into_iter().zip(known.values_mut()), copy).into_iter().collect()
    }

    fn add_keys_of_definitions(&self, groups: &mut [Group]) -> Result<(), Error> {
        let copied = Vec::from_iter(groups.iter().map(|group| group.broker.as_str()));
        let stored = self.runtime.block_on(Box::pin(stored_secrets(self.cluster, &copied)))?;
        let Some(stored) = stored else { return Ok(()) };

        if !stored.unsealed.is_empty() {
            self.observer.warn(&format!(
                "the backup has the secrets of these definitions in plain text: {}; `ferromq doctor` says how to seal them",
                stored.unsealed.join(", ")
            ));
        }
        if let Some(group) = groups.iter_mut().find(|group| group.broker == stored.broker) {
            group.keys.extend(stored.keys);
        }
        Ok(())
    }

    /// Checks that every object is still stored. A deletion may have run if this process was suspended.
    fn check_stored(&self, lock: &Lock<'_>, groups: &[Group]) -> Result<(), Error> {
        self.observer.step("checking the stored objects");
        self.list_objects(lock)?;
        for group in groups {
            let used = intact(self.objects.used_by(group))?;
            if !used.is_some_and(|used| used.iter().all(|object| self.objects.has(*object))) {
                let broker = &group.broker;
                let reason =
                    format!("objects of {broker} were removed or changed during the backup");
                return Err(Error::Interrupted(reason));
            }
        }
        Ok(())
    }
}
