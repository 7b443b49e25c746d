//! Which flows write the topics that other flows read. A target whose topic depends on the event is
//! not known here.

use std::collections::HashMap;
use std::sync::Arc;

use events::rule::Target;
use flow::SourceKind;

use crate::host::{Flow, Host, is_inside};

#[derive(Debug, Default)]
pub(crate) struct Links {
    pub(crate) flows: Vec<Arc<Flow>>,
    /// By the id of a flow, the flows that write its source.
    writers: HashMap<String, Vec<Arc<Flow>>>,
    /// By the id of a flow, the flows with a `time.path` that read its events.
    readers: HashMap<String, Vec<Reader>>,
}

/// A flow that reads a target of another flow.
#[derive(Debug, Clone)]
pub(crate) struct Reader {
    pub(crate) flow: Arc<Flow>,
    /// The index of the writer's target.
    pub(crate) target: usize,
    /// The name of that target's topic or bus in the reader's source.
    pub(crate) name: String,
}

impl Links {
    pub(crate) fn new(flows: &[Arc<Flow>], host: &dyn Host) -> Self {
        // A bus that is created later gets a topic with its own name by default.
        let of_bus = |bus: &str| host.bus_topic(bus).unwrap_or_else(|| bus.to_owned());

        let mut by_topic = HashMap::<String, Vec<(&Arc<Flow>, &String)>>::new();
        for flow in flows.iter().filter(|flow| flow.reads_own_cluster()) {
            let source = flow.plan.source();
            for name in &source.names {
                let topic =
                    if source.kind == SourceKind::Bus { of_bus(name) } else { name.clone() };
                by_topic.entry(topic).or_default().push((flow, name));
            }
        }

        let topic_of = |target: &Target| {
            let constant = |key: &str| Some(target.config.get(key)?.constant()?.into_owned());
            let topic = constant("bus")
                .map(|bus| of_bus(&bus))
                .or_else(|| Some(target.topic()?.into_stored()));
            topic.filter(|_| is_inside(target))
        };

        let mut links = Self { flows: flows.to_vec(), ..Self::default() };
        for writer in flows.iter().filter(|flow| flow.follows.is_none()) {
            for (index, flow::Target { target, .. }) in writer.plan.targets().iter().enumerate() {
                let readers = topic_of(target).and_then(|topic| by_topic.get(&topic));
                for &(reader, name) in readers.into_iter().flatten() {
                    let writers = links.writers.entry(reader.identity.id.clone()).or_default();
                    if !writers.iter().any(|known| Arc::ptr_eq(known, writer)) {
                        writers.push(writer.clone());
                    }

                    if reader.has_event_time() && !target.config.contains_key("body") {
                        let readers = links.readers.entry(writer.identity.id.clone()).or_default();
                        readers.push(Reader {
                            flow: reader.clone(),
                            target: index,
                            name: name.clone(),
                        });
                    }
                }
            }
        }
        links
    }

    pub(crate) fn writers(&self, flow: &Flow) -> &[Arc<Flow>] {
        self.writers.get(&flow.identity.id).map_or(&[], |writers| writers)
    }

    pub(crate) fn readers(&self, flow: &Flow) -> &[Reader] {
        self.readers.get(&flow.identity.id).map_or(&[], |readers| readers)
    }
}
