//! Damages seeds at random.

use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;

/// Bytes that mean something somewhere: ends of numbers, separators, brackets, quotes, escapes.
const TELLING: &[u8] = b"\0\x01\x02\x7f\x80\xff{}[]\":,\\'/ntru-+.eE0159= \n\r\t#!";
const WORDS: [&str; 14] = [
    "null",
    "true",
    "NaN",
    "1e400",
    "-0",
    "99999999999999999999",
    "\\ud83d",
    "\\ud83d\\ude00",
    "\\u0000",
    "\"\"",
    "{}",
    "[[[[",
    "{{",
    "Infinity",
];

pub(crate) fn mutate(random: &mut StdRng, corpus: &[Vec<u8>]) -> Vec<u8> {
    let mut bytes = corpus.choose(random).unwrap().clone();
    for _ in 0..random.random_range(1..=4) {
        let len = bytes.len();
        let at = random.random_range(0..=len);
        let end = random.random_range(at..=len.min(at + 64));
        match random.random_range(0..11) {
            _ if len == 0 => bytes.push(random.random()),
            0 => bytes[at.min(len - 1)] ^= 1 << random.random_range(0..8),
            1 => bytes[at.min(len - 1)] = random.random(),
            2 => bytes[at.min(len - 1)] = *TELLING.choose(random).unwrap(),
            3 => bytes.insert(at, *TELLING.choose(random).unwrap()),
            4 => drop(bytes.drain(at..end)),
            5 => bytes.truncate(at),
            6 => {
                let piece = bytes[at..end].to_vec();
                let to = random.random_range(0..=len);
                bytes.splice(to..to, piece);
            }
            7 => {
                let other = corpus.choose(random).unwrap();
                let from = random.random_range(0..=other.len());
                bytes.splice(at.., other[from..].iter().copied());
            }
            8 => {
                let word = WORDS.choose(random).unwrap();
                bytes.splice(at..end, word.bytes());
            }
            9 => {
                // A length that lies, by a little or by a lot.
                let sizes = [0, 1, 0x7f, 0xff, 0x7fff, 0xffff, 0x00ff_ffff, 0x7fff_ffff, u32::MAX];
                let lie = *sizes.choose(random).unwrap();
                let lie = lie.wrapping_add(random.random_range(0..3)).wrapping_sub(1).to_be_bytes();
                let width = *[1, 2, 4].choose(random).unwrap();
                let until = (at + width).min(len);
                bytes[at..until].copy_from_slice(&lie[4 - (until - at)..]);
            }
            _ => {
                let repeated = bytes[at..end.min(at + 8)].repeat(random.random_range(1..200));
                bytes.splice(at..at, repeated);
            }
        }
    }
    bytes
}
