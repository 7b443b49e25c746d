//! A producer's batch becomes the body of a record, and that record opens to its messages.

use std::io::Write as _;
use std::net::SocketAddr;

use bytes::Bytes;
use lz4_flex::frame::{BlockMode, BlockSize, FrameEncoder, FrameInfo};
use protocol::kafka::batch::{self, Batch, Builder, Error, Record};
use protocol::kafka::codec::Codec;
use protocol::kafka::records::{key_text, to_message, to_record};
use protocol::kafka::stored_batch::{self, Head, Options, Prepared, prepare};
use protocol::message::BatchEntry;
use protocol::record::{self, Record as Stored, body_crc, sys_flag};
use protocol::whole_batch::{self, Kind};
use protocol::{id, properties};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};

const OPTIONS: Options = Options { append_time_ms: None, bytes_max: 8 << 20, body_max: 4 << 20 };
const TIME_MS: i64 = 1_700_000_000_000;
const STORED_MS: i64 = 1_800_000_000_000;
const OFFSET: i64 = 100;
const POSITION: i64 = 0x12_fffe;

/// The positions of fields in a batch on the wire.
const ATTRIBUTES: usize = 21;
const MAX_TIME: usize = 35;
const PRODUCER: usize = 43;
const RECORDS: usize = 61;

/// The body for two records of producer 7 in its epoch 1, from sequence number 40 on.
const GOLDEN: &str = "00000056ffffffff025487ec330000000000010000018bcfe568000000018bcfe56805\
                      000000000000000700010000002800000002\
                      36000000046b31066f6e6504085441475308706169640672617702ff10000a020400070100";

fn golden() -> Bytes {
    [vec![0; 8], const_hex::decode(GOLDEN).unwrap()].concat().into()
}

fn host() -> SocketAddr {
    SocketAddr::from(([10, 0, 0, 2], 10911))
}

fn stored<'a>(body: &'a [u8], properties: &'a [u8], sys_flag: i32) -> Stored<'a> {
    Stored {
        body_crc: body_crc(body),
        queue_id: 3,
        flag: 0,
        queue_offset: OFFSET,
        physical_offset: POSITION,
        sys_flag,
        born_timestamp: TIME_MS,
        born_host: SocketAddr::from(([10, 0, 0, 1], 5000)),
        store_timestamp: STORED_MS,
        store_host: host(),
        reconsume_times: 0,
        prepared_transaction_offset: 0,
        body,
        topic: "orders",
        properties,
    }
}

fn encoded(record: &Stored<'_>) -> Vec<u8> {
    let mut bytes = Vec::new();
    record.encode_into(&mut bytes).unwrap();
    bytes
}

fn log_record(prepared: &Prepared, is_ordered: bool) -> Vec<u8> {
    let properties = stored_batch::properties(prepared.head.count);
    let record = stored(&prepared.body, properties.as_ref(), stored_batch::sys_flag(is_ordered));
    encoded(&Stored { flag: 4, ..record })
}

fn decoded(mut bytes: &[u8]) -> Vec<Stored<'_>> {
    let mut all = Vec::new();
    while !bytes.is_empty() {
        let (record, size) = Stored::decode(bytes).unwrap();
        record.check_body().unwrap();
        all.push(record);
        bytes = &bytes[size..];
    }
    all
}

/// The batch that a Kafka consumer gets. Its checksum is verified.
fn fetched(body: &[u8]) -> Batch {
    let mut bytes = Vec::new();
    let rest = stored_batch::put_head(&mut bytes, 0, body).unwrap();
    bytes.extend_from_slice(&body[rest]);

    let mut bytes = Bytes::from(bytes);
    let batch = Batch::split(&mut bytes).unwrap().unwrap();
    assert!(bytes.is_empty() && batch.leader_epoch == -1);
    batch
}

fn records_of(batch: Batch) -> Vec<Record> {
    batch.records().unwrap().map(Result::unwrap).collect()
}

/// Corrects the length and the checksum of a batch.
fn sealed(mut whole: Vec<u8>) -> Bytes {
    let length = whole.len() as u32 - 12;
    whole[8..12].copy_from_slice(&length.to_be_bytes());
    let checksum = crc32c::crc32c(&whole[ATTRIBUTES..]);
    whole[17..ATTRIBUTES].copy_from_slice(&checksum.to_be_bytes());
    whole.into()
}

fn patched(whole: &[u8], at: usize, bytes: &[u8]) -> Bytes {
    let mut whole = whole.to_vec();
    whole[at..at + bytes.len()].copy_from_slice(bytes);
    sealed(whole)
}

fn with_records(whole: &[u8], codec: Codec, records: &[u8]) -> Bytes {
    patched(&[&whole[..RECORDS], records].concat(), ATTRIBUTES, &[0, codec as u8])
}

#[test]
fn the_golden_batch_is_stored_as_it_came_and_opens_to_known_messages() {
    let whole = golden();
    let prepared = prepare(&whole, OPTIONS).unwrap();
    assert_eq!(prepared.body.as_ptr_range(), whole[8..].as_ptr_range());
    let head = Head {
        count: 2,
        producer: 7,
        epoch: 1,
        base_sequence: 40,
        max_time_ms: TIME_MS + 5,
        codec: Codec::None,
        has_append_time: false,
        length: 90,
    };
    assert_eq!(prepared.head, head);
    assert_eq!(
        (prepared.min_time_ms, prepared.plain_bytes, prepared.largest_value),
        (TIME_MS, 37, 3)
    );

    let record = log_record(&prepared, false);
    assert_eq!((whole_batch::kind(&record), whole_batch::count(&record)), (Some(Kind::Kafka), 2));
    let batch = &decoded(&record)[0];
    assert_eq!((batch.sys_flag, batch.properties), (0x1_0080, &b"INNER_NUM\x012\x02"[..]));

    let opened = whole_batch::open(&record).unwrap();
    let first =
        b"KEYS\x01k1\x02TAGS\x01paid\x02KAFKA_HEADERS\x01[[1,\"raw\",{\"base64\":\"/w==\"}]]\x02\
                  KAFKA\x01v\x02UNIQ_KEY\x010A00000200002A9F000000000012FFFE\x02";
    let second =
        b"KEYS\x01base64:AAc=\x02KAFKA\x01n\x02UNIQ_KEY\x010A00000200002A9F000000000012FFFF\x02";
    let second = Stored {
        queue_offset: OFFSET + 1,
        physical_offset: POSITION + 1,
        born_timestamp: TIME_MS + 5,
        prepared_transaction_offset: record::BATCH_SHARE | record.len().div_ceil(2) as i64,
        ..stored(b"\x78\x9c\x03\0\0\0\0\x01", second, 0x301)
    };
    let first = Stored {
        prepared_transaction_offset: record::BATCH_SHARE | (record.len() / 2) as i64,
        ..stored(b"one", first, 0)
    };
    assert_eq!(decoded(&opened.bytes), [first, second]);
    let tags = Vec::from_iter(opened.messages.iter().map(|message| message.tags_code));
    assert_eq!(tags, [record::tags_code(b"paid"), 0]);
}

fn random_field(random: &mut StdRng) -> Option<Bytes> {
    const TEXTS: [&str; 14] = [
        "",
        "a",
        "b",
        "TAGS",
        "UNIQ_KEY",
        "Region",
        " a",
        "a b",
        "é\"",
        "\u{85}",
        "a\u{1}\n",
        "\0",
        "base64:AA==",
        "sha256:",
    ];
    Some(match random.random_range(0..100) {
        0..10 => return None,
        10 => vec![b'x'; random.random_range(8000..30_000)].into(),
        11..30 => (0..random.random_range(1..12)).map(|_| random.random::<u8>()).collect(),
        _ => Bytes::from(*TEXTS.choose(random).unwrap()),
    })
}

fn random_record(random: &mut StdRng, offset: i64) -> Record {
    let count = *[0, 1, 2, 3, 20].choose(random).unwrap();
    let header = |_| (random_field(random).unwrap_or_default(), random_field(random));
    let headers = (0..count).map(header).collect();
    let time_ms = *[-1, 0, 1, TIME_MS, TIME_MS + 9, 1 << 60].choose(random).unwrap();
    Record { offset, time_ms, key: random_field(random), value: random_field(random), headers }
}

#[test]
fn an_opened_message_equals_the_conversion_of_its_record() {
    let seed = std::env::var("SEED").map_or_else(|_| rand::random(), |it| it.parse().unwrap());
    println!("SEED={seed}");
    let mut random = StdRng::seed_from_u64(seed);

    for codec in Codec::ALL.into_iter().cycle().take(150) {
        let count = random.random_range(1..12);
        let records = Vec::from_iter((0..count).map(|offset| random_record(&mut random, offset)));
        let is_ordered = random.random();
        let whole = batch::encode(&records, codec).unwrap();
        let prepared = prepare(&whole, OPTIONS).unwrap();
        assert_eq!(prepared.body[..prepared.head.length], whole[8..]);
        assert_eq!(records_of(fetched(&prepared.body)), records);

        let in_log = log_record(&prepared, is_ordered);
        let opened = whole_batch::open(&in_log).unwrap();
        assert_eq!(opened.messages.len(), records.len());
        let shares = Vec::from_iter(decoded(&opened.bytes).iter().filter_map(Stored::batch_share));
        assert_eq!(
            (shares.len(), shares.iter().sum::<u64>()),
            (records.len(), in_log.len() as u64)
        );

        for ((record, place), share) in records.iter().zip(&opened.messages).zip(shares) {
            let position = POSITION + record.offset;
            let mut text = Vec::new();
            let message = to_message(record.clone(), is_ordered, &mut text);
            let id = id::encode_offset_id(host(), position);
            properties::append(&mut text, "UNIQ_KEY", id.as_bytes());
            let expected = Stored {
                queue_offset: OFFSET + record.offset,
                physical_offset: position,
                born_timestamp: if message.born_ms == 0 { STORED_MS } else { message.born_ms },
                prepared_transaction_offset: record::BATCH_SHARE | share.cast_signed(),
                ..stored(&message.body, &text, message.sys_flag)
            };
            assert_eq!(opened.bytes[place.range.clone()], encoded(&expected));

            let tag = properties::get_str(&text, "TAGS");
            let tags_code = tag.map_or(0, |tag| record::tags_code(tag.as_bytes()));
            assert_eq!(
                (place.queue_offset, place.position),
                (expected.queue_offset, position as u64)
            );
            assert_eq!(place.tags_code, tags_code);
            assert!(tag.is_none_or(|tag| stored_batch::may_have_tag(&prepared.body, tag)));
            if let Some(key) = record.key.as_deref().map(key_text) {
                let mut words = key.split(' ').chain([&*key]);
                assert!(words.all(|word| stored_batch::may_have_key(&prepared.body, word)));
            }

            let mut builder = Builder::new(0, 0);
            builder.push(0, &to_record(&expected, false).unwrap());
            let alone = batch::encode(std::slice::from_ref(record), Codec::None).unwrap();
            assert_eq!(builder.finish(1, Codec::None).unwrap(), alone);
        }
        assert!(!stored_batch::may_have_key(&prepared.body, "absent"));
        assert!(!stored_batch::may_have_tag(&prepared.body, "absent"));
    }
}

#[test]
fn an_irregular_batch_is_stored_in_its_regular_form() {
    let whole = golden();
    let first = &whole[RECORDS..RECORDS + 28];
    let with_second = |second: &[u8]| with_records(&whole, Codec::None, &[first, second].concat());
    for (case, sent) in [
        ("no maximum time", patched(&whole, MAX_TIME, &[0xff; 8])),
        ("an unknown attribute", patched(&whole, ATTRIBUTES, &[1, 0x40])),
        ("a repeated offset", with_second(b"\x10\x00\x0a\x00\x04\x00\x07\x01\x00")),
        ("a byte behind the headers", with_second(b"\x12\x00\x0a\x02\x04\x00\x07\x01\x00\x55")),
        ("null as -2", with_second(b"\x10\x00\x0a\x02\x04\x00\x07\x03\x00")),
        ("-1 headers", with_second(b"\x10\x00\x0a\x02\x04\x00\x07\x01\x01")),
        (
            "a length of six bytes",
            with_second(b"\x90\x80\x80\x80\x80\x00\x00\x0a\x02\x04\x00\x07\x01\x00"),
        ),
    ] {
        assert_eq!(prepare(&sent, OPTIONS).unwrap().body, whole[8..], "{case}");
    }
}

#[test]
fn a_malformed_batch_is_refused() {
    let whole = golden();
    let records = &whole[RECORDS..];
    let mut cases = vec![
        ("a control batch", patched(&whole, ATTRIBUTES, &[0, 0x20])),
        ("an unknown codec", patched(&whole, ATTRIBUTES, &[0, 5])),
        ("a wrong last offset", patched(&whole, ATTRIBUTES + 2, &[0, 0, 0, 2])),
        ("only a part of the header", whole.slice(..40)),
        ("no bytes", Bytes::new()),
    ];
    for codec in Codec::ALL {
        let compressed = |plain: &[u8]| codec.compress(plain.to_vec()).unwrap();
        let all = compressed(records);
        cases.extend([
            ("too few records", with_records(&whole, codec, &compressed(&records[..28]))),
            ("too many records", with_records(&whole, codec, &compressed(&records.repeat(2)))),
            ("a cut stream", with_records(&whole, codec, &all[..all.len() - 6])),
        ]);
    }

    for (case, sent) in cases {
        let error = prepare(&sent, OPTIONS).unwrap_err();
        assert!(!error.is_too_large(), "{case}: {error}");
        // A failure leaves nothing in the reused decoder.
        let zstd = Codec::Zstd.compress(records.to_vec()).unwrap();
        prepare(&with_records(&whole, Codec::Zstd, &zstd), OPTIONS).unwrap();
    }
}

#[test]
fn only_the_server_sets_an_append_time_and_messages_keep_their_own() {
    let times = |body: &[u8]| Vec::from_iter(records_of(fetched(body)).iter().map(|it| it.time_ms));

    let prepared = prepare(&golden(), Options { append_time_ms: Some(77), ..OPTIONS }).unwrap();
    assert!(prepared.head.has_append_time);
    assert_eq!(times(&prepared.body), [77, 77]);
    let opened = whole_batch::open(&log_record(&prepared, false)).unwrap();
    assert_eq!(decoded(&opened.bytes)[1].born_timestamp, TIME_MS + 5);

    let mut later = golden()[8..].to_vec();
    stored_batch::set_append_time(&mut later, 77);
    assert_eq!(later, prepared.body);

    let claimed = prepare(&patched(&golden(), ATTRIBUTES, &[0, 0x08]), OPTIONS).unwrap();
    assert!(!claimed.head.has_append_time);
    assert_eq!(times(&claimed.body), [TIME_MS + 5; 2]);
}

#[test]
fn a_transactional_batch_loses_its_attribute_and_its_producer() {
    let prepared = prepare(&patched(&golden(), ATTRIBUTES, &[0, 0x10]), OPTIONS).unwrap();
    assert_eq!(prepared.body, patched(&golden(), PRODUCER, &[0xff; 14])[8..]);
    assert_eq!(prepared.head.producer, -1);
}

#[test]
fn lz4_is_stored_only_in_the_form_that_the_java_client_reads() {
    let value = Bytes::from(b"0123456789".repeat(30_000));
    let records = [Record { value: Some(value), ..Record::default() }];
    let whole = batch::encode(&records, Codec::None).unwrap();
    let plain = &whole[RECORDS..];
    let sent = |info: FrameInfo| {
        let mut encoder = FrameEncoder::with_frame_info(info, Vec::new());
        encoder.write_all(plain).unwrap();
        with_records(&whole, Codec::Lz4, &encoder.finish().unwrap())
    };

    let small = || FrameInfo::new().block_size(BlockSize::Max64KB);
    let of_franz_go = sent(FrameInfo::new().block_size(BlockSize::Max4MB).content_checksum(true));
    let checked = sent(small().block_checksums(true).content_size(Some(plain.len() as u64)));
    for regular in [&of_franz_go, &checked] {
        assert_eq!(prepare(regular, OPTIONS).unwrap().body, regular[8..]);
    }

    let linked = prepare(&sent(small().block_mode(BlockMode::Linked)), OPTIONS).unwrap();
    assert_eq!(linked.body, batch::encode(&records, Codec::Lz4).unwrap()[8..]);

    // These are the checksums of the descriptor, of the content and of the last block.
    for (whole, at) in [
        (&of_franz_go, RECORDS + 6),
        (&of_franz_go, of_franz_go.len() - 1),
        (&checked, checked.len() - 5),
    ] {
        assert!(prepare(&patched(whole, at, &[!whole[at]]), OPTIONS).is_err(), "byte {at}");
    }
}

#[test]
fn a_body_has_at_least_one_byte_for_each_record() {
    let whole = batch::encode(&vec![Record::default(); 65_535], Codec::Zstd).unwrap();
    let prepared = prepare(&whole, OPTIONS).unwrap();
    assert!(prepared.head.length < 65_535 && prepared.body.len() == 65_535);
    assert_eq!(Head::of(&prepared.body), Some(prepared.head));
    assert_eq!(records_of(fetched(&prepared.body)).len(), 65_535);

    let record = log_record(&prepared, false);
    assert!(whole_batch::is_costly(&record));
    let last = whole_batch::open(&record).unwrap().messages.pop().unwrap();
    assert_eq!(last.position, POSITION as u64 + 65_534);
    assert!(last.position < POSITION as u64 + record.len() as u64);
}

#[test]
fn the_limits_count_what_a_batch_becomes() {
    let options = Options { bytes_max: 1 << 20, body_max: 50_000, ..OPTIONS };
    let valued = |bytes: usize| Record { value: Some(vec![7; bytes].into()), ..Record::default() };
    let headed = |count: usize| Record { headers: vec![(Bytes::new(), None); count], ..valued(1) };

    for (records, refusal) in [
        (vec![valued(50_000); 20], None),
        (vec![valued(50_000); 21], Some("after decompression")),
        (vec![valued(50_001)], Some("maxMessageSize")),
        (vec![valued(1); 14_000], None),
        (vec![valued(1); 15_000], Some("decompressed batch")),
        (vec![headed(3000)], None),
        (vec![headed(4000)], Some("maxMessageSize")),
        (vec![headed(3000); 30], Some("decompressed batch")),
        (vec![Record::default(); 65_536], Some("records in the batch")),
    ] {
        // The value 0 is no born time, and would make the properties longer.
        let records = Vec::from_iter(records.into_iter().map(|it| Record { time_ms: 1, ..it }));
        for codec in [Codec::None, Codec::Lz4, Codec::Zstd] {
            let error = prepare(&batch::encode(&records, codec).unwrap(), options).err();
            let is_expected = |error: &Error| {
                error.is_too_large() && refusal.is_some_and(|it| error.to_string().contains(it))
            };
            assert!(
                error.as_ref().map_or_else(|| refusal.is_none(), is_expected),
                "{refusal:?}: {error:?}"
            );
        }
    }
}

#[test]
fn a_small_body_that_expands_much_is_costly() {
    for (bytes, is_costly) in [(16 << 10, false), (2 << 20, true)] {
        let records = [Record { value: Some(vec![7; bytes].into()), ..Record::default() }];
        let whole = batch::encode(&records, Codec::None).unwrap();
        // A stream does not state its size.
        let streamed = zstd::stream::encode_all(&whole[RECORDS..], 3).unwrap();
        let encode = |codec| batch::encode(&records, codec).unwrap();

        for sent in
            [with_records(&whole, Codec::Zstd, &streamed), encode(Codec::Zstd), encode(Codec::Gzip)]
        {
            let record = log_record(&prepare(&sent, OPTIONS).unwrap(), false);
            assert_eq!(whole_batch::is_costly(&record), is_costly, "{bytes} bytes");
        }
    }
}

#[test]
fn the_messages_of_a_rocketmq_batch_keep_their_ids() {
    let mut body = Vec::new();
    for (text, properties) in
        [(b"a", &b"UNIQ_KEY\x01own\x02"[..]), (b"b", b"TAGS\x01t"), (b"c", b"")]
    {
        BatchEntry { flag: 5, body: text, properties }.encode_into(&mut body).unwrap();
    }
    let flags = sys_flag::INNER_BATCH | sys_flag::NEED_UNWRAP;
    let record = encoded(&stored(&body, b"INNER_NUM\x013\x02", flags));
    let describe = |bytes: &[u8]| {
        let describe = |it: &Stored<'_>| {
            let id = properties::get_str(it.properties, "UNIQ_KEY").unwrap();
            format!("{} +{} {id}", it.queue_offset, it.physical_offset - POSITION)
        };
        Vec::from_iter(decoded(bytes).iter().map(describe))
    };
    let batch_id = id::encode_offset_id(host(), POSITION);

    let opened = whole_batch::open(&record).unwrap();
    let expected = [
        "100 +0 own".to_owned(),
        format!("101 +1 {batch_id}-101"),
        format!("102 +2 {batch_id}-102"),
    ];
    assert_eq!(describe(&opened.bytes), expected);
    assert_eq!(opened.messages[1].tags_code, record::tags_code(b"t"));

    // A foreign broker knows only the position of the batch.
    let single = encoded(&Stored { queue_offset: 103, ..stored(b"d", b"UNIQ_KEY\x01d\x02", 0) });
    let pulled = whole_batch::open_from([&record[..], &single].concat().into(), 102).unwrap();
    assert_eq!(describe(&pulled), [format!("102 +0 {batch_id}-102"), "103 +0 d".to_owned()]);
    assert_eq!(whole_batch::open_all(single.clone().into()).unwrap(), single);
    assert!(whole_batch::open(&single).is_err());
}
