//! Requests, latency and memory with an S3 server to which each request takes 30 ms.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Result, ensure};
use integration_tests::ask;
use integration_tests::cluster::status_bytes;
use integration_tests::s3::S3;
use integration_tests::wire::Wire;
use protocol::header::pull::PullMessage;
use remoting::clock;

use crate::tiering::{BODY, MIB, Ours, QUEUES, call_all, fill, read, row, status};

const REQUEST: Duration = Duration::from_millis(30);
const PIECE_MIB: f64 = 8.0;
/// The default of the cache, and what a broker may take beside it.
const CACHE_MIB: u64 = 256;
const BESIDE_MIB: u64 = 64;
/// After this, the cache has expired and idle threads have ended.
const REST: Duration = Duration::from_secs(20);

/// One topic, in one log file if it has up to 1 GiB, whose queues are read side by side.
pub(crate) fn measure(messages: usize) -> Result<()> {
    let home = tempfile::tempdir()?;
    let s3 = S3::start(home.path())?;
    s3.delay(REQUEST);
    let file_bytes = (messages * BODY.len()).min(1 << 30);
    let ours = start(&s3, file_bytes, &[])?;
    let broker = ours.server.broker;
    let process = ours.server.process.id();
    let idle = anonymous_mib(process)?;
    // A record is up to a third larger than its body.
    let messages = messages * 3 / 4;
    fill(broker, "old", messages)?;
    let filled = anonymous_mib(process)?;
    let (peak, ()) = peak_mib(process, || ours.move_away())?;
    let grown = peak.saturating_sub(filled);
    row("memory while uploading", &format!("≤ +{BESIDE_MIB} MiB"), &format!("+{grown} MiB"));
    let objects = status(&mut Wire::connect(broker)?, "tieredStoreObjects")?;
    let per_gib = s3.requests().puts as f64 / (ours.bytes("upload")? / MIB / 1024.0);
    row("PUTs and POSTs a GiB", "≤ 135", &format!("{per_gib:.0}"));

    let mut wire = Wire::connect(broker)?;
    let started = clock::instant();
    wire.ask(&PullMessage::everything("readers", "old", 0, 0, 1))?;
    let first = format!("{:.0?}, {} requests", started.elapsed(), s3.requests().gets);
    row("the first old message", "≤ 250 ms, ≤ 4 requests", &first);

    let started = clock::instant();
    let (peak, bytes) = peak_mib(process, || side_by_side(&ours, 0, messages))?;
    let mib = bytes as f64 / MIB;
    let speed = mib / started.elapsed().as_secs_f64();
    row("reading 8 queues side by side", "≥ 50 MiB/s", &format!("{speed:.0} MiB/s"));
    let bound = 4.0 + 1.1 * objects as f64 * (mib / objects as f64 / PIECE_MIB).ceil();
    row("GETs of that", &format!("≤ {bound:.0}"), &s3.requests().gets.to_string());
    let limit = CACHE_MIB + BESIDE_MIB;
    let grown = peak.saturating_sub(idle);
    row("memory of that, above idle", &format!("≤ +{limit} MiB"), &format!("+{grown} MiB"));
    drop((ours, s3));
    upload_small_messages(file_bytes)
}

/// A log file with as many messages as can be.
fn upload_small_messages(file_bytes: usize) -> Result<()> {
    let home = tempfile::tempdir()?;
    let s3 = S3::start(home.path())?;
    s3.delay(REQUEST);
    let ours = start(&s3, file_bytes, &[])?;
    let broker = ours.server.broker;
    let process = ours.server.process.id();
    let mut wire = Wire::connect(broker)?;
    wire.ask(&ask::topic("small", QUEUES))?;
    let round = file_bytes >> 14;
    let mut messages = 0;
    while status(&mut wire, "commitLogMaxOffset")? < file_bytes as u64 / 16 * 15 {
        call_all(broker, round, |number| ask::plain_send("small", number as i32 % QUEUES, b"x"))?;
        messages += round;
    }
    let filled = anonymous_mib(process)?;
    let (peak, ()) = peak_mib(process, || ours.move_away())?;
    let cpu = ours.uploaders_cpu()?.iter().sum::<f64>();
    let measured = format!("+{} MiB; {cpu:.1} s of CPU", peak.saturating_sub(filled));
    let what = format!("memory while uploading {messages} messages of one byte");
    row(&what, &format!("≤ +{BESIDE_MIB} MiB"), &measured);
    Ok(())
}

/// Sends, moves and reads back a few small log files at a time, and tells the memory of each sixth of the time: its
/// peak, and what is left after a rest.
pub(crate) fn soak(time: Duration) -> Result<()> {
    const FILE_BYTES: usize = 4 << 20;
    const MESSAGES: usize = 2 * FILE_BYTES / BODY.len();
    let home = tempfile::tempdir()?;
    let s3 = S3::start(home.path())?;
    let ours = start(&s3, FILE_BYTES, &[("readAheadCacheSizeThresholdRate", "0.125")])?;
    let broker = ours.server.broker;
    let started = clock::instant();
    let mut peaks = [0; 6];
    let mut rested = Vec::new();
    let mut from = 0;
    for (sixth, peak) in (1..).zip(&mut peaks) {
        while started.elapsed() < time * sixth / 6 {
            fill(broker, "old", MESSAGES)?;
            ours.move_away()?;
            side_by_side(&ours, from, MESSAGES)?;
            *peak = anonymous_mib(ours.server.process.id())?.max(*peak);
            from += MESSAGES as i64 / i64::from(QUEUES);
        }
        std::thread::sleep(REST);
        rested.push(anonymous_mib(ours.server.process.id())?);
    }
    let files = status(&mut Wire::connect(broker)?, "tieredStoreObjects")?;
    row(&format!("MiB of memory over {time:?}, {files} log files"), "flat", &format!("{peaks:?}"));
    row("the same after a rest", "flat", &format!("{rested:?}"));
    Ok(())
}

fn start(s3: &S3, file_bytes: usize, more: &[(&str, &str)]) -> Result<Ours> {
    let settings = [&s3.settings()[..], &[("fileReservedTime", "0")], more].concat();
    Ours::start_with(tempfile::tempdir()?, file_bytes, &settings)
}

/// Reads all queues from an offset on, each on a thread; the bytes.
fn side_by_side(ours: &Ours, from: i64, messages: usize) -> Result<usize> {
    let broker = ours.server.broker;
    let (found, bytes) = std::thread::scope(|scope| -> Result<_> {
        let reader = |id| scope.spawn(move || read(broker, "old", (id, from), || true));
        let readers: Vec<_> = (0..QUEUES).map(reader).collect();
        readers.into_iter().try_fold((0, 0), |(found, bytes), reader| {
            let more = reader.join().expect("a reader panics")?;
            Ok((found + more.0, bytes + more.1))
        })
    })?;
    ensure!(found == messages, "only {found} messages were read");
    Ok(bytes)
}

/// The most anonymous memory that a process has during some work.
fn peak_mib<T>(process: u32, work: impl FnOnce() -> Result<T>) -> Result<(u64, T)> {
    let runs = AtomicBool::new(true);
    std::thread::scope(|scope| {
        let sampler = scope.spawn(|| -> Result<u64> {
            let mut peak = anonymous_mib(process)?;
            while runs.load(Ordering::Relaxed) {
                peak = peak.max(anonymous_mib(process)?);
                std::thread::sleep(Duration::from_millis(10));
            }
            Ok(peak)
        });
        let done = work();
        runs.store(false, Ordering::Relaxed);
        Ok((sampler.join().expect("the sampler panics")?, done?))
    })
}

fn anonymous_mib(process: u32) -> Result<u64> {
    Ok(status_bytes(process, "RssAnon:")? >> 20)
}
