//! The texts of keys: their spellings, and the frames that carry them.

use ringfleet_abi::SetId;
use ringfleet_abi::hash::fnv1a64;
use ringfleet_proto::control::{KEY_TEXT_BYTES_MAX, KeyType};
use ringfleet_proto::dictionary::{Dictionary, texts};
use ringfleet_proto::wire::PROTOCOL_MAX;
use ringfleet_proto::wire::key_texts::{Lookup, Refusal, Request, Response};

use crate::{bounded, feed, fuzz};

#[test]
fn spellings_of_keys() {
    let uuid = "123E4567-e89b-12d3-a456-426614174000";
    let seeds = [uuid, &format!("{{{uuid}}}"), &uuid.replace('-', ""), "0x00000000000000ab", &"é".repeat(128)]
        .map(|text| text.as_bytes().to_vec());
    fuzz!(|plan| {
        let text = String::from_utf8_lossy(&feed(&seeds, plan)).into_owned();
        for key_type in [KeyType::Text, KeyType::Uuid] {
            let Ok(read) = key_type.read(text.as_str()) else { continue };
            assert!((1..=KEY_TEXT_BYTES_MAX).contains(&read.text.len()));
            assert_eq!(key_type.read(&*read.text).as_ref(), Ok(&read), "what is shown reaches the same actor");
        }
    });
}

#[test]
fn frames_of_key_texts() {
    let mut seeds = vec![
        Request::Name { id: 1, set: SetId(2), placement_index: 3, is_renewal: true, list: b"\x00a\x03Zo\xc3\xab" }
            .encode(),
        Request::Lookup { id: 1, set: SetId(2), keys: &[7; 16] }.encode(),
        Vec::new(),
        Vec::new(),
    ];
    Response::Named { id: 1, refused: vec![(0, Refusal::Collision), (3, Refusal::Full)] }.encode(&mut seeds[2]);
    Response::Texts { id: 1, found: vec![Lookup::Text("Zoë"), Lookup::Retry, Lookup::Unnamed] }.encode(&mut seeds[3]);
    for seed in &seeds {
        assert!(Request::decode(4, seed).is_err() || Response::decode(4, seed).is_err());
    }
    fuzz!(|plan| {
        let bytes = feed(&seeds, plan);
        if let Ok(Some(request)) = bounded(&bytes, 0, || Request::decode(PROTOCOL_MAX, &bytes)) {
            assert_eq!(Request::decode(PROTOCOL_MAX, &request.encode()), Ok(Some(request)));
            if let Request::Name { list, .. } = request {
                let dictionary = Dictionary::from_list(list.to_vec(), 0);
                assert!(texts(list).all(|text| dictionary.text(fnv1a64(text)) == Some(text)));
            }
        }
        if let Ok(Some(response)) = bounded(&bytes, 1, || Response::decode(PROTOCOL_MAX, &bytes)) {
            let mut written = Vec::new();
            response.encode(&mut written);
            assert_eq!(written[24..], bytes[24..]);
        }
    });
}
