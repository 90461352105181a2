//! The Python literal in the header of an `.npy` file.

use serde_json::Value;

/// The literal as JSON, with lists for tuples. It has dictionaries, lists, tuples, strings, whole numbers, `True` and `False`.
pub(super) fn parse(text: &str) -> Option<Value> {
    let (mut json, mut chars) = (String::new(), text.chars());
    while let Some(c) = chars.next() {
        match c {
            '\'' | '"' => {
                let mut string = String::new();
                loop {
                    match chars.next()? {
                        end if end == c => break,
                        '\\' => match chars.next()? {
                            escaped @ ('\\' | '\'' | '"') => string.push(escaped),
                            // No field's name has such a character, so its spelling does not matter.
                            other => string.extend(['\\', other]),
                        },
                        other => string.push(other),
                    }
                }
                json += &Value::from(string).to_string();
            }
            '(' => json.push('['),
            ')' | ']' | '}' => {
                json.truncate(json.trim_end().trim_end_matches(',').len());
                json.push(if c == '}' { '}' } else { ']' });
            }
            // Python 2 wrote it after long integers.
            'L' => {}
            other => json.push(other.to_ascii_lowercase()),
        }
    }
    serde_json::from_str(&json).ok()
}
