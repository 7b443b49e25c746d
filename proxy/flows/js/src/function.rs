//! Checks scripts and calls their functions.

use std::ffi::CStr;
use std::fmt;
use std::rc::Rc;
use std::sync::Arc;

use events::event::Event;

use crate::engine::{Engine, Slot, Type, Value};
use crate::error::{Error, ErrorKind, Failure, Thrown};
use crate::event::Input;
use crate::meter::Limits;
use crate::probe::RunningCall;
use crate::{builtins, reader, writer};

/// Limit (Flow functions): Size of a script.
pub const SOURCE_BYTES_MAX: usize = 256 << 10;
const MESSAGE_CHARS_MAX: usize = 1000;
/// The name of the user's script in stack traces.
const FILE: &CStr = c"<script>";
const NO_PROMISES: &str = "functions must be synchronous; remove `async`, `await` and `import()`";

/// The exports that a script must have.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// `export default (event) => ...`
    Map,
    /// `onEvent(event, key)` and, optionally, `onTimer(name, key)`.
    State,
}

/// Source code that compiles and has the required exports.
#[derive(Debug, Clone)]
pub struct Script {
    source: Arc<str>,
    kind: Kind,
    limits: Limits,
}

/// The key for which a stateful function is called.
#[derive(Debug, Clone, Copy)]
pub struct Key<'a> {
    pub name: &'a str,
    /// The state as JSON.
    pub state: Option<&'a [u8]>,
    /// The time of the event or timer. Delays of new timers count from it.
    pub time_ms: i64,
}

/// The effects of a stateful call, which the caller applies.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Outcome {
    pub events: Vec<Event>,
    /// The key's whole state after the call, as JSON.
    pub state: Option<Vec<u8>>,
    /// In the order of the calls.
    pub timers: Vec<TimerChange>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TimerChange {
    /// Replaces a timer of the same name.
    Set {
        name: String,
        at_ms: i64,
    },
    Clear {
        name: String,
    },
    ClearAll,
}

impl Script {
    /// Compiles the source, runs its top level within the limits, and checks its exports.
    pub fn compile(source: &str, kind: Kind, limits: Limits) -> Result<Self, Error> {
        if source.len() > SOURCE_BYTES_MAX {
            let message =
                format!("the script is longer than the limit of {SOURCE_BYTES_MAX} bytes");
            return Err(Error::new(ErrorKind::Script, message));
        }
        let script = Self { source: source.into(), kind, limits };
        let _running = RunningCall::start();
        script.start()?;
        Ok(script)
    }

    /// Creates a runtime in which the script is loaded.
    fn start(&self) -> Result<Rc<Engine>, Error> {
        let engine = Engine::new(self.limits);
        let engine = engine.ok_or_else(|| limit_error(ErrorKind::Memory, &self.limits))?;
        let loaded = self.load(&engine);
        conclude(&engine, loaded, ErrorKind::Script)?;
        Ok(engine)
    }

    fn load(&self, engine: &Engine) -> Result<(), Failure> {
        builtins::install(engine)?;
        engine.meter().start_timer();
        let exports =
            engine.import(&self.source, FILE)?.ok_or_else(|| Failure::script(NO_PROMISES))?;
        let keep = |slot, function: Value<'_>, example: &str| {
            if function.is_async_function() {
                return Err(Failure::script(NO_PROMISES));
            }
            if function.kind() != Type::Function {
                return Err(Failure::script(format!(
                    "the script must export a function: `{example}`"
                )));
            }
            engine.keep(slot, function);
            Ok(())
        };
        if self.kind == Kind::Map {
            return keep(Slot::Main, exports.get(c"default")?, "export default (event) => event");
        }
        keep(Slot::Main, exports.get(c"onEvent")?, "export function onEvent(event, key) {}")?;
        match exports.get(c"onTimer")? {
            absent if absent.kind() == Type::Undefined => Ok(()),
            on_timer => keep(Slot::OnTimer, on_timer, "export function onTimer(name, key) {}"),
        }
    }
}

/// Runs a script on one thread. The runtime is created at the first call, and replaced after a call exceeded a limit.
///
/// A returned event inherits each attribute that it does not set, including `id`. Without `data`, it keeps the
/// bytes of the input.
pub struct Function {
    script: Script,
    engine: Option<Rc<Engine>>,
}

impl Function {
    pub fn new(script: &Script) -> Self {
        Self { script: script.clone(), engine: None }
    }

    /// Calls the default export of a [`Kind::Map`] script.
    pub fn call(&mut self, event: &Event) -> Result<Vec<Event>, Error> {
        self.run(|engine| {
            let input = Input::new(engine, event)?;
            let returned = timed_call(&engine.kept(Slot::Main), [&input.object])?;
            if returned.kind() == Type::Undefined {
                // A forgotten `return` would otherwise drop every event.
                return Err(Failure::result(
                    "the function returned nothing; return an event, or null to drop the event",
                ));
            }
            input.results(&returned)
        })
    }

    /// Calls `onEvent` of a [`Kind::State`] script.
    pub fn on_event(&mut self, event: &Event, key: Key<'_>) -> Result<Outcome, Error> {
        self.run(|engine| {
            let input = Input::new(engine, event)?;
            let key = key_object(engine, key)?;
            let returned = timed_call(&engine.kept(Slot::Main), [&input.object, &key])?;
            outcome(input.results(&returned)?, &key)
        })
    }

    /// Calls `onTimer` of a [`Kind::State`] script. Returned events inherit from `base`.
    /// If the script has no `onTimer`, the state stays as it is.
    pub fn on_timer(&mut self, name: &str, base: &Event, key: Key<'_>) -> Result<Outcome, Error> {
        self.run(|engine| {
            let on_timer = engine.kept(Slot::OnTimer);
            if on_timer.kind() == Type::Undefined {
                return Ok(Outcome { state: key.state.map(Vec::from), ..Outcome::default() });
            }
            let key = key_object(engine, key)?;
            let returned = timed_call(&on_timer, [&engine.string(name)?, &key])?;
            outcome(Input::hidden(engine, base).results(&returned)?, &key)
        })
    }

    fn run<T>(&mut self, call: impl Fn(&Engine) -> Result<T, Failure>) -> Result<T, Error> {
        let _running = RunningCall::start();
        loop {
            let is_new = self.engine.is_none();
            let engine = self.engine.take().map_or_else(|| self.script.start(), Ok)?;
            engine.mark_stack();
            let result = conclude(&engine, call(&engine), ErrorKind::Thrown);
            match result.as_ref().map_err(|error| error.kind) {
                // Earlier calls may have filled the memory, which is not the fault of this event.
                Err(ErrorKind::Memory) if !is_new => continue,
                Err(ErrorKind::Time | ErrorKind::Memory | ErrorKind::Stack | ErrorKind::Script) => {
                }
                _ => self.engine = Some(engine),
            }
            return result;
        }
    }
}

impl fmt::Debug for Function {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Function").field("script", &self.script).finish_non_exhaustive()
    }
}

/// Reading the input is not timed. Converting the result can run getters, so it gets a time limit of its own.
fn timed_call<'a, const N: usize>(
    function: &Value<'a>,
    arguments: [&Value<'a>; N],
) -> Result<Value<'a>, Thrown> {
    let meter = function.engine().meter();
    meter.start_timer();
    let returned = function.call(arguments);
    meter.start_timer();
    returned
}

fn key_object<'a>(engine: &'a Engine, key: Key<'_>) -> Result<Value<'a>, Failure> {
    let invalid =
        || Failure::Refused(Error::new(ErrorKind::Input, "the key's state is not valid JSON"));
    let state = match key.state {
        Some(state) => {
            let text = std::str::from_utf8(state).map_err(|_| invalid())?;
            reader::read(engine, text)?.ok_or_else(invalid)?
        }
        None => engine.undefined(),
    };
    let name = engine.string(key.name)?;
    let time = engine.number(key.time_ms as f64);
    Ok(engine.kept(Slot::NewKey).call([&name, &time, &state])?)
}

fn outcome(events: Vec<Event>, key: &Value<'_>) -> Result<Outcome, Failure> {
    let engine = key.engine();
    let state = key.get(c"state")?;
    let state = match state.kind() {
        Type::Undefined | Type::Null => None,
        _ => Some(writer::write(&state, "key.state", engine.meter().limits.result_bytes)?),
    };
    let changes = engine.kept(Slot::TimersOfKey).call([key])?;
    let mut timers = Vec::new();
    for index in 0..changes.length()? {
        let change = changes.element(index)?;
        let name = change.get(c"name")?;
        let text = name.text()?.lossy().into_owned();
        timers.push(match (name.kind(), change.get(c"at")?.kind()) {
            (Type::Undefined, _) => TimerChange::ClearAll,
            (_, Type::Number(at_ms)) => TimerChange::Set { name: text, at_ms: at_ms as i64 },
            _ => TimerChange::Clear { name: text },
        });
    }
    if engine.kept(Slot::OnTimer).kind() == Type::Undefined
        && timers.iter().any(|change| matches!(change, TimerChange::Set { .. }))
    {
        return Err(Failure::result(
            "the function sets a timer, so the script must export `onTimer`",
        ));
    }
    Ok(Outcome { events, state, timers })
}

/// Ends a call. An exceeded limit overrides the result, because the script may have caught its error.
fn conclude<T>(engine: &Engine, result: Result<T, Failure>, thrown: ErrorKind) -> Result<T, Error> {
    let meter = engine.meter();
    let result = result.map_err(|failure| match failure {
        Failure::Thrown => exception(engine, thrown),
        Failure::Refused(error) => error,
    });
    meter.stop_timer();
    if let Some(kind) = meter.exceeded() {
        let (line, column) = result.err().map_or((None, None), |error| (error.line, error.column));
        return Err(Error { line, column, ..limit_error(kind, &meter.limits) });
    }
    if engine.has_jobs() {
        return Err(Error::new(ErrorKind::Script, NO_PROMISES));
    }
    result
}

fn exception(engine: &Engine, kind: ErrorKind) -> Error {
    let exception = engine.take_exception();
    let text = |value: &Value<'_>| -> Option<String> {
        Some(value.text().ok()?.lossy().chars().take(MESSAGE_CHARS_MAX).collect())
    };
    let stack = exception.get(c"stack").ok().and_then(|stack| text(&stack)).unwrap_or_default();
    let message = text(&exception).unwrap_or_else(|| "the function threw an exception".into());
    let error = if message.ends_with("Maximum call stack size exceeded") {
        limit_error(ErrorKind::Stack, &engine.meter().limits)
    } else if message.starts_with("ReferenceError: could not load module") {
        Error::new(kind, "scripts cannot import modules; copy the code into the script")
    } else {
        Error::new(kind, message)
    };
    // The innermost frame of the script looks like `at name (<script>:3:14)`.
    let position = stack.split_once("<script>:").map_or("", |(_, position)| position);
    let mut numbers = position.split([':', ')', '\n']).map(|number| number.parse().ok());
    Error { line: numbers.next().flatten(), column: numbers.next().flatten(), ..error }
}

fn limit_error(kind: ErrorKind, limits: &Limits) -> Error {
    let message = match kind {
        ErrorKind::Time => format!(
            "the function used more than {} ms of CPU time; check it for an endless loop",
            limits.time.as_millis()
        ),
        ErrorKind::Stack => format!(
            "the function used more than {} KiB of stack; check it for endless recursion",
            limits.stack_bytes >> 10
        ),
        _ => format!(
            "the function used more than {} MiB of memory; make it hold less data at once",
            limits.memory_bytes >> 20
        ),
    };
    Error::new(kind, message)
}
