//! Compiles definitions. Compiling runs the top level of a function, so it never happens on a thread that serves requests.

use std::sync::Arc;
use std::time::Duration;

use api::{Error, Result};
use connector::{CompiledTarget, Connector, SourceConnector};
use events::rule::{Invalid, Rule, Target};
use flow::{Definition, DefinitionError, Plan};
use remoting::blocking::spawn_blocking;
use tokio::sync::{Semaphore, oneshot};

use crate::needs::function_field;
use crate::problem::{invalid, invalid_field};

/// The maximum number of definitions with functions that are compiled at the same time. A function that cannot be
/// interrupted keeps its thread, so this also limits the number of such threads.
const FUNCTION_THREADS_MAX: usize = 8;
/// Limit (Flow functions): Time to load the functions of a flow.
///
/// It applies to compiling the definition, and to waiting for a thread.
const TIMEOUT: Duration = Duration::from_secs(15);

#[derive(Debug)]
pub(crate) struct Compiler {
    connectors: &'static [Connector],
    sources: &'static [SourceConnector],
    allows_functions: bool,
    function_threads: Arc<Semaphore>,
}

impl Compiler {
    pub(crate) fn new(
        connectors: &'static [Connector],
        sources: &'static [SourceConnector],
        allows_functions: bool,
    ) -> Self {
        let function_threads = Arc::new(Semaphore::new(FUNCTION_THREADS_MAX));
        Self { connectors, sources, allows_functions, function_threads }
    }

    /// Compiles a definition that a user wants to save or try, and checks its source and its targets against their types.
    pub(crate) async fn compile_draft(&self, definition: &Definition) -> Result<Plan> {
        let plan = self.compile(definition).await?;
        if let Some(outside) = &plan.source().outside {
            let row = SourceConnector::find(self.sources, &outside.kind).map_err(|invalid| {
                if self.sources.iter().any(|it| it.name == outside.kind) {
                    return invalid_field(definition, "source.type", invalid.reason);
                }
                let rows = self.sources.iter().filter(|it| it.is_compiled_in()).map(|it| it.name);
                let names: Vec<&str> = ["rocketmq", "bus"].into_iter().chain(rows).collect();
                let kind = outside.kind.escape_debug();
                let names = names.join(", ");
                let reason = format!("unknown type `{kind}`; the types are {names}");
                invalid_field(definition, "source.type", reason)
            })?;
            let checked = row.validate(&outside.config, plan.source().connection.as_deref());
            checked.map_err(|it| {
                invalid_field(definition, &format!("source.{}", it.field), it.reason)
            })?;
        }
        for (index, flow::Target { target, .. }) in plan.targets().iter().enumerate() {
            let checked = compile_target(self.connectors, plan.name(), target, None)
                .and_then(|_| connector::check_changes(self.connectors, target, None));
            if let Err(invalid) = checked {
                let Invalid { field, reason } = invalid.in_target(index);
                return Err(invalid_field(definition, &field, reason));
            }
        }
        Ok(plan)
    }

    pub(crate) async fn compile(&self, definition: &Definition) -> Result<Plan> {
        let copy = definition.clone();
        let compile = move || Plan::compile(&copy);
        let Some(field) = function_field(definition) else {
            let compiled = spawn_blocking(compile).await;
            return compiled.map_err(|_| interrupted())?.map_err(invalid);
        };
        if !self.allows_functions {
            let reason = "JavaScript and SQL are disabled, because the proxy has `enableFlowFunctions=false`";
            return Err(invalid_field(definition, &field, reason));
        }
        let compiled = tokio::time::timeout(TIMEOUT, self.spawn(compile).await?).await;
        let too_slow = |_| {
            let reason = format!(
                "the functions of this flow did not load within {} seconds; remove slow code from their top level",
                TIMEOUT.as_secs()
            );
            invalid_field(definition, &field, reason)
        };
        compiled.map_err(too_slow)?.map_err(|_| interrupted())?.map_err(invalid)
    }

    /// Starts a detached thread, so that a function that never returns cannot delay the end of the process.
    async fn spawn(
        &self,
        compile: impl FnOnce() -> Result<Plan, DefinitionError> + Send + 'static,
    ) -> Result<oneshot::Receiver<Result<Plan, DefinitionError>>> {
        let permit = tokio::time::timeout(TIMEOUT, self.function_threads.clone().acquire_owned());
        let Ok(Ok(permit)) = permit.await else {
            return Err(Error::unavailable(
                "the proxy is busy loading other functions; try again later",
            ));
        };
        let (sender, receiver) = oneshot::channel();
        let thread = std::thread::Builder::new().name("flow-compiler".to_owned());
        let started = thread.spawn(move || {
            // The request may have ended in the meantime.
            let _ = sender.send(compile());
            drop(permit);
        });
        started.map_err(|error| Error::unavailable(format!("cannot start a thread: {error}")))?;
        Ok(receiver)
    }
}

fn interrupted() -> Error {
    Error::unavailable("compiling the flow was interrupted; the proxy's log has the cause")
}

/// Compiles a target of a flow. `completed` is the same target with the values of its API destination.
pub(crate) fn compile_target(
    connectors: &'static [Connector],
    flow: &str,
    target: &Target,
    completed: Option<Target>,
) -> Result<CompiledTarget, Invalid> {
    // Sinks know a target by its rule, so the flow takes the place of one.
    let rule: Rule = serde_json::from_value(serde_json::json!({"bus": "flows", "name": flow}))
        .map_err(|error| Invalid::new("name", error))?;
    let compiled = CompiledTarget::new(connectors, &rule, target.clone())?;
    match completed {
        Some(completed) => CompiledTarget::compile(compiled.connector, &rule, completed),
        None => Ok(compiled),
    }
}
