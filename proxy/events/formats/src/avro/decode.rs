//! Writes an Avro value as JSON. A union cannot contain a union, so the depth of the JSON bounds the recursion.

use super::schema::{Field, Kind, Node, Schema};
use crate::input::{Damage, Input, item, utf8};
use crate::output::Output;

struct Writer<'s, 'a> {
    nodes: &'s [Node],
    input: Input<'a>,
    out: Output<'s>,
}

/// Fails unless the value has exactly these bytes.
pub(super) fn to_json(schema: &Schema, bytes: &[u8]) -> Result<String, String> {
    let mut writer = Writer { nodes: &schema.nodes, input: Input(bytes), out: Output::new(bytes) };
    let mut result = writer.value(schema.root);
    if result.is_ok() && !writer.input.0.is_empty() {
        result = Err("the body continues after the end of its value");
    }
    writer.out.finish(result)
}

/// The JSON of a value of the type `bytes` that has no length before it.
pub(super) fn raw_to_json(node: &Node, bytes: &[u8]) -> Result<String, String> {
    let mut writer = Writer { nodes: &[], input: Input(&[]), out: Output::new(bytes) };
    let result = writer.bytes(node, bytes);
    writer.out.finish(result)
}

impl<'a> Writer<'_, 'a> {
    fn value(&mut self, index: usize) -> Result<(), Damage> {
        let node = &self.nodes[index];
        let input = &mut self.input;
        let out = &mut self.out;
        match &node.kind {
            Kind::Null => out.literal(&"null"),
            Kind::Boolean => match input.array()? {
                [byte @ (0 | 1)] => out.literal(&(byte == 1)),
                _ => Err("a boolean is neither 0 nor 1"),
            },
            Kind::Int | Kind::Long => {
                let number = input.signed()?;
                if matches!(node.kind, Kind::Int) && i32::try_from(number).is_err() {
                    return Err("an int has more than 32 bits");
                }
                match node.logical.and_then(|it| it.of_integer(number)) {
                    Some(text) => out.string(&text),
                    None => out.literal(&number),
                }
            }
            Kind::Float => out.float(f32::from_le_bytes(input.array()?)),
            Kind::Double => out.float(f64::from_le_bytes(input.array()?)),
            Kind::String => {
                let text = utf8(self.delimited()?)?;
                self.out.string(text)
            }
            Kind::Bytes => self.delimited().and_then(|bytes| self.bytes(node, bytes)),
            Kind::Fixed(size) => input.take(*size).and_then(|bytes| self.bytes(node, bytes)),
            Kind::Enum(symbols) => {
                out.string(item(symbols, input.count()?).ok_or("an enum has no such symbol")?)
            }
            Kind::Union(branches) => {
                let branch = item(branches, input.count()?).ok_or("a union has no such branch")?;
                self.value(*branch)
            }
            Kind::Array(items) => self.blocks(*items, false),
            Kind::Map(values) => self.blocks(*values, true),
            Kind::Record(fields) => {
                out.open('{')?;
                for Field { name, kind, .. } in fields {
                    self.out.path.push(name);
                    self.out.key(name)?;
                    self.value(*kind)?;
                    self.out.path.pop();
                }
                self.out.close('}');
                Ok(())
            }
        }
    }

    fn delimited(&mut self) -> Result<&'a [u8], Damage> {
        let length = self.input.count()?;
        self.input.take(length)
    }

    fn bytes(&mut self, node: &Node, bytes: &[u8]) -> Result<(), Damage> {
        match node.logical {
            Some(logical) => self.out.literal(&logical.of_bytes(bytes)?),
            None => self.out.base64(bytes),
        }
    }

    fn blocks(&mut self, kind: usize, is_map: bool) -> Result<(), Damage> {
        self.out.open(if is_map { '{' } else { '[' })?;
        loop {
            let count = self.input.signed()?;
            if count == 0 {
                self.out.close(if is_map { '}' } else { ']' });
                return Ok(());
            }
            // A negative count is followed by the size of the block.
            if count < 0 {
                self.input.count()?;
            }
            // An item may have no bytes in the body, but it has some in the JSON.
            self.out.expect(count.unsigned_abs())?;
            for _ in 0..count.unsigned_abs() {
                if is_map {
                    let key = utf8(self.delimited()?)?;
                    self.out.key(key)?;
                }
                self.value(kind)?;
            }
        }
    }
}
