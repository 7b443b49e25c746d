//! Prepares a new runtime: runs `builtins.js`, and supplies the guards that it puts around built-in functions.
//!
//! QuickJS checks for an interrupt once in 10,000 calls and jumps, and most built-in functions never check.
//! A guard refuses a call that would take seconds, and counts the work of all others toward the time limit.
//!
//! The time limit is checked in three places: in QuickJS's interrupt handler, in the allocator, and in the
//! guards. After an upgrade of QuickJS, look in `quickjs.c` for new loops over `js_get_length64` that lack
//! `js_poll_interrupts`.

use crate::engine::{Call, Engine, Native, Slot, Type, Value};
use crate::error::Thrown;
use crate::{helpers, reader};

/// The size of an array element. A longer array than the memory limit allows consists mostly of holes.
const ELEMENT_BYTES: usize = 16;
/// Limit (Flow functions): Length of a text times the length of the string that is searched in it.
/// The limit is approximate.
///
/// A search in a string compares each position with the whole pattern in the worst case.
const COMPARISONS_MAX: usize = 1 << 30;

pub(crate) fn install(engine: &Engine) -> Result<(), Thrown> {
    let wrappers: [(&str, Native); 5] = [
        ("guardArray", |call| call.engine.function(guard_array, &call.argument(0))),
        ("guardConcat", |call| call.engine.function(guard_concat, &call.argument(0))),
        ("guardScan", |call| call.engine.function(guard_scan, &call.argument(0))),
        ("guardSearch", |call| call.engine.function(guard_search, &call.argument(0))),
        ("exactParse", |call| call.engine.function(exact_parse, &call.argument(0))),
    ];
    let natives = engine.object()?;
    for (name, native) in wrappers.into_iter().chain(helpers::ALL) {
        natives.define(name, engine.function(native, &engine.undefined())?)?;
    }
    let exports = engine.evaluate(include_str!("builtins.js"), c"<builtins>")?.call([&natives])?;
    engine.keep(Slot::ExactNumber, exports.get(c"exactNumber")?);
    engine.keep(Slot::RawJson, exports.get(c"rawJson")?);
    engine.keep(Slot::NewKey, exports.get(c"newKey")?);
    engine.keep(Slot::TimersOfKey, exports.get(c"timersOfKey")?);
    Ok(())
}

fn guard_array<'a>(call: &Call<'a>) -> Result<Value<'a>, Thrown> {
    count_elements(&call.this())?;
    call.forward()
}

fn guard_concat<'a>(call: &Call<'a>) -> Result<Value<'a>, Thrown> {
    for index in 0..call.argument_count() {
        let argument = call.argument(index);
        if argument.kind() == Type::Array {
            count_elements(&argument)?;
        }
    }
    guard_array(call)
}

fn count_elements(array: &Value<'_>) -> Result<(), Thrown> {
    let engine = array.engine();
    let length = array.length()?;
    let length_max = engine.meter().limits.memory_bytes / ELEMENT_BYTES;
    if length > length_max {
        return Err(engine
            .throw(&format!("the array has {length} elements, but the limit is {length_max}")));
    }
    engine.add_work(length)
}

/// Guards a function of a string or typed array, whose length the memory limit already bounds.
fn guard_scan<'a>(call: &Call<'a>) -> Result<Value<'a>, Thrown> {
    call.engine.add_work(call.this().length()?)?;
    call.forward()
}

fn guard_search<'a>(call: &Call<'a>) -> Result<Value<'a>, Thrown> {
    let text = call.this().length()?;
    let pattern = call.argument(0);
    let pattern = if pattern.kind() == Type::String { pattern.length()? } else { 1 };
    if text.saturating_sub(pattern).saturating_mul(pattern) > COMPARISONS_MAX {
        return Err(call.engine.throw(&format!(
            "cannot search {text} characters for a string of {pattern}; the limit for the product is {COMPARISONS_MAX}"
        )));
    }
    call.engine.add_work(text)?;
    call.forward()
}

/// `JSON.parse` with exact numbers. The original handles revivers and reports syntax errors.
fn exact_parse<'a>(call: &Call<'a>) -> Result<Value<'a>, Thrown> {
    let text = call.argument(0);
    if text.kind() == Type::String && call.argument(1).kind() != Type::Function {
        let text = text.text()?;
        call.engine.add_work(text.len())?;
        if let Ok(text) = std::str::from_utf8(&text)
            && let Some(value) = reader::read(call.engine, text)?
        {
            return Ok(value);
        }
    }
    call.forward()
}
