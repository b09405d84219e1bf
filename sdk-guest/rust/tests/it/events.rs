//! The event decoder, against the table that all SDKs share.

use eigenshift_guest::alloy_primitives::hex;
use eigenshift_guest::alloy_sol_types::SolValue;
use eigenshift_guest::{B256, EventLog, keccak256, sol, testing};

sol! {
    struct Item { string name; uint16 count; }

    event Transfer(address indexed from, address indexed to, uint256 value);
    event Ping();
    event Memo(address indexed from, string text, uint64 amount);
    event Words(int24 indexed tick, bool flag, bytes4 tag, uint128 amount);
    event Batch(string indexed name, Item[] items, bytes[2] blobs);
    event Grid(uint16[2][][] rows);
}

mod erc721 {
    eigenshift_guest::sol! {
        event Transfer(address indexed from, address indexed to, uint256 indexed id);
    }
}

/// Reads the table's notation.
fn bytes(items: &str) -> Vec<u8> {
    let digits = |item: &str| match item.split_at(1) {
        ("=", rest) => rest.to_owned(),
        ("<", rest) => format!("{rest:0<64}"),
        _ => format!("{item:0>64}"),
    };
    hex::decode(items.split_whitespace().map(digits).collect::<String>()).unwrap()
}

fn encoded_fields(event: &str, log: &EventLog) -> Option<Vec<u8>> {
    match event {
        "erc20" => log.decode_lossy::<Transfer>().map(|e| (e.from, e.to, e.value).abi_encode_params()),
        "erc721" => log.decode_lossy::<erc721::Transfer>().map(|e| (e.from, e.to, e.id).abi_encode_params()),
        "ping" => log.decode_lossy::<Ping>().map(|_| Vec::new()),
        "memo" => log.decode_lossy::<Memo>().map(|e| (e.from, e.text, e.amount).abi_encode_params()),
        "words" => log.decode_lossy::<Words>().map(|e| (e.tick, e.flag, e.tag, e.amount).abi_encode_params()),
        "batch" => log.decode_lossy::<Batch>().map(|e| (e.name, e.items, e.blobs).abi_encode_params()),
        "grid" => log.decode_lossy::<Grid>().map(|e| (e.rows,).abi_encode_params()),
        _ => panic!("unknown event {event}"),
    }
}

#[test]
fn events_decode_as_in_the_other_languages() {
    let table: serde_json::Value = serde_json::from_str(include_str!("../../../testdata/events.json")).unwrap();
    for case in table["cases"].as_array().unwrap() {
        let text = |key: &str| case[key].as_str().unwrap();
        let mut log = testing::event(1, &Ping {});
        log.topics = bytes(text("topics")).chunks(32).map(B256::from_slice).collect();
        if !text("signature").is_empty() {
            log.topics.insert(0, keccak256(text("signature")));
        }
        log.data = bytes(text("data"));
        assert_eq!(encoded_fields(text("event"), &log), case["fields"].as_str().map(bytes), "{}", text("name"));
    }
}
