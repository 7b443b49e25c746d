//! A safe interface to one QuickJS runtime and its values.
//!
//! It uses the C API directly, because the reader needs cached property names and the runtime needs its own heap.
//! All unsafe blocks rely on one invariant: a [`Value`] owns one reference to a value of the live runtime that it
//! borrows. The crate never passes a value to another engine.

#![expect(unsafe_code, reason = "QuickJS is a C library")]
#![expect(clippy::multiple_unsafe_ops_per_block, reason = "one invariant covers each block")]

use std::cell::{Cell, OnceCell, RefCell};
use std::ffi::{CStr, CString, c_int, c_void};
use std::mem::ManuallyDrop;
use std::ops::Deref;
use std::rc::Rc;
use std::{ptr, slice};

use rquickjs::qjs::{self, JSAtom, JSContext, JSValue, size_t};

use crate::error::Thrown;
use crate::heap::{self, Heap};
use crate::meter::{Limits, Meter};

const CACHED_NAMES: usize = 512;

/// A Rust function that scripts can call.
pub(crate) type Native = for<'a> fn(&Call<'a>) -> Result<Value<'a>, Thrown>;

pub(crate) struct Engine {
    context: Cell<*mut JSContext>,
    /// Recently used property names. Each entry owns a reference to its atom; atom 0 marks an empty entry.
    names: RefCell<Vec<(Box<[u8]>, JSAtom)>>,
    natives: RefCell<Vec<Native>>,
    kept: [OnceCell<JSValue>; Slot::OnTimer as usize + 1],
    heap: Heap,
}

/// The values that live as long as their engine.
#[derive(Clone, Copy)]
pub(crate) enum Slot {
    ExactNumber,
    RawJson,
    NewKey,
    TimersOfKey,
    Main,
    OnTimer,
}

impl Engine {
    /// Returns `None` if the memory limit is too small for an empty runtime.
    pub(crate) fn new(limits: Limits) -> Option<Rc<Self>> {
        let engine = Rc::new(Self {
            context: Cell::new(ptr::null_mut()),
            names: RefCell::new(vec![(Box::default(), 0); CACHED_NAMES]),
            natives: RefCell::default(),
            kept: Default::default(),
            heap: Heap::new(Meter::new(limits)),
        });
        let opaque = Rc::as_ptr(&engine).cast_mut().cast::<c_void>();
        let heap = ptr::from_ref(&engine.heap).cast_mut().cast::<c_void>();
        // SAFETY: The engine does not move, and the runtime is unreachable once the engine is dropped.
        unsafe {
            let runtime = qjs::JS_NewRuntime2(&heap::FUNCTIONS, heap);
            if runtime.is_null() {
                return None;
            }
            qjs::JS_SetMaxStackSize(runtime, limits.stack_bytes as size_t);
            qjs::JS_SetInterruptHandler(runtime, Some(interrupt), opaque);
            let context = qjs::JS_NewContext(runtime);
            if context.is_null() {
                return None;
            }
            qjs::JS_SetContextOpaque(context, opaque);
            engine.context.set(context);
        }
        Some(engine)
    }

    pub(crate) fn meter(&self) -> &Meter {
        &self.heap.meter
    }

    /// Makes the stack limit count from the caller's frame.
    pub(crate) fn mark_stack(&self) {
        // SAFETY: The context is live.
        unsafe { qjs::JS_UpdateStackTop(qjs::JS_GetRuntime(self.context.get())) };
    }

    /// Whether a script has started asynchronous work.
    pub(crate) fn has_jobs(&self) -> bool {
        // SAFETY: The context is live.
        unsafe { qjs::JS_IsJobPending(qjs::JS_GetRuntime(self.context.get())) }
    }

    pub(crate) fn keep(&self, slot: Slot, value: Value<'_>) {
        self.kept[slot as usize].get_or_init(|| value.into_raw());
    }

    /// Returns `undefined` for an empty slot.
    pub(crate) fn kept(&self, slot: Slot) -> Value<'_> {
        self.share(self.kept[slot as usize].get().copied().unwrap_or(qjs::JS_UNDEFINED))
    }

    /// Runs a script and returns the value of its last expression.
    pub(crate) fn evaluate(&self, source: &str, file: &CStr) -> Result<Value<'_>, Thrown> {
        self.eval(source, file, qjs::JS_EVAL_TYPE_GLOBAL | qjs::JS_EVAL_FLAG_STRICT)
    }

    /// Runs a module and returns its exports, or `None` if it awaits a promise.
    pub(crate) fn import(&self, source: &str, file: &CStr) -> Result<Option<Value<'_>>, Thrown> {
        let flags = qjs::JS_EVAL_TYPE_MODULE | qjs::JS_EVAL_FLAG_COMPILE_ONLY;
        let context = self.context.get();
        let module = self.eval(source, file, flags)?.into_raw();
        // SAFETY: `module` is a compiled module. The context keeps it alive after the evaluation consumed it.
        unsafe {
            let promise = self.checked(qjs::JS_EvalFunction(context, module))?;
            match qjs::JS_PromiseState(context, promise.raw) {
                qjs::JSPromiseStateEnum_JS_PROMISE_PENDING => Ok(None),
                qjs::JSPromiseStateEnum_JS_PROMISE_REJECTED => {
                    qjs::JS_Throw(context, qjs::JS_PromiseResult(context, promise.raw));
                    Err(Thrown)
                }
                _ => {
                    let module = qjs::JS_VALUE_GET_PTR(module).cast();
                    self.checked(qjs::JS_GetModuleNamespace(context, module)).map(Some)
                }
            }
        }
    }

    fn eval(&self, source: &str, file: &CStr, flags: u32) -> Result<Value<'_>, Thrown> {
        let terminated = [source.as_bytes(), b"\0"].concat();
        let text = terminated.as_ptr().cast();
        let length = source.len() as size_t;
        // SAFETY: The source is followed by the zero byte that QuickJS requires.
        self.checked(unsafe {
            qjs::JS_Eval(self.context.get(), text, length, file.as_ptr(), flags as c_int)
        })
    }

    /// Throws a `RangeError`.
    pub(crate) fn throw(&self, message: &str) -> Thrown {
        let message = CString::new(message.replace('\0', " ")).unwrap_or_default();
        // SAFETY: The format takes exactly one C string.
        unsafe { qjs::JS_ThrowRangeError(self.context.get(), c"%s".as_ptr(), message.as_ptr()) };
        Thrown
    }

    /// Counts the work of a native function, and throws an uncatchable error if a limit is exceeded.
    pub(crate) fn add_work(&self, units: usize) -> Result<(), Thrown> {
        self.meter().add_work(units);
        if self.meter().exceeded().is_none() || !self.meter().must_stop() {
            return Ok(());
        }
        self.throw("interrupted");
        let error = self.take_exception().into_raw();
        // SAFETY: `error` is an owned reference, which `JS_Throw` consumes.
        unsafe {
            qjs::JS_SetUncatchableError(self.context.get(), error);
            qjs::JS_Throw(self.context.get(), error);
        }
        Err(Thrown)
    }

    pub(crate) fn take_exception(&self) -> Value<'_> {
        // SAFETY: The context is live.
        let raw = unsafe { qjs::JS_GetException(self.context.get()) };
        self.own(if raw.tag == i64::from(qjs::JS_TAG_UNINITIALIZED) { qjs::JS_NULL } else { raw })
    }

    pub(crate) fn undefined(&self) -> Value<'_> {
        self.own(qjs::JS_UNDEFINED)
    }

    pub(crate) fn null(&self) -> Value<'_> {
        self.own(qjs::JS_NULL)
    }

    pub(crate) fn boolean(&self, value: bool) -> Value<'_> {
        self.own(if value { qjs::JS_TRUE } else { qjs::JS_FALSE })
    }

    pub(crate) fn number(&self, value: f64) -> Value<'_> {
        self.own(qjs::JS_NewFloat64(value))
    }

    pub(crate) fn big_int(&self, value: i64) -> Result<Value<'_>, Thrown> {
        // SAFETY: The context is live.
        self.checked(unsafe { qjs::JS_NewBigInt64(self.context.get(), value) })
    }

    /// Creates a string from UTF-8, which may contain unpaired surrogates.
    pub(crate) fn string(&self, text: impl AsRef<[u8]>) -> Result<Value<'_>, Thrown> {
        let text = text.as_ref();
        let context = self.context.get();
        // SAFETY: QuickJS copies exactly the bytes of the slice.
        self.checked(unsafe {
            qjs::JS_NewStringLen(context, text.as_ptr().cast(), text.len() as _)
        })
    }

    /// Creates a `Uint8Array`.
    pub(crate) fn bytes(&self, bytes: &[u8]) -> Result<Value<'_>, Thrown> {
        let context = self.context.get();
        // SAFETY: QuickJS copies exactly the bytes of the slice.
        self.checked(unsafe {
            qjs::JS_NewUint8ArrayCopy(context, bytes.as_ptr(), bytes.len() as _)
        })
    }

    pub(crate) fn object(&self) -> Result<Value<'_>, Thrown> {
        // SAFETY: The context is live.
        self.checked(unsafe { qjs::JS_NewObject(self.context.get()) })
    }

    pub(crate) fn array(&self) -> Result<Value<'_>, Thrown> {
        // SAFETY: The context is live.
        self.checked(unsafe { qjs::JS_NewArray(self.context.get()) })
    }

    /// Creates a function. `wrapped` is the function that [`Call::forward`] calls.
    pub(crate) fn function(
        &self,
        native: Native,
        wrapped: &Value<'_>,
    ) -> Result<Value<'_>, Thrown> {
        let index = self.natives.borrow().len() as c_int;
        self.natives.borrow_mut().push(native);
        let context = self.context.get();
        let mut data = wrapped.raw;
        // SAFETY: QuickJS takes its own reference to the one value in `data`.
        self.checked(unsafe {
            qjs::JS_NewCFunctionData(context, Some(call_native), 0, index, 1, &raw mut data)
        })
    }

    /// Returns an atom that is valid until the next call of this method.
    fn atom(&self, name: &[u8]) -> Result<JSAtom, Thrown> {
        let hash =
            name.iter().fold(0_usize, |hash, &byte| hash.wrapping_mul(31) ^ usize::from(byte));
        let mut names = self.names.borrow_mut();
        let entry = &mut names[hash % CACHED_NAMES];
        if entry.1 != 0 && *entry.0 == *name {
            return Ok(entry.1);
        }
        drop(names);
        // `JS_NewAtomLen` would confuse UTF-8 with an existing name in Latin-1.
        let text = self.string(name)?;
        // SAFETY: `text` is live.
        let atom = unsafe { qjs::JS_ValueToAtom(self.context.get(), text.raw) };
        if atom == 0 {
            return Err(Thrown);
        }
        let entry = &mut self.names.borrow_mut()[hash % CACHED_NAMES];
        let (_, evicted) = std::mem::replace(entry, (name.into(), atom));
        // SAFETY: The entry owned this reference. Freeing atom 0 has no effect.
        unsafe { qjs::JS_FreeAtom(self.context.get(), evicted) };
        Ok(atom)
    }

    fn own(&self, raw: JSValue) -> Value<'_> {
        Value { engine: self, raw }
    }

    fn share(&self, raw: JSValue) -> Value<'_> {
        // SAFETY: The callers hold a reference to `raw`.
        self.own(unsafe { qjs::JS_DupValue(self.context.get(), raw) })
    }

    fn checked(&self, raw: JSValue) -> Result<Value<'_>, Thrown> {
        if raw.tag == i64::from(qjs::JS_TAG_EXCEPTION) { Err(Thrown) } else { Ok(self.own(raw)) }
    }
}

pub(crate) struct Value<'a> {
    engine: &'a Engine,
    raw: JSValue,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Type {
    Undefined,
    Null,
    Boolean(bool),
    Number(f64),
    BigInt,
    String,
    Symbol,
    Function,
    Array,
    /// A `Uint8Array`.
    Bytes,
    Promise,
    /// A `Map` or a `Set`.
    Collection,
    Object,
}

impl<'a> Value<'a> {
    pub(crate) fn engine(&self) -> &'a Engine {
        self.engine
    }

    pub(crate) fn kind(&self) -> Type {
        let raw = self.raw;
        // SAFETY: The value is live, and each accessor matches the tag.
        unsafe {
            match qjs::JS_VALUE_GET_TAG(raw) {
                qjs::JS_TAG_NULL => Type::Null,
                qjs::JS_TAG_BOOL => Type::Boolean(qjs::JS_VALUE_GET_BOOL(raw)),
                qjs::JS_TAG_INT => Type::Number(qjs::JS_VALUE_GET_INT(raw).into()),
                qjs::JS_TAG_FLOAT64 => Type::Number(qjs::JS_VALUE_GET_FLOAT64(raw)),
                qjs::JS_TAG_BIG_INT | qjs::JS_TAG_SHORT_BIG_INT => Type::BigInt,
                qjs::JS_TAG_STRING | qjs::JS_TAG_STRING_ROPE => Type::String,
                qjs::JS_TAG_SYMBOL => Type::Symbol,
                qjs::JS_TAG_OBJECT if qjs::JS_IsArray(raw) => Type::Array,
                qjs::JS_TAG_OBJECT if qjs::JS_IsFunction(self.context(), raw) => Type::Function,
                qjs::JS_TAG_OBJECT if qjs::JS_IsPromise(raw) => Type::Promise,
                qjs::JS_TAG_OBJECT if qjs::JS_IsMap(raw) || qjs::JS_IsSet(raw) => Type::Collection,
                qjs::JS_TAG_OBJECT => match qjs::JS_GetTypedArrayType(raw).try_into() {
                    Ok(qjs::JSTypedArrayEnum_JS_TYPED_ARRAY_UINT8) => Type::Bytes,
                    _ => Type::Object,
                },
                _ => Type::Undefined,
            }
        }
    }

    pub(crate) fn is_async_function(&self) -> bool {
        // SAFETY: The value is live.
        unsafe { qjs::JS_IsAsyncFunction(self.raw) }
    }

    pub(crate) fn is_same(&self, other: &Value<'_>) -> bool {
        // SAFETY: Both values are live.
        unsafe { qjs::JS_IsSameValue(self.context(), self.raw, other.raw) }
    }

    pub(crate) fn has_class_of(&self, other: &Value<'_>) -> bool {
        // SAFETY: Both values are live.
        unsafe { qjs::JS_GetClassID(self.raw) == qjs::JS_GetClassID(other.raw) }
    }

    /// Converts the value to a string.
    pub(crate) fn text(&self) -> Result<Text<'a>, Thrown> {
        let mut length = 0;
        // SAFETY: The value is live.
        let start =
            unsafe { qjs::JS_ToCStringLen2(self.context(), &raw mut length, self.raw, false) };
        Text::new(self.engine, start.cast(), length as usize)
    }

    /// Copies the contents of a `Uint8Array`.
    pub(crate) fn to_bytes(&self) -> Result<Vec<u8>, Thrown> {
        let mut length = 0;
        // SAFETY: QuickJS returns null or `length` bytes, and no script runs while they are copied.
        unsafe {
            let start = qjs::JS_GetUint8Array(self.context(), &raw mut length, self.raw);
            if start.is_null() {
                return Err(Thrown);
            }
            Ok(slice::from_raw_parts(start, length as usize).to_vec())
        }
    }

    /// The property `length`.
    pub(crate) fn length(&self) -> Result<usize, Thrown> {
        let mut length = 0;
        // SAFETY: The value is live.
        succeeded(unsafe { qjs::JS_GetLength(self.context(), self.raw, &raw mut length) })?;
        Ok(length as usize)
    }

    pub(crate) fn get(&self, name: &CStr) -> Result<Self, Thrown> {
        // SAFETY: The value is live.
        self.engine
            .checked(unsafe { qjs::JS_GetPropertyStr(self.context(), self.raw, name.as_ptr()) })
    }

    pub(crate) fn element(&self, index: usize) -> Result<Self, Thrown> {
        // SAFETY: The value is live.
        self.engine
            .checked(unsafe { qjs::JS_GetPropertyInt64(self.context(), self.raw, index as i64) })
    }

    /// Adds a property to a new object. Unlike an assignment, this treats `__proto__` as an ordinary name.
    pub(crate) fn define(&self, name: impl AsRef<[u8]>, value: Self) -> Result<(), Thrown> {
        let atom = self.engine.atom(name.as_ref())?;
        let flags = qjs::JS_PROP_C_W_E as c_int;
        // SAFETY: No script runs, so the atom stays cached. The call consumes `value`.
        succeeded(unsafe {
            qjs::JS_DefinePropertyValue(self.context(), self.raw, atom, value.into_raw(), flags)
        })
    }

    pub(crate) fn define_element(&self, index: u32, value: Self) -> Result<(), Thrown> {
        let context = self.context();
        let flags = qjs::JS_PROP_C_W_E as c_int;
        // SAFETY: The call consumes `value`.
        succeeded(unsafe {
            qjs::JS_DefinePropertyValueUint32(context, self.raw, index, value.into_raw(), flags)
        })
    }

    /// The object's own enumerable properties, in order.
    pub(crate) fn properties(&self) -> Result<Properties<'_, 'a>, Thrown> {
        let mut table = ptr::null_mut();
        let mut count = 0;
        let flags = (qjs::JS_GPN_STRING_MASK | qjs::JS_GPN_ENUM_ONLY) as c_int;
        // SAFETY: The value is live.
        succeeded(unsafe {
            qjs::JS_GetOwnPropertyNames(
                self.context(),
                &raw mut table,
                &raw mut count,
                self.raw,
                flags,
            )
        })?;
        Ok(Properties { object: self, table, count, next: 0 })
    }

    pub(crate) fn call<const N: usize>(&self, arguments: [&Self; N]) -> Result<Self, Thrown> {
        self.call_on(&self.engine.undefined(), arguments)
    }

    pub(crate) fn call_on<const N: usize>(
        &self,
        this: &Self,
        arguments: [&Self; N],
    ) -> Result<Self, Thrown> {
        let mut arguments = arguments.map(|argument| argument.raw);
        // SAFETY: All values are live, and the call only borrows them.
        self.engine.checked(unsafe {
            qjs::JS_Call(self.context(), self.raw, this.raw, N as c_int, arguments.as_mut_ptr())
        })
    }

    fn context(&self) -> *mut JSContext {
        self.engine.context.get()
    }

    fn into_raw(self) -> JSValue {
        ManuallyDrop::new(self).raw
    }
}

impl Drop for Value<'_> {
    fn drop(&mut self) {
        // Only values with a negative tag count references.
        if self.raw.tag < 0 {
            // SAFETY: The value owns this reference.
            unsafe { qjs::JS_FreeValue(self.context(), self.raw) };
        }
    }
}

/// The bytes of a string in UTF-8. An unpaired surrogate is encoded like a character.
pub(crate) struct Text<'a> {
    engine: &'a Engine,
    start: *const u8,
    length: usize,
}

impl<'a> Text<'a> {
    fn new(engine: &'a Engine, start: *const u8, length: usize) -> Result<Self, Thrown> {
        if start.is_null() { Err(Thrown) } else { Ok(Self { engine, start, length }) }
    }

    pub(crate) fn lossy(&self) -> std::borrow::Cow<'_, str> {
        std::str::from_utf8(self).map_or_else(|_| String::from_utf8_lossy(self), Into::into)
    }
}

impl Deref for Text<'_> {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        // SAFETY: QuickJS keeps these bytes unchanged until they are freed.
        unsafe { slice::from_raw_parts(self.start, self.length) }
    }
}

impl Drop for Text<'_> {
    fn drop(&mut self) {
        // SAFETY: QuickJS returned this pointer as a C string.
        unsafe { qjs::JS_FreeCString(self.engine.context.get(), self.start.cast()) };
    }
}

pub(crate) struct Properties<'o, 'a> {
    object: &'o Value<'a>,
    table: *mut qjs::JSPropertyEnum,
    count: u32,
    next: u32,
}

impl<'a> Iterator for Properties<'_, 'a> {
    type Item = Result<(Text<'a>, Value<'a>), Thrown>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.next == self.count {
            return None;
        }
        let engine = self.object.engine;
        let context = self.object.context();
        let mut length = 0;
        // SAFETY: The table has `count` entries and owns their atoms.
        unsafe {
            let atom = (*self.table.add(self.next as usize)).atom;
            self.next += 1;
            let name = qjs::JS_AtomToCStringLen(context, &raw mut length, atom);
            Some(Text::new(engine, name.cast(), length as usize).and_then(|name| {
                Ok((name, engine.checked(qjs::JS_GetProperty(context, self.object.raw, atom))?))
            }))
        }
    }
}

impl Drop for Properties<'_, '_> {
    fn drop(&mut self) {
        // SAFETY: QuickJS allocated the table with this many entries.
        unsafe { qjs::JS_FreePropertyEnum(self.object.context(), self.table, self.count) };
    }
}

/// A call of a [`Native`] function.
pub(crate) struct Call<'a> {
    pub(crate) engine: &'a Engine,
    this: JSValue,
    arguments: &'a [JSValue],
    wrapped: JSValue,
}

impl<'a> Call<'a> {
    pub(crate) fn this(&self) -> Value<'a> {
        self.engine.share(self.this)
    }

    pub(crate) fn argument_count(&self) -> usize {
        self.arguments.len()
    }

    pub(crate) fn argument(&self, index: usize) -> Value<'a> {
        self.engine.share(self.arguments.get(index).copied().unwrap_or(qjs::JS_UNDEFINED))
    }

    /// Passes the call to the wrapped function.
    pub(crate) fn forward(&self) -> Result<Value<'a>, Thrown> {
        let count = self.arguments.len() as c_int;
        let arguments = self.arguments.as_ptr().cast_mut();
        // SAFETY: The values are live during the call, and `JS_Call` does not modify its arguments.
        self.engine.checked(unsafe {
            qjs::JS_Call(self.engine.context.get(), self.wrapped, self.this, count, arguments)
        })
    }
}

fn succeeded(status: c_int) -> Result<(), Thrown> {
    if status < 0 { Err(Thrown) } else { Ok(()) }
}

unsafe extern "C" fn interrupt(_: *mut JSContext, engine: *mut c_void) -> c_int {
    // SAFETY: The engine outlives its runtime.
    unsafe { &*engine.cast::<Engine>() }.meter().must_stop().into()
}

unsafe extern "C" fn call_native(
    context: *mut JSContext,
    this: JSValue,
    count: c_int,
    arguments: *mut JSValue,
    index: c_int,
    data: *mut JSValue,
) -> JSValue {
    // SAFETY: The context points to its engine. QuickJS passes `count` arguments and the function's one datum.
    let call = unsafe {
        Call {
            engine: &*qjs::JS_GetContextOpaque(context).cast::<Engine>(),
            this,
            arguments: if count > 0 {
                slice::from_raw_parts(arguments, count as usize)
            } else {
                &[]
            },
            wrapped: *data,
        }
    };
    let native = call.engine.natives.borrow()[index as usize];
    native(&call).map_or(qjs::JS_EXCEPTION, Value::into_raw)
}
