//! The seeds for RocketMQ's protocol, from the bytes that were recorded in `protocol/golden`.

use std::fs;
use std::path::PathBuf;

use integration_tests::cluster::workspace;
use protocol::frame::{Command, Encoding};
use protocol::record::Record;

/// One recorded frame.
struct Golden {
    name: String,
    bytes: Vec<u8>,
}

pub(crate) fn seeds(target: &str) -> Vec<Vec<u8>> {
    let body = |name: &str| vec![fs::read(folder().join("body").join(name)).unwrap()];
    let of = |code: &str| bodies(|name| name.starts_with(code));
    match target {
        "frame" => frames().into_iter().map(|golden| golden.bytes).collect(),
        "json_header" => headers(Encoding::Json),
        "binary_header" => headers(Encoding::Binary),
        "record" => records(),
        // The requests that RocketMQ refused before it read them have no batch as their body.
        "batch" => of("send_batch_message.request").into_iter().filter(|it| it != b"no").collect(),
        "properties" => {
            let properties = |bytes: Vec<u8>| Record::decode(&bytes).unwrap().0.properties.to_vec();
            records().into_iter().map(properties).collect()
        }
        "java_properties" => bodies(|name| name.contains("config.") && !name.contains("group")),
        "heartbeat" => of("heart_beat.request"),
        "topic_stats" => body("topic_stats.json"),
        "running_info" => body("running_info.json"),
        "groups" => body("groups.json"),
        "route" => [body("route_fastjson.json"), body("route_standard.json")].concat(),
        "registration" => body("register.json"),
        "compressed_registration" => {
            let folded = body("register.zlib");
            let mut plain = Vec::new();
            let mut input = flate2::read::ZlibDecoder::new(&folded[0][..]);
            std::io::Read::read_to_end(&mut input, &mut plain).unwrap();
            vec![folded.concat(), plain]
        }
        "proxy_header" => {
            let address = |text: &str| text.parse().unwrap();
            let binary = |from, to| protocol::proxy_header::write(address(from), address(to));
            vec![
                b"PROXY TCP4 203.0.113.7 10.0.0.1 5000 10911\r\n".to_vec(),
                binary("203.0.113.7:5000", "10.0.0.1:10911"),
                [&binary("[::1]:1", "[::1]:2")[..], &[0, 0, 0, 9]].concat(),
            ]
        }
        other => panic!("{other} has no seeds"),
    }
}

fn headers(encoding: Encoding) -> Vec<Vec<u8>> {
    let frames = frames().into_iter().map(|golden| golden.bytes);
    let form = u8::from(encoding == Encoding::Binary);
    let header = |frame: Vec<u8>| {
        let len = u32::from_be_bytes([0, frame[5], frame[6], frame[7]]) as usize;
        frame[8..8 + len].to_vec()
    };
    frames.filter(|frame| frame[4] == form).map(header).collect()
}

fn bodies(wanted: impl Fn(&str) -> bool) -> Vec<Vec<u8>> {
    let frames = frames().into_iter().filter(|golden| wanted(&golden.name));
    let body = |mut bytes: Vec<u8>| Command::decode(&mut bytes).unwrap().body.to_vec();
    frames.map(|golden| body(golden.bytes)).filter(|body| !body.is_empty()).collect()
}

fn records() -> Vec<Vec<u8>> {
    let mut records = Vec::new();
    for body in bodies(|name| name.starts_with("pull_message.answer") || name.starts_with("view_"))
    {
        let mut rest = &body[..];
        while let Ok((_, size)) = Record::decode(rest) {
            records.push(rest[..size].to_vec());
            rest = &rest[size..];
        }
    }
    records
}

fn folder() -> PathBuf {
    workspace().join("protocol/golden")
}

/// The frames in the order of their names, so that a run can be repeated.
fn frames() -> Vec<Golden> {
    let mut frames = Vec::new();
    for entry in fs::read_dir(folder()).unwrap() {
        let path = entry.unwrap().path();
        let file_name = path.file_name().unwrap().to_str().unwrap();
        let Some(name) = file_name.strip_suffix(".hex") else { continue };
        let text = fs::read_to_string(&path).unwrap();
        let digits: String = text.lines().filter(|line| !line.starts_with('#')).collect();
        frames.push(Golden { name: name.to_owned(), bytes: crate::hex(&digits) });
    }
    frames.sort_by(|a, b| a.name.cmp(&b.name));
    frames
}
