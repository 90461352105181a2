//! Repeats 64-bit hashes as strings in JSON output, because many readers round numbers above 2^53.

use serde_json::Value;

/// Adds `NAME_hex` beside every number named `key` or `*_hash`. The `fields` of a user's message are left as they are.
pub(crate) fn add(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(add),
        Value::Object(object) => {
            let mut added = Vec::new();
            for (name, value) in object.iter_mut().filter(|(name, _)| *name != "fields") {
                match value.as_u64().filter(|_| name == "key" || name.ends_with("_hash")) {
                    Some(hash) => added.push((format!("{name}_hex"), Value::from(format!("{hash:#018x}")))),
                    None => add(value),
                }
            }
            object.extend(added);
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    #[test]
    fn hashes_gain_a_string_at_any_depth_except_in_a_users_message() {
        let mut value = json!([{"info": {"code_hash": u64::MAX, "set": 1}, "key": 7, "fields": {"key": 7}}]);
        super::add(&mut value);
        let info = json!({"code_hash": u64::MAX, "code_hash_hex": "0xffffffffffffffff", "set": 1});
        assert_eq!(value, json!([{"info": info, "key": 7, "key_hex": "0x0000000000000007", "fields": {"key": 7}}]));
    }
}
