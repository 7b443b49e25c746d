//! The faults. Each is told which broker is the master, happens, and is over when it returns.

use std::os::unix::fs::FileExt as _;
use std::process::Command;
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use integration_tests::ask;
use integration_tests::cluster::{Process, until};
use integration_tests::demo::{leading_controller, switch_master};
use integration_tests::wire::Wire;
use protocol::record::{Record, at};
use rustix::process::Signal;

use crate::faults::group::{DISK_SIZE, Group, Node};
use crate::faults::hosts::{self, run};

pub(crate) type Fault = fn(&mut Group, usize) -> Result<()>;

pub(crate) const ALL: [(&str, Fault); 23] = [
    ("killed", killed),
    ("hangs", hangs),
    ("switched", |group, _| switch_master(&group.controller_addresses())),
    ("ended", ended),
    ("ended-with-controller", ended_with_controller),
    ("cut", |group, master| cut(group, &[master], Lost::Both)),
    ("cut-outgoing", |group, master| cut(group, &[master], Lost::Outgoing)),
    ("cut-incoming", |group, master| cut(group, &[master], Lost::Incoming)),
    ("cut-with-follower", |group, master| cut(group, &[master, follower(master)], Lost::Both)),
    ("cut-from-followers", cut_from_followers),
    ("follower-unheard", follower_unheard),
    ("all-killed", all_killed),
    ("slow-follower", slow_follower),
    ("slow-disk", crate::faults::slow_disk::slow_disk),
    ("full-follower", full_follower),
    ("failed-disk", failed_disk),
    ("lost-disk", lost_disk),
    ("flipped-bits", |group, master| flip_bits(&group.brokers[follower(master)])),
    ("flipped-bits-at-master", |group, master| {
        flip_bits(&group.brokers[master]).and_then(|()| lost_disk(group, master))
    }),
    ("flipped-bits-read", flipped_bits_read),
    ("controllers-away", controllers_away),
    ("controller-killed", controller_killed),
    ("clocks-differ", crate::faults::clocks::differ),
];

fn follower(master: usize) -> usize {
    (master + 1) % 3
}

/// Lets a fault last: for `FERROMQ_FAULT_SECONDS`, or else for so many.
pub(crate) fn last(seconds: u64) {
    let given = std::env::var("FERROMQ_FAULT_SECONDS").ok().and_then(|text| text.parse().ok());
    sleep(Duration::from_secs(given.unwrap_or(seconds)));
}

/// Waits until the group takes messages without this broker.
fn goes_on_without(group: &Group, at: usize) -> Result<()> {
    group.without(at)?;
    until("a success", || {
        let mut wire = group.connect().ok()?;
        wire.stream.set_read_timeout(Some(Duration::from_secs(1))).ok()?;
        ask::send_one(&mut wire, "probe", 0).ok().map(drop)
    })
}

fn killed(group: &mut Group, master: usize) -> Result<()> {
    group.brokers[master].process.kill();
    goes_on_without(group, master)?;
    group.brokers[master].restart()
}

fn ended(group: &mut Group, master: usize) -> Result<()> {
    group.brokers[master].process.terminate()?;
    goes_on_without(group, master)?;
    // It would pass on for half a minute what the producer with the old route sends.
    last(2);
    group.brokers[master].restart()
}

/// The master is stopped while the controllers elect their leader, and must still hand over.
fn ended_with_controller(group: &mut Group, master: usize) -> Result<()> {
    let leader = leading_controller_of(group)?;
    group.controllers[leader].process.kill();
    let broker = &group.brokers[master].process;
    broker.terminate()?;
    broker.line(|line| line.contains("another broker is serving as the master").then_some(()))?;

    goes_on_without(group, master)?;
    last(2);
    group.controllers[leader].restart()?;
    group.brokers[master].restart()
}

fn leading_controller_of(group: &Group) -> Result<usize> {
    let leads = |node: &Node| leading_controller(&[node.address]).is_ok();
    until("a controller", || group.controllers.iter().position(leads))
}

fn hangs(group: &mut Group, master: usize) -> Result<()> {
    group.brokers[master].signal(Signal::STOP)?;
    let replaced = goes_on_without(group, master);
    last(1);
    group.brokers[master].signal(Signal::CONT).and(replaced)
}

/// Which packets of those who are cut off.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Lost {
    Outgoing,
    Incoming,
    Both,
}

/// Cuts brokers off from the others and from the controllers. Clients reach everybody.
fn cut(group: &Group, away: &[usize], lost: Lost) -> Result<()> {
    let inside: Vec<_> = away.iter().map(|at| group.brokers[*at].ip()).collect();
    let all = group.brokers.iter().chain(&group.controllers).map(Node::ip);
    let mut pairs = Vec::new();
    for other in all.filter(|ip| !inside.contains(ip)) {
        pairs.extend(inside.iter().filter(|_| lost != Lost::Incoming).map(|ip| (*ip, other)));
        pairs.extend(inside.iter().filter(|_| lost != Lost::Outgoing).map(|ip| (other, *ip)));
    }
    hosts::cut(&pairs, || {
        match away {
            [master] => goes_on_without(group, *master)?,
            // One replica alone takes nothing.
            _ => group.without(away[0])?,
        }
        last(0);
        Ok(())
    })
}

/// The master reaches the controllers, but no other broker.
fn cut_from_followers(group: &mut Group, master: usize) -> Result<()> {
    let own = group.brokers[master].ip();
    let others = group.brokers.iter().map(Node::ip).filter(|ip| *ip != own);
    let pairs: Vec<_> = others.flat_map(|ip| [(own, ip), (ip, own)]).collect();
    hosts::cut(&pairs, || goes_on_without(group, master))
}

/// The controllers do not hear one follower, and the other one dies.
fn follower_unheard(group: &mut Group, master: usize) -> Result<()> {
    let unheard = group.brokers[follower(master)].ip();
    let dies = follower(follower(master));
    let pairs: Vec<_> = group.controllers.iter().map(|it| (unheard, it.ip())).collect();
    hosts::cut(&pairs, || {
        group.agreed("a silent follower", |it| it.in_sync_replicas.iter().any(|it| !it.alive))?;
        killed(group, dies)
    })
}

fn all_killed(group: &mut Group, _: usize) -> Result<()> {
    group.brokers.iter().chain(&group.controllers).try_for_each(|it| it.signal(Signal::KILL))?;
    group.brokers.iter_mut().chain(&mut group.controllers).try_for_each(Node::restart)
}

/// Changes what every `fdatasync` of a broker does, until what is returned ends.
fn tamper(node: &Node, how: &str) -> Result<Process> {
    tamper_with(node, "fdatasync", how)
}

/// The same for a set of system calls, in the syntax of `strace`.
pub(crate) fn tamper_with(node: &Node, calls: &str, how: &str) -> Result<Process> {
    let mut command = Command::new("strace");
    command.args(["-f", "-o", "/dev/null", "-e", &format!("trace={calls}"), "-e"]);
    command.arg(format!("inject={calls}:{how}")).args(["-p", &node.process.id().to_string()]);
    let tracer = Process::start(command)?;
    tracer.line(|line| line.contains("attached").then_some(()))?;
    Ok(tracer)
}

fn slow_follower(group: &mut Group, master: usize) -> Result<()> {
    let mut tracer = tamper(&group.brokers[follower(master)], "delay_enter=500000")?;
    goes_on_without(group, follower(master))?;
    let before = group.agreed("a controller", |_| true)?.sync_state_set_epoch;
    last(3);
    let after = group.agreed("a controller", |_| true)?.sync_state_set_epoch;
    ensure!(before == after, "the slow follower does not stay out");
    tracer.terminate()?;
    tracer.ended().map(drop)
}

fn full_follower(group: &mut Group, master: usize) -> Result<()> {
    let disk = &group.brokers[follower(master)].disk;
    let resize = |size: &str| {
        run(&format!("mount --options-mode ignore -o remount,size={size} {}", disk.display()))
    };
    until("a full disk", || {
        let room = rustix::fs::statvfs(disk).ok()?;
        resize(&((room.f_blocks - room.f_bfree) * room.f_frsize).to_string()).ok()
    })?;
    // More than the files hold that it has made ahead.
    let mut wire = group.connect()?;
    for _ in 0..32 {
        wire.call(ask::plain_send("filler", 0, &vec![b'x'; 100_000]))?;
    }
    goes_on_without(group, follower(master))?;
    last(1);
    resize(DISK_SIZE)
}

fn failed_disk(group: &mut Group, master: usize) -> Result<()> {
    let _tracer = tamper(&group.brokers[master], "error=EIO")?;
    goes_on_without(group, master)?;
    group.brokers[master].restart()
}

fn lost_disk(group: &mut Group, master: usize) -> Result<()> {
    let node = &mut group.brokers[follower(master)];
    node.process.kill();
    std::fs::remove_dir_all(node.disk.join("store"))?;
    node.restart()
}

/// Flips a bit in each of some messages: in the body, its checksum, the size, the magic number or the position.
fn flip_bits(node: &Node) -> Result<()> {
    const FLIPS: usize = 20;
    let path = node.log_files()?.into_iter().next().context("there is no log")?;
    let log = std::fs::read(&path)?;
    let file = std::fs::File::options().write(true).open(&path)?;
    let mut position = 0;
    let mut flips = 0;
    while flips < FLIPS
        && let Ok((record, size)) = Record::decode(&log[position..])
    {
        if record.topic == crate::faults::round::OLD_TOPIC {
            let body = record.body.as_ptr().addr() - log[position..].as_ptr().addr();
            let fields = [body, at::BODY_CRC, at::TOTAL_SIZE, at::MAGIC, at::PHYSICAL_OFFSET];
            let byte = position + fields[flips % fields.len()] + rand::random_range(0..4);
            file.write_all_at(&[log[byte] ^ (1 << rand::random_range(0..8))], byte as u64)?;
            flips += 1;
        }
        position += size;
    }
    ensure!(flips == FLIPS, "the log has too few messages");
    Ok(())
}

/// A consumer comes to damaged messages before anybody else has noticed.
fn flipped_bits_read(group: &mut Group, master: usize) -> Result<()> {
    let consumed = ("readers".to_owned(), crate::faults::round::OLD_TOPIC.to_owned(), 0);
    let read = || {
        until("the old messages", || {
            let reply = group.connect().ok()?.call(ask::request(&ask::pull(&consumed, 0))).ok()?;
            (reply.code == 0).then_some(reply.body)
        })
    };
    let before = read()?;
    flip_bits(&group.brokers[master])?;
    ensure!(read()? == before, "a consumer got damaged messages");
    Ok(())
}

/// Fails if another master was elected while `fault` happened.
pub(crate) fn without_a_switch(
    group: &mut Group,
    fault: impl FnOnce(&mut Group) -> Result<()>,
) -> Result<()> {
    let before = group.agreed("a controller", |_| true)?.master_epoch;
    fault(group)?;
    group.master()?;
    ensure!(
        group.agreed("a controller", |_| true)?.master_epoch == before,
        "the master was replaced"
    );
    Ok(())
}

fn controllers_away(group: &mut Group, master: usize) -> Result<()> {
    without_a_switch(group, |group| {
        group.controllers.iter_mut().for_each(|node| node.process.kill());
        last(5);
        let mut wire = Wire::connect(group.brokers[master].address)?;
        let consumed = ("readers".to_owned(), "probe".to_owned(), 0);
        let offset = ask::send_one(&mut wire, "probe", 0)?.queue_offset;
        wire.ask(&ask::pull(&consumed, offset))?;
        wire.ask(&ask::update_offset(&consumed, offset))?;
        group.controllers.iter_mut().try_for_each(Node::restart)
    })
}

fn controller_killed(group: &mut Group, _: usize) -> Result<()> {
    without_a_switch(group, |group| {
        let at = leading_controller_of(group)?;
        group.controllers[at].process.kill();
        group.agreed("another controller", |_| true)?;
        group.controllers[at].restart()
    })
}
