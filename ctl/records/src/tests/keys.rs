//! One rule for keys, at every entrance.

use ringfleet_abi::hash::fnv1a64;

use super::*;
use crate::batch::Item;

fn hash(text: &str) -> u64 {
    fnv1a64(text.as_bytes())
}

fn key_in_file(keys: &Keys, file: &str, options: &Options) -> Result<u64, String> {
    let rows = encode_all(&Encoder::new(&layout(&[]), "key", keys).unwrap(), file.as_bytes(), options);
    rows.map(|rows| rows.iter().next().unwrap().0).map_err(|error| error.to_string())
}

/// The key of a JSON value in JSON Lines and in a batch.
fn of_json(keys: &Keys, json: &str) -> [Result<u64, String>; 2] {
    let item = Item::parse_all(&format!("[{{\"key\": {json}}}]")).unwrap().remove(0);
    [
        key_in_file(keys, &format!("{{\"other\": NaN, \"key\": {json}}}"), &Options::default()),
        item.encode(keys, &layout(&[])).map(|(key, _)| key.hash).map_err(|error| error.to_string()),
    ]
}

/// The key of a text in those, in CSV, and on its own.
fn of_text(keys: &Keys, text: &str) -> Vec<Result<u64, String>> {
    let csv = key_in_file(keys, &format!("key,other\n\"{text}\",1\n"), &Options::default());
    let alone = [keys.parse(text), keys.from_json(&json!(text))].map(|key| key.map_err(|error| error.to_string()));
    of_json(keys, &json!(text).to_string()).into_iter().chain([csv]).chain(alone).collect()
}

#[track_caller]
fn assert_all(results: impl IntoIterator<Item = Result<u64, String>>, expected: Result<u64, &str>) {
    for result in results {
        match expected {
            Ok(key) => assert_eq!(result, Ok(key)),
            Err(words) => assert!(result.as_ref().is_err_and(|error| error.contains(words)), "{result:?}: {words}"),
        }
    }
}

#[test]
fn unambiguous_text_reaches_the_same_actor_everywhere() {
    for (text, key) in [("0", 0), ("31", 31), ("0x1F", 31), ("0x0000_0000_0000_001f", 31), ("18446744073709551615", !0)]
    {
        assert_all(of_text(&keys(), text), Ok(key));
    }
    for text in ["maria", "-31", "1.5", "12E3", "18446744073709551616", "192.168.100.200", "Nat", "0xg", "a b"] {
        assert_all(of_text(&keys(), text), Ok(hash(text)));
    }
}

#[test]
fn another_spelling_of_a_number_needs_a_form_and_then_reaches_either_actor() {
    for text in ["0031", "+31", "31.0", "31.", "+031.00", " 31", "0x+1f", "0x000000000000000000001f"] {
        assert_all(
            of_text(&keys(), text),
            Err("may be the number 31 or text (pass --key-form u64 or --key-form text)"),
        );
        assert_all(of_text(&Keys::new(KeyForm::U64, "t"), text), Ok(31));
        assert_all(of_text(&Keys::new(KeyForm::Text, "t"), text), Ok(hash(text)));
    }
    for text in ["-31.0", "018446744073709551616"] {
        assert_all(of_text(&keys(), text), Err("another spelling of an integer"));
        assert_all(of_text(&Keys::new(KeyForm::U64, "t"), text), Err("is not a u64"));
    }
    let point = Options { decimal_mark: Some('.'), ..Options::default() };
    assert_eq!(key_in_file(&keys(), "key,other\n\"1,234\",1\n", &point), Ok(1234));
    assert!(keys().with_option("key_form=").parse("07").unwrap_err().to_string().ends_with("or key_form=text)"));
}

#[test]
fn a_marker_of_a_missing_value_is_a_key_only_as_text() {
    for text in ["NULL", "null", "NA", "#N/A", "\\N", "None", "nan", "<NA>", "NaT", " "] {
        assert_all(of_text(&keys(), text), Err("looks like a missing value (if keys are text, pass --key-form text)"));
        assert_all(of_text(&Keys::new(KeyForm::Text, "t"), text), Ok(hash(text)));
    }
    assert!(keys().parse("").is_err());
    for form in [KeyForm::Auto, KeyForm::Text] {
        assert_all(
            ["null", "NaN"].into_iter().flat_map(|json| of_json(&Keys::new(form, "t"), json)),
            Err("is not a key"),
        );
    }
}

#[test]
fn a_json_number_is_one_key_in_any_notation() {
    for json in ["310", "310.0", "310.000", "31e1"] {
        assert_all(of_json(&keys(), json), Ok(310));
        assert_all(of_json(&Keys::new(KeyForm::Text, "t"), json), Ok(hash("310")));
    }
    assert_all(of_json(&keys(), "9007199254740993.0"), Ok((1 << 53) + 1));
    assert_all(of_json(&keys(), "-31.0"), Ok(hash("-31")));
    assert_all(of_json(&keys(), "18446744073709551616"), Ok(hash("18446744073709551616")));
    assert_all(["1.5", "1.23457e+11"].into_iter().flat_map(|json| of_json(&keys(), json)), Err("not an exact integer"));
}

#[test]
fn a_dense_set_refuses_other_keys_as_they_were_typed() {
    let dense = keys().below("seats", 200);
    assert_all(of_text(&dense, "199"), Ok(199));
    assert_all(of_text(&dense, "200"), Err("set `seats` has keys 0 to 199, not 200"));
    assert_all(of_text(&dense, "maria"), Err("set `seats` has keys 0 to 199, not `maria`"));
    assert_all([key_in_file(&dense, "key\n\n0x100\n", &Options::default())], Err("line 3, column `key`: set `seats`"));
}

#[test]
fn in_a_set_with_text_keys_every_text_is_itself_and_an_integer_is_its_digits() {
    use ringfleet_control::KeyType;

    let declared = |form, key_type| Keys::new(form, "flights.carrier").typed(key_type);
    let texts = declared(KeyForm::Auto, KeyType::Text);
    for text in ["7", "007", "+7", "7.0", "UA", "0x7", "Total", " a "] {
        assert_all(of_text(&texts, text), Ok(hash(text)));
    }
    for json in ["7", "7.0"] {
        assert_all(of_json(&texts, json), Ok(hash("7")));
    }
    assert_all(of_json(&texts, "7.5"), Err("is not an exact integer"));
    assert_all(of_text(&texts, "NULL"), Err("looks like a missing value (if it is a real key, pass"));
    assert_all(of_text(&declared(KeyForm::Text, KeyType::Text), "NULL"), Ok(hash("NULL")));
    assert_all(of_text(&texts, &"a".repeat(257)), Err("has 257 bytes; the limit is 256"));
    assert_all(of_text(&texts, "0x0000000000000007"), Ok(7));
    assert_all(of_text(&declared(KeyForm::U64, KeyType::Text), "7"), Ok(7));

    let (uuids, uuid) = (declared(KeyForm::Auto, KeyType::Uuid), "123e4567-e89b-12d3-a456-426614174000");
    assert_all(of_text(&uuids, &uuid.to_uppercase()), Ok(hash(uuid)));
    assert_all(of_text(&uuids, "NULL"), Err("is not a UUID"));
}

#[test]
fn any_text_key_and_any_unnamed_one_is_written_and_read_back_as_the_same_actor() {
    use rand::rngs::SmallRng;
    use rand::{RngExt, SeedableRng};
    use ringfleet_control::KeyType;

    let parts =
        ["a", "7", "0", ".", "e", "é", " ", "\t", "\n", "\r", "\"", "'", ",", ";", "=", "-", "\\", "NA", "key", "0x"];
    let mut rng = SmallRng::seed_from_u64(1);
    let text = |_| (0..rng.random_range(1..5)).map(|_| parts[rng.random_range(0..parts.len())]).collect();
    let texts: Vec<String> = (0..2000).map(text).collect();
    let keys = Keys::new(KeyForm::Text, "t").typed(KeyType::Text);
    let encoder = Encoder::new(&everything(), "_key", &keys).unwrap();
    let (awkward, options) = (awkward_rows(), crate::write::Options { text_keys: true, ..Default::default() });
    let state = awkward.iter().next().unwrap().1;
    for format in formats() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let mut writer = Writer::new(format, &everything(), Box::new(file.reopen().unwrap()), options).unwrap();
        writer.push(7, state).unwrap();
        texts.iter().for_each(|text| writer.push_named(hash(text), Some(text), state).unwrap());
        writer.finish().unwrap();
        let back = encode_all(&encoder, &std::fs::read(file.path()).unwrap(), &Options::default()).unwrap();
        let expected = texts.iter().map(|text| (hash(text), text.as_str()));
        let expected: Vec<_> = [(7, "0x0000000000000007")].into_iter().chain(expected).collect();
        assert_eq!(back.len(), expected.len(), "{format:?}");
        back.iter().map(|(key, _)| key).zip(back.texts()).zip(expected).for_each(|(back, row)| assert_eq!(back, row));
    }
}
