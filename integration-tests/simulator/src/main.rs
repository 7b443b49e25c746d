//! The program `simulator`.

#[cfg(all(target_os = "linux", target_env = "gnu"))]
fn main() -> anyhow::Result<std::process::ExitCode> {
    simulator::run(&clap::Parser::parse())
}

#[cfg(not(all(target_os = "linux", target_env = "gnu")))]
fn main() -> anyhow::Result<()> {
    anyhow::bail!("the simulator needs Linux and glibc")
}
