//! The JSON reader: a serde deserializer over bytes that is as lenient as fastjson.

mod scalar;
mod scan;

use std::borrow::Cow;

use serde::de::{
    DeserializeOwned, DeserializeSeed, Deserializer, IntoDeserializer, MapAccess, SeqAccess,
    Visitor,
};
use serde::forward_to_deserialize_any;

use self::scalar::Scalar;
use self::scan::{Failed, Reader, Result1};
use super::{DEPTH_MAX, JsonError, MEMORY_PER_BYTE_MAX};

/// What a body may always ask for, however short it is.
const MEMORY_MIN: usize = 64 * 1024;

pub(super) fn read<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, JsonError> {
    let mut reader = Reader {
        input: bytes,
        at: 0,
        depth: 0,
        memory_left: bytes.len().saturating_mul(MEMORY_PER_BYTE_MAX).saturating_add(MEMORY_MIN),
    };
    reader.whole().map_err(|Failed(what)| JsonError { what: what.into_owned(), at: reader.at })
}

// Every type that is read compiles the generic functions again, so they call each method of a visitor in one place,
// and leave all other work to plain functions.
impl<'a> Reader<'a> {
    fn whole<T: DeserializeOwned>(&mut self) -> Result1<T> {
        match self.peek()? {
            None => return Failed::of("the input is empty"),
            Some(_) if self.null_ahead() => return Failed::of("the body cannot be null"),
            Some(_) => {}
        }
        let value = T::deserialize(&mut *self)?;
        match self.peek()? {
            None => Ok(value),
            Some(_) => Failed::of("unexpected data after the end of the value"),
        }
    }

    /// Hands an object to the visitor.
    fn object<'de, V: Visitor<'de>>(&mut self, visitor: V, counted: bool) -> Result1<V::Value> {
        let place = self.object_place()?;
        let mut inner = self.open(&place)?;
        let value = visitor.visit_map(Entries { reader: &mut inner, first: true, counted });
        self.close(&place, &mut inner, value.is_ok()).and(value)
    }

    fn object_place(&mut self) -> Result1<Place<'a>> {
        if self.peek()? == Some(b'{') {
            return Ok(Place::Here);
        }
        match self.scalar()? {
            Scalar::Null => Ok(Place::Nowhere),
            Scalar::Text(text) if text.trim().is_empty() => Ok(Place::Nowhere),
            Scalar::Text(text) if text.starts_with('{') => Ok(Place::Quoted(text)),
            _ => Failed::of("expected an object"),
        }
    }

    /// Returns a reader that stands behind the opening brace of an object.
    fn open<'p>(&self, place: &'p Place<'a>) -> Result1<Reader<'p>> {
        let mut inner = match place {
            Place::Here => Reader { ..*self },
            Place::Nowhere => Reader { input: b"{}", at: 0, depth: 0, ..*self },
            Place::Quoted(_) if self.depth == DEPTH_MAX => {
                return Failed::of("objects and lists are nested too deeply");
            }
            Place::Quoted(text) => {
                Reader { input: text.as_bytes(), at: 0, depth: self.depth + 1, ..*self }
            }
        };
        inner.enter()?;
        Ok(inner)
    }

    /// Continues behind an object that `inner` has read, or at the place of its error.
    fn close(&mut self, place: &Place<'_>, inner: &mut Reader<'_>, is_read: bool) -> Result1<()> {
        let left = if is_read { inner.leave(b'}') } else { Ok(()) };
        self.memory_left = inner.memory_left;
        match place {
            Place::Here => self.at = inner.at,
            Place::Quoted(_) if is_read && left.is_ok() && inner.peek()?.is_some() => {
                return Failed::of("unexpected data after the end of a quoted object");
            }
            Place::Quoted(_) | Place::Nowhere => {}
        }
        left
    }

    fn list<'de, V: Visitor<'de>>(&mut self, visitor: V) -> Result1<V::Value> {
        let is_here = self.open_list()?;
        let value = visitor.visit_seq(Elements { reader: self, first: true, is_here })?;
        if is_here {
            self.leave(b']')?;
        }
        Ok(value)
    }

    /// Steps into a list and returns true, or over a value that stands for an empty list.
    fn open_list(&mut self) -> Result1<bool> {
        if self.peek()? == Some(b'[') {
            return self.enter().map(|()| true);
        }
        match self.scalar()? {
            Scalar::Null => Ok(false),
            Scalar::Text(text) if text.trim().is_empty() => Ok(false),
            _ => Failed::of("expected a list"),
        }
    }
}

/// Where the text of an object is.
enum Place<'a> {
    Here,
    Quoted(Cow<'a, str>),
    /// A null or an empty string stands for an empty object.
    Nowhere,
}

/// What a value and a map's key have in common: asked for a type, they bend towards it.
macro_rules! scalars {
    ($($method:ident $visit:ident $type:ty),+ $(,)?) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result1<V::Value> {
            visitor.$visit(self.scalar()?.integer::<$type>()?)
        }
    )+};
    () => {
        scalars! {
            deserialize_i8 visit_i8 i8, deserialize_i16 visit_i16 i16,
            deserialize_i32 visit_i32 i32, deserialize_i64 visit_i64 i64,
            deserialize_u8 visit_u8 u8, deserialize_u16 visit_u16 u16,
            deserialize_u32 visit_u32 u32, deserialize_u64 visit_u64 u64,
        }

        fn deserialize_f64<V: Visitor<'de>>(self, visitor: V) -> Result1<V::Value> {
            visitor.visit_f64(self.scalar()?.float()?)
        }

        fn deserialize_f32<V: Visitor<'de>>(self, visitor: V) -> Result1<V::Value> {
            visitor.visit_f64(self.scalar()?.float()?)
        }

        fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result1<V::Value> {
            visitor.visit_bool(self.scalar()?.bool()?)
        }

        fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result1<V::Value> {
            match self.scalar()?.text() {
                Cow::Borrowed(text) => visitor.visit_str(text),
                Cow::Owned(text) => visitor.visit_string(text),
            }
        }

        fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result1<V::Value> {
            self.deserialize_str(visitor)
        }

        fn deserialize_char<V: Visitor<'de>>(self, visitor: V) -> Result1<V::Value> {
            self.deserialize_str(visitor)
        }

        fn deserialize_enum<V: Visitor<'de>>(
            self,
            _name: &'static str,
            variants: &'static [&'static str],
            visitor: V,
        ) -> Result1<V::Value> {
            visitor.visit_enum(self.scalar()?.variant(variants)?.into_deserializer())
        }

        fn deserialize_newtype_struct<V: Visitor<'de>>(
            self,
            _name: &'static str,
            visitor: V,
        ) -> Result1<V::Value> {
            visitor.visit_newtype_struct(self)
        }
    };
}

impl<'de> Deserializer<'de> for &mut Reader<'_> {
    type Error = Failed;

    scalars!();
    forward_to_deserialize_any! { i128 u128 bytes byte_buf unit unit_struct }

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result1<V::Value> {
        match self.peek()? {
            Some(b'{') => return self.object(visitor, true),
            Some(b'[') => return self.list(visitor),
            _ => {}
        }
        match self.scalar()? {
            Scalar::Null => visitor.visit_unit(),
            Scalar::Bool(value) => visitor.visit_bool(value),
            Scalar::Text(text) => visitor.visit_str(&text),
            Scalar::Number(text) => match text.parse() {
                Ok(value) => visitor.visit_i64(value),
                Err(_) => visitor.visit_f64(Scalar::Number(text).float()?),
            },
            Scalar::Nested(_) => Failed::of("unexpected object or list"),
        }
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result1<V::Value> {
        if self.peek()?.is_some() && self.null_ahead() {
            self.skip()?;
            return visitor.visit_none();
        }
        visitor.visit_some(self)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result1<V::Value> {
        self.list(visitor)
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, _: usize, visitor: V) -> Result1<V::Value> {
        self.list(visitor)
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        _length: usize,
        visitor: V,
    ) -> Result1<V::Value> {
        self.list(visitor)
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result1<V::Value> {
        self.object(visitor, true)
    }

    // A struct's fields are part of the element or entry that holds it, which was charged for.
    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        _fields: &'static [&'static str],
        visitor: V,
    ) -> Result1<V::Value> {
        self.object(visitor, false)
    }

    fn deserialize_identifier<V: Visitor<'de>>(self, visitor: V) -> Result1<V::Value> {
        self.deserialize_str(visitor)
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result1<V::Value> {
        self.skip()?;
        visitor.visit_unit()
    }
}

/// A map's key: may stand without quotes, and may be an object.
struct Key<'r, 'a>(&'r mut Reader<'a>);

impl<'a> Key<'_, 'a> {
    fn scalar(self) -> Result1<Scalar<'a>> {
        self.0.key()
    }
}

impl<'de> Deserializer<'de> for Key<'_, '_> {
    type Error = Failed;

    scalars!();
    forward_to_deserialize_any! {
        i128 u128 bytes byte_buf unit unit_struct seq tuple tuple_struct option ignored_any
    }

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result1<V::Value> {
        self.deserialize_str(visitor)
    }

    fn deserialize_identifier<V: Visitor<'de>>(self, visitor: V) -> Result1<V::Value> {
        self.deserialize_str(visitor)
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result1<V::Value> {
        self.0.object(visitor, true)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        _fields: &'static [&'static str],
        visitor: V,
    ) -> Result1<V::Value> {
        self.0.object(visitor, false)
    }
}

/// The entries of an object, less those whose value is null.
struct Entries<'r, 'a> {
    reader: &'r mut Reader<'a>,
    first: bool,
    counted: bool,
}

impl Entries<'_, '_> {
    /// Moves to the next key, if there is one.
    fn advance(&mut self, key_bytes: usize) -> Result1<bool> {
        while self.reader.another(&mut self.first, b'}')? {
            let start = self.reader.at;
            self.reader.skip_key()?;
            if self.reader.peek()?.is_some() && self.reader.null_ahead() {
                self.reader.skip()?;
                continue;
            }
            self.reader.at = start;
            return self.charge(key_bytes).map(|()| true);
        }
        Ok(false)
    }

    fn advance_to_value(&mut self, value_bytes: usize) -> Result1<()> {
        self.reader.expect(b':', "a colon is missing")?;
        self.charge(value_bytes)
    }

    fn charge(&mut self, bytes: usize) -> Result1<()> {
        if self.counted { self.reader.charge(bytes) } else { Ok(()) }
    }
}

impl<'de> MapAccess<'de> for Entries<'_, '_> {
    type Error = Failed;

    fn next_key_seed<K: DeserializeSeed<'de>>(&mut self, seed: K) -> Result1<Option<K::Value>> {
        if !self.advance(size_of::<K::Value>())? {
            return Ok(None);
        }
        seed.deserialize(Key(self.reader)).map(Some)
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result1<V::Value> {
        self.advance_to_value(size_of::<V::Value>())?;
        seed.deserialize(&mut *self.reader)
    }
}

/// The elements of a list, less those that are null.
struct Elements<'r, 'a> {
    reader: &'r mut Reader<'a>,
    first: bool,
    /// False for a value that stands for an empty list.
    is_here: bool,
}

impl Elements<'_, '_> {
    /// Moves to the next element, if there is one.
    fn advance(&mut self, element_bytes: usize) -> Result1<bool> {
        while self.is_here && self.reader.another(&mut self.first, b']')? {
            if !self.reader.null_ahead() {
                return self.reader.charge(element_bytes).map(|()| true);
            }
            self.reader.skip()?;
        }
        Ok(false)
    }
}

impl<'de> SeqAccess<'de> for Elements<'_, '_> {
    type Error = Failed;

    fn next_element_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result1<Option<T::Value>> {
        if !self.advance(size_of::<T::Value>())? {
            return Ok(None);
        }
        seed.deserialize(&mut *self.reader).map(Some)
    }
}
