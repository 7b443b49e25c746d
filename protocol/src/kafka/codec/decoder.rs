//! Decompresses the records of a batch. Each thread keeps its buffer and its zstd context, because
//! creating them costs more than decompressing a usual batch.

use std::cell::Cell;
use std::io::Read;

use lz4_flex::block::{DecompressError, decompress_into};
use twox_hash::XxHash32;
use zstd::zstd_safe::{DCtx, InBuffer, OutBuffer, ResetDirective, get_error_name};

use crate::kafka::error::{Error, Result};

/// The framing of the Java library snappy-java: a magic number and two versions. Other clients
/// write one raw block.
pub(super) const XERIAL: &[u8; 16] = b"\x82SNAPPY\0\0\0\0\x01\0\0\0\x01";
const BUFFER_BYTES_MIN: usize = 64 << 10;
/// A thread keeps no larger buffer.
const KEPT_BYTES_MAX: usize = 1 << 20;
/// A zstd context reserves the window that a frame announces, but touches only as much of it as the
/// output has.
const KEPT_CONTEXT_BYTES_MAX: usize = 16 << 20;

thread_local! {
    static IDLE: Cell<Option<Decoder>> = const { Cell::new(None) };
}

#[derive(Default)]
pub(super) struct Decoder {
    out: Output,
    zstd: Option<DCtx<'static>>,
}

impl Decoder {
    /// The decoder of this thread, with an empty output that may grow to `limit` bytes.
    pub(super) fn take(limit: usize) -> Self {
        let mut decoder = IDLE.take().unwrap_or_default();
        decoder.out.length = 0;
        decoder.out.limit = limit;
        decoder
    }

    /// Keeps the decoder for the next batch, unless it has become large.
    pub(super) fn put_back(mut self) {
        if self.out.buffer.len() <= KEPT_BYTES_MAX {
            self.zstd.take_if(|context| context.sizeof() > KEPT_CONTEXT_BYTES_MAX);
            IDLE.set(Some(self));
        }
    }

    pub(super) fn output(&self) -> &[u8] {
        &self.out.buffer[..self.out.length]
    }

    pub(super) fn into_output(mut self) -> Vec<u8> {
        if self.out.buffer.len() > KEPT_BYTES_MAX {
            self.out.buffer.truncate(self.out.length);
            return self.out.buffer;
        }
        let output = self.output().to_vec();
        self.put_back();
        output
    }

    pub(super) fn read(&mut self, mut reader: impl Read) -> Result<()> {
        loop {
            match reader.read(self.out.room(1)).map_err(Error::new)? {
                0 => return Ok(()),
                written => self.out.advance(written)?,
            }
        }
    }

    pub(super) fn zstd(&mut self, bytes: &[u8]) -> Result<()> {
        let error = |code| Error::new(get_error_name(code));
        let context = self.zstd.get_or_insert_with(DCtx::create);
        context.reset(ResetDirective::SessionOnly).map_err(error)?;

        let mut input = InBuffer::around(bytes);
        loop {
            let room = self.out.room(1);
            let capacity = room.len();
            let mut output = OutBuffer::around(room);
            let missing = context.decompress_stream(&mut output, &mut input).map_err(error)?;
            let written = output.pos();
            self.out.advance(written)?;

            match (input.pos() == bytes.len(), missing) {
                (true, 0) => return Ok(()),
                (true, _) if written < capacity => return Err(Error::Malformed),
                _ => {}
            }
        }
    }

    pub(super) fn snappy(&mut self, bytes: &[u8]) -> Result<()> {
        if !bytes.starts_with(&XERIAL[..8]) {
            return self.snappy_block(bytes);
        }

        let mut rest = bytes.get(XERIAL.len()..).ok_or(Error::Malformed)?;
        while !rest.is_empty() {
            let length = u32::from_be_bytes(take_array(&mut rest)?) as usize;
            self.snappy_block(rest.split_off(..length).ok_or(Error::Malformed)?)?;
        }
        Ok(())
    }

    fn snappy_block(&mut self, block: &[u8]) -> Result<()> {
        /// Three bytes of Snappy produce at most 64.
        const RATIO_MAX: usize = 22;

        let length = snap::raw::decompress_len(block).map_err(Error::new)?;
        if length > self.out.allowed() {
            return Err(Error::TooLarge(self.out.limit));
        }
        if length > block.len() * RATIO_MAX {
            return Err(Error::Malformed);
        }

        let room = &mut self.out.room(length)[..length];
        snap::raw::Decoder::new().decompress(block, room).map_err(Error::new)?;
        self.out.advance(length)
    }

    /// Accepts only what Kafka's Java client reads: one frame with independent blocks.
    ///
    /// The frame decoder of `lz4_flex` clears a buffer of the announced block size, which is 4 MiB
    /// with franz-go.
    pub(super) fn lz4(&mut self, bytes: &[u8]) -> Result<()> {
        const MAGIC: [u8; 4] = [0x04, 0x22, 0x4d, 0x18];
        /// Version 1, independent blocks, and no dictionary.
        const FIXED_FLAGS: u8 = 0x60;
        const BLOCK_CHECKSUMS: u8 = 0x10;
        const CONTENT_SIZE: u8 = 0x08;
        const CONTENT_CHECKSUM: u8 = 0x04;
        const IS_STORED: u32 = 1 << 31;

        let descriptor = bytes.strip_prefix(&MAGIC).ok_or(Error::Malformed)?;
        let mut rest = descriptor;
        let [flags, sizes] = take_array::<2>(&mut rest)?;
        ensure(flags & !(BLOCK_CHECKSUMS | CONTENT_SIZE | CONTENT_CHECKSUM) == FIXED_FLAGS)?;
        ensure(matches!(sizes, 0x40 | 0x50 | 0x60 | 0x70))?;
        let block_max = 1_usize << (8 + 2 * (sizes >> 4));
        let size = (flags & CONTENT_SIZE != 0).then(|| take_array::<8>(&mut rest)).transpose()?;
        let hash = XxHash32::oneshot(0, &descriptor[..descriptor.len() - rest.len()]);
        ensure(take_array(&mut rest)? == [(hash >> 8) as u8])?;

        loop {
            let word = u32::from_le_bytes(take_array(&mut rest)?);
            if word == 0 {
                break;
            }
            let length = (word & !IS_STORED) as usize;
            ensure((1..=block_max).contains(&length))?;
            let block = rest.split_off(..length).ok_or(Error::Malformed)?;
            if flags & BLOCK_CHECKSUMS != 0 {
                ensure(take_array(&mut rest)? == XxHash32::oneshot(0, block).to_le_bytes())?;
            }

            if word & IS_STORED == 0 {
                self.lz4_block(block, block_max)?;
            } else {
                self.out.room(length)[..length].copy_from_slice(block);
                self.out.advance(length)?;
            }
        }

        if flags & CONTENT_CHECKSUM != 0 {
            ensure(take_array(&mut rest)? == XxHash32::oneshot(0, self.output()).to_le_bytes())?;
        }
        let length = self.out.length as u64;
        ensure(rest.is_empty() && size.is_none_or(|size| u64::from_le_bytes(size) == length))
    }

    /// A block does not state its decompressed size, so the buffer grows until the block fits.
    fn lz4_block(&mut self, block: &[u8], block_max: usize) -> Result<()> {
        let mut wanted = block.len();
        loop {
            let room = self.out.room(wanted);
            let capacity = room.len().min(block_max);
            match decompress_into(block, &mut room[..capacity]) {
                Ok(written) => return self.out.advance(written),
                Err(DecompressError::OutputTooSmall { .. }) if capacity < block_max => {}
                Err(error) => return Err(Error::new(error)),
            }
            if capacity > self.out.allowed() {
                return Err(Error::TooLarge(self.out.limit));
            }
            wanted = capacity + 1;
        }
    }
}

#[derive(Default)]
struct Output {
    /// The bytes behind `length` are left from earlier batches.
    buffer: Vec<u8>,
    length: usize,
    limit: usize,
}

impl Output {
    /// The number of further bytes that the limit allows.
    fn allowed(&self) -> usize {
        self.limit - self.length
    }

    /// The unused part of the buffer, which has at least `wanted` bytes.
    fn room(&mut self, wanted: usize) -> &mut [u8] {
        let needed = self.length + wanted;
        if needed > self.buffer.len() {
            let doubled = (2 * self.buffer.len()).max(BUFFER_BYTES_MIN);
            let size = doubled.min(self.limit.saturating_add(1)).max(needed);
            self.buffer.reserve_exact(size - self.buffer.len());
            self.buffer.resize(size, 0);
        }
        &mut self.buffer[self.length..]
    }

    fn advance(&mut self, written: usize) -> Result<()> {
        if written > self.allowed() {
            return Err(Error::TooLarge(self.limit));
        }
        self.length += written;
        Ok(())
    }
}

fn take_array<const N: usize>(bytes: &mut &[u8]) -> Result<[u8; N]> {
    let (array, rest) = bytes.split_first_chunk().ok_or(Error::Malformed)?;
    *bytes = rest;
    Ok(*array)
}

fn ensure(is_valid: bool) -> Result<()> {
    if is_valid { Ok(()) } else { Err(Error::Malformed) }
}
