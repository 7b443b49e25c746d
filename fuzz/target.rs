//! The libFuzzer entry point: runs the target that the binary is named after.
#![no_main]

mod targets;

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    let found = targets::all().find(|(name, _)| *name == env!("CARGO_BIN_NAME"));
    let (_, target) = found.expect("the binary has the name of a target");
    target(input);
});
