//! Generates the gRPC services, and embeds the web console.

use std::error::Error;
use std::io::Write as _;
use std::path::PathBuf;
use std::{env, fs};

use flate2::write::GzEncoder;
use flate2::{Compression, Crc};
use protox::prost::Message as _;

fn main() -> Result<(), Box<dyn Error>> {
    compile_services()?;
    compile_health()?;
    embed_console()
}

/// Generates only the server side. The messages are those of `protocol::grpc`.
fn compile_services() -> Result<(), Box<dyn Error>> {
    let include = "../protocol/proto";
    let files = [
        "apache/rocketmq/v2/definition.proto",
        "apache/rocketmq/v2/service.proto",
        "apache/rocketmq/v2/admin.proto",
    ];
    let mut descriptors = protox::compile(files, [include])?;
    // The crate `proxy-gateway` serves the messaging service without generated code.
    for file in &mut descriptors.file {
        file.service.retain(|service| service.name() == "Admin");
    }
    tonic_prost_build::configure()
        .build_client(false)
        .build_server(true)
        .build_transport(false)
        .codec_path("proxy_gateway::codec::Lean")
        .extern_path(".apache.rocketmq.v2", "::protocol::grpc")
        .compile_fds(descriptors)?;
    println!("cargo:rerun-if-changed={include}");
    Ok(())
}

/// Generates the messages and the server of `grpc.health.v1`, and its descriptors for reflection.
fn compile_health() -> Result<(), Box<dyn Error>> {
    let descriptors = protox::compile(["grpc/health/v1/health.proto"], ["proto"])?;
    let out = PathBuf::from(env::var("OUT_DIR")?);
    fs::write(out.join("health.bin"), descriptors.encode_to_vec())?;

    tonic_prost_build::configure()
        .build_client(false)
        .build_transport(false)
        .compile_fds(descriptors)?;
    println!("cargo:rerun-if-changed=proto");
    Ok(())
}

/// Compresses the console's files, and writes the table through which `console.rs` embeds them.
fn embed_console() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed=console/dist");
    let out = PathBuf::from(env::var("OUT_DIR")?);
    let mut rows = Vec::new();
    for entry in fs::read_dir("console/dist")? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        let content = fs::read(entry.path())?;
        let mut gzip = GzEncoder::new(Vec::new(), Compression::best());
        gzip.write_all(&content)?;
        fs::write(out.join(format!("{name}.gz")), gzip.finish()?)?;
        let mut crc = Crc::new();
        crc.update(&content);
        // The tag is weak, because the compressed and the plain answer share it.
        let tag = format!("W/\"{:08x}-{:x}\"", crc.sum(), content.len());
        rows.push(format!(
            "File {{ name: {name:?}, tag: {tag:?}, gzip: include_bytes!(\"{name}.gz\") }}"
        ));
    }
    rows.sort();
    Ok(fs::write(out.join("files.rs"), format!("&[{}]", rows.join(",\n")))?)
}
