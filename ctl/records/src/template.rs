//! The text around the values of a JSON object. Most records have that of the record before, and need no parser.

use std::ops::Range;

/// A value in a parsed text, and the column that it is for. A value of several columns is listed for each.
pub(crate) type Hole = (Range<usize>, Option<usize>);

/// Larger objects are left to the parser.
const TEXT_BYTES_MAX: usize = 16 << 10;

#[derive(Clone, Debug, Default)]
pub(crate) struct Template {
    /// Valid JSON, or empty.
    text: String,
    holes: Vec<Hole>,
}

impl Template {
    /// `holes` are in the order of `text`. An object with other values than [plain ones](plain_bytes) leaves no template.
    pub fn learn(&mut self, text: &str, holes: &[Hole]) {
        let is_plain = |(span, _): &Hole| plain_bytes(&text.as_bytes()[span.start..]) == Some(span.len());
        self.text.clear();
        self.holes.clear();
        if text.len() <= TEXT_BYTES_MAX && holes.iter().all(is_plain) {
            self.text.push_str(text);
            self.holes.extend_from_slice(holes);
        }
    }

    /// Where each column's value lies, if `text` differs from the template only in plain values.
    #[inline]
    pub fn fill(&self, text: &str, spans: &mut [Option<Range<usize>>]) -> Option<()> {
        let (known, text) = (self.text.as_bytes(), text.as_bytes());
        let (mut known_end, mut value) = (0, 0..0);
        for (hole, column) in &self.holes {
            if hole.end != known_end {
                let rest = text[value.end..].strip_prefix(&known[known_end..hole.start])?;
                let start = text.len() - rest.len();
                (known_end, value) = (hole.end, start..start + plain_bytes(rest)?);
            }
            if let Some(column) = column {
                spans[*column] = Some(value.clone());
            }
        }
        (!known.is_empty() && text[value.end..] == known[known_end..]).then_some(())
    }
}

/// The length of the string without escapes, the number without an exponent or the word that `text` begins with.
#[inline]
fn plain_bytes(text: &[u8]) -> Option<usize> {
    let digits_end = |start: usize| start + text[start..].iter().take_while(|byte| byte.is_ascii_digit()).count();
    match text {
        [b'"', rest @ ..] => {
            let end = rest.iter().position(|byte| matches!(byte, b'"' | b'\\' | ..b' '))?;
            (rest[end] == b'"').then_some(end + 2)
        }
        [b'-' | b'0'..=b'9', ..] => {
            let first = usize::from(text[0] == b'-');
            let point = match text.get(first)? {
                b'0' => first + 1,
                b'1'..=b'9' => digits_end(first),
                _ => return None,
            };
            Some(if matches!(text[point..], [b'.', b'0'..=b'9', ..]) { digits_end(point + 1) } else { point })
        }
        _ => [&b"null"[..], b"true", b"false"].iter().find(|word| text.starts_with(word)).map(|word| word.len()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_template_takes_plain_values_and_nothing_that_is_not_json() {
        let mut template = Template::default();
        assert_eq!(template.fill("", &mut []), None);
        template.learn(r#"{"a":1,"b":2}"#, &[(5..6, Some(0)), (5..6, Some(1)), (11..12, None)]);
        let plain = ["0", "-0", "10", "-1.50", "\"\"", "\"é,\u{7f}\"", "null", "true", "false"];
        let others = ["", "01", "-", "-.5", "1.", "1e3", "+1", "\"\\n\"", "\"\t\"", "\"", "nul", "truer", "[1]", "1,2"];
        for value in plain.into_iter().chain(others) {
            let (text, mut spans) = (format!(r#"{{"a":{value},"b":{value}}}"#), [None, None]);
            let found = template.fill(&text, &mut spans).map(|()| spans.map(|span| &text[span.unwrap()]));
            assert_eq!(found, plain.contains(&value).then_some([value; 2]), "{text}");
        }
        for text in [r#"{"a":1,"c":2}"#, r#"{"a":1,"b":2"#, r#"{"a":1,"b":2}x"#, r#"{"a":1"#] {
            assert_eq!(template.fill(text, &mut [None, None]), None, "{text}");
        }
    }
}
