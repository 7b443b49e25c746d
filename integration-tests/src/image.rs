//! File systems in image files whose power can be cut: data that the kernel has not written to the image is lost.
//!
//! The images are in memory by default and are mounted in a private mount namespace, so nothing remains after the process ends.

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

use anyhow::{Context, Result, ensure};
use rustix::ioctl::{Opcode, Setter, ioctl, opcode};
use rustix::process::{Pid, Signal, kill_process};

use crate::cluster::{self, Process, until, until_ok};

/// Makes a program the first process of new network, mount and process namespaces, which end with its parent.
const UNSHARE: [&str; 7] =
    ["--pdeathsig", "KILL", "unshare", "-nmpf", "--mount-proc", "--kill-child", "--"];
/// Set for the program that runs in the namespaces.
const INSIDE: &str = "FERROMQ_POWER_INSIDE";
/// A new `tmpfs` for the images is mounted here, inside the mount namespace only.
const SCRATCH: &str = "/dev/shm";
/// An image is sparse. XFS needs at least 300 MiB.
const IMAGE_BYTES: u64 = 1 << 30;

/// `EXT4_IOC_SHUTDOWN`, which equals `XFS_IOC_GOINGDOWN`.
const SHUTDOWN: Opcode = opcode::read::<u32>(b'X', 125);
/// `EXT4_GOING_FLAGS_NOLOGFLUSH`: write neither data nor the journal.
const NO_LOG_FLUSH: u32 = 2;

/// Whether this process may mount images.
#[derive(Debug)]
pub enum Isolation {
    /// It runs in private namespaces, where every loopback port is free.
    Inside(Scratch),
    /// This command starts the same program in private namespaces. The caller adds the arguments.
    Outside(Command),
    /// The machine lacks a requirement; the text names it.
    Unavailable(String),
}

/// The folder for images. It exists only in a private mount namespace.
#[derive(Debug)]
pub struct Scratch(PathBuf);

/// Finds out where this process runs. Call it once.
pub fn isolate() -> Result<Isolation> {
    if std::env::var_os(INSIDE).is_some() && std::process::id() == 1 {
        run(Command::new("ip").args(["link", "set", "lo", "up"]))?;
        run(Command::new("mount").args(["-t", "tmpfs", "images", SCRATCH]))?;
        return Ok(Isolation::Inside(Scratch(SCRATCH.into())));
    }
    let probe = "ip link set lo up && losetup --find && mkfs.ext4 -V";
    if let Err(error) = run(Command::new("setpriv").args(UNSHARE).args(["sh", "-c", probe])) {
        let needs = "power cuts need root, loop devices, util-linux, iproute2 and e2fsprogs";
        return Ok(Isolation::Unavailable(format!("{needs} ({error:#})")));
    }
    let mut command = Command::new("setpriv");
    command.args(UNSHARE).arg(std::env::current_exe()?);
    command.env(INSIDE, "1").env("CARGO_BIN_EXE_ferromq", cluster::ferromq().get_program());
    Ok(Isolation::Outside(command))
}

/// The `main` function of a program that needs images: starts the program again in private namespaces, and calls `run`
/// there, which returns whether the test passed. `variables` are added to the environment.
#[expect(clippy::print_stdout, reason = "this is the output of the program")]
pub fn run_isolated(
    variables: &[(&str, &str)],
    run: impl FnOnce(&Scratch) -> Result<bool>,
) -> Result<ExitCode> {
    let passed = match isolate()? {
        Isolation::Inside(scratch) => run(&scratch)?,
        Isolation::Outside(mut again) => {
            again.envs(variables.iter().copied());
            again.args(std::env::args_os().skip(1)).status()?.success()
        }
        Isolation::Unavailable(reason) => {
            println!("skipped: {reason}");
            // The usual exit status of a skipped test.
            return Ok(ExitCode::from(77));
        }
    };
    Ok(if passed { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

impl Scratch {
    pub fn path(&self) -> &Path {
        &self.0
    }
}

/// The file systems that support the shutdown request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum FileSystem {
    Ext4,
    Xfs,
}

/// A mounted image. It is unmounted and deleted when dropped.
#[derive(Debug)]
pub struct Image {
    file: PathBuf,
    mount_point: PathBuf,
}

impl Image {
    pub fn create(scratch: &Scratch, name: &str, file_system: FileSystem) -> Result<Self> {
        Self::in_folder(scratch, &scratch.0, name, file_system, IMAGE_BYTES)
    }

    /// Like [`Image::create`], with a size, and with the image file in a folder that need not be in memory.
    pub fn in_folder(
        scratch: &Scratch,
        folder: &Path,
        name: &str,
        file_system: FileSystem,
        bytes: u64,
    ) -> Result<Self> {
        let mount_point = scratch.0.join(name);
        fs::create_dir(&mount_point)?;
        let image = Self { file: folder.canonicalize()?.join(format!("{name}.img")), mount_point };
        File::create_new(&image.file)?.set_len(bytes)?;
        let inodes = (bytes >> 17).max(8192).to_string();
        let (program, options): (_, &[&str]) = match file_system {
            FileSystem::Ext4 => ("mkfs.ext4", &["-J", "size=8", "-N", inodes.as_str()]),
            FileSystem::Xfs => ("mkfs.xfs", &[]),
        };
        run(Command::new(program).arg("-q").args(options).arg(&image.file))?;
        image.mount()?;
        Ok(image)
    }

    /// The root of the file system.
    pub fn path(&self) -> &Path {
        &self.mount_point
    }

    /// The share of the file system that is not available to users, as a broker counts it.
    pub fn used_ratio(&self) -> Result<f64> {
        let space = rustix::fs::statvfs(&self.mount_point)?;
        Ok(1.0 - space.f_bavail as f64 / space.f_blocks as f64)
    }

    /// Flushes the file system, and returns the number of bytes that its device has written.
    pub fn written_bytes(&self) -> Result<u64> {
        const SECTOR_BYTES: u64 = 512;
        const WRITTEN_SECTORS_FIELD: usize = 6;

        let folder = File::open(&self.mount_point)?;
        rustix::fs::syncfs(&folder)?;

        let counters = fs::read_to_string(device_folder(&folder)?.join("stat"))?;
        let sectors = counters.split_whitespace().nth(WRITTEN_SECTORS_FIELD);
        Ok(sectors.context("the device has no counters")?.parse::<u64>()? * SECTOR_BYTES)
    }

    /// Stops the file system without writing anything.
    ///
    /// [`freeze`] the processes that use it first, kill them afterwards, and then call [`Image::remount`].
    pub fn cut_power(&self) -> Result<()> {
        let folder = File::open(&self.mount_point)?;
        // The request stops whichever file system holds the descriptor.
        ensure_backed_by(&folder, &self.file)?;
        #[expect(unsafe_code, reason = "no safe wrapper exists for this request")]
        // SAFETY: ext4 and XFS read one `u32` through the pointer of this request, and write nothing.
        let request = unsafe { Setter::<SHUTDOWN, u32>::new(NO_LOG_FLUSH) };
        #[expect(unsafe_code, reason = "no safe wrapper exists for this request")]
        // SAFETY: the descriptor is open and belongs to an image with one of these two file systems.
        let outcome = unsafe { ioctl(&folder, request) };
        outcome.context("the file system refused the shutdown request")
    }

    /// Drops the page cache of the file system and replays its journal, as a boot does.
    pub fn remount(&self) -> Result<()> {
        retry(Command::new("umount").arg(&self.mount_point))?;
        self.mount()
    }

    fn mount(&self) -> Result<()> {
        retry(Command::new("mount").args(["-o", "loop"]).arg(&self.file).arg(&self.mount_point))
    }
}

impl Drop for Image {
    fn drop(&mut self) {
        // Whatever fails here is removed with the namespace.
        let _ = run(Command::new("umount").arg("--lazy").arg(&self.mount_point));
        let _ = fs::remove_file(&self.file);
        let _ = fs::remove_dir(&self.mount_point);
    }
}

/// Stops the processes at the same moment, and waits until none of their threads is inside a system call.
pub fn freeze(processes: &[&Process]) -> Result<()> {
    for process in processes {
        let pid = Pid::from_raw(process.id().cast_signed()).context("a process has no id")?;
        kill_process(pid, Signal::STOP)?;
    }
    let is_stopped = |thread: fs::DirEntry| {
        let status = fs::read_to_string(thread.path().join("status")).unwrap_or_default();
        status.contains("State:\tT") || status.contains("State:\tZ")
    };
    processes.iter().try_for_each(|process| {
        until("a process to stop", || {
            let threads = fs::read_dir(format!("/proc/{}/task", process.id())).ok()?;
            threads.flatten().all(is_stopped).then_some(())
        })
    })
}

/// Fails unless `folder` is on a loop device whose backing file is `image`.
fn ensure_backed_by(folder: &File, image: &Path) -> Result<()> {
    let device = device_folder(folder)?;
    let backing = fs::read_to_string(device.join("loop/backing_file"));
    ensure!(
        backing.is_ok_and(|backing| Path::new(backing.trim_end()) == image),
        "{} is not the loop device of {}",
        device.display(),
        image.display()
    );
    Ok(())
}

/// The kernel's description of the device that holds a file.
fn device_folder(file: &File) -> Result<PathBuf> {
    let device = file.metadata()?.dev();
    Ok(format!("/sys/dev/block/{}:{}", rustix::fs::major(device), rustix::fs::minor(device)).into())
}

/// Repeats a command until it succeeds: a mount point and its loop device stay busy for a moment after their last use.
fn retry(command: &mut Command) -> Result<()> {
    until_ok("a mount or unmount", || run(command))
}

fn run(command: &mut Command) -> Result<()> {
    let program = command.get_program().display().to_string();
    let output = command.output().with_context(|| format!("cannot start {program}"))?;
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{program} failed: {}", errors.trim());
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_folder_that_is_not_on_the_image_is_refused() {
        let folder = tempfile::tempdir().unwrap();
        let image = folder.path().join("disk.img");
        let error = ensure_backed_by(&File::open(folder.path()).unwrap(), &image).unwrap_err();
        assert!(error.to_string().contains("is not the loop device of"), "{error}");
    }
}
