//! One JSON object as a row, for streams in which each record stands alone.

use serde_json::{Map, Value};

use crate::bare_decimals::{BareDecimals, DECIMAL_HINT, is_base64};
use crate::cell::Cell;
use crate::error::{Error, ErrorKind};
use crate::json;
use crate::layout::Kind;
use crate::read::{JsonObject, Need};
use crate::rows::{Encoder, Row as _, Rows};
use crate::scan::Scanner;
use crate::schemas::{Converted, Embedded};

/// Makes one message of each JSON object, which is read as a line of JSON Lines is.
#[derive(Clone, Debug)]
pub struct JsonEncoder {
    encoder: Encoder,
    scanner: Scanner,
    embedded: Embedded,
    decimals: BareDecimals,
}

impl JsonEncoder {
    /// Takes the key and the fields from the members that `encoder` names.
    #[must_use]
    pub fn new(encoder: Encoder) -> Self {
        let (scanner, (embedded, decimals)) = (Scanner::new(encoder.columns()), Default::default());
        Self { encoder, scanner, embedded, decimals }
    }

    /// Appends the object in `text`. After an error `rows` is as before.
    pub fn encode(&mut self, text: &str, rows: &mut Rows) -> Result<(), Error> {
        let text = self.embedded.open(text.trim_start_matches('\u{feff}').trim(), self.encoder.columns());
        if self.decimals.are_unseen()
            && self.scanner.scan(text)
            && self.encoder.encode_row(&Converted(&self.embedded, self.scanner.row(text)), rows).is_ok()
        {
            return Ok(());
        }
        self.encode_tree(text, rows)
    }

    /// Decides what the scanner does not, and explains errors.
    fn encode_tree(&mut self, text: &str, rows: &mut Rows) -> Result<(), Error> {
        let object = parse_object(text)?;
        let columns = self.encoder.columns();
        let tree = JsonObject { object: &object, text: text.as_bytes(), columns };
        let row = Converted(&self.embedded, tree);
        for (at, column) in columns.iter().enumerate() {
            if column.need == Need::Defaulted && matches!(tree.cell(at), Ok(Cell::Absent)) {
                tree.check_spelling(column)?;
            }
        }
        let is_number = |column: usize| {
            let field = column.checked_sub(1).and_then(|at| self.encoder.layout.fields.get(at));
            field.is_some_and(|field| matches!(field.kind.required(), Kind::Number(_) | Kind::Narrow(_)))
        };
        let checked = self.decimals.check(&row, (0..columns.len()).filter(|column| is_number(*column)));
        checked.and_then(|()| self.encoder.encode_row(&row, rows)).map_err(|(column, error)| {
            let hint = if is_number(column) && row.cell(column).is_ok_and(|cell| is_base64(&cell)) {
                DECIMAL_HINT
            } else {
                ""
            };
            Error::new(error.kind(), format_args!("member `{}`: {error}{hint}", columns[column].name))
        })
    }
}

pub(crate) fn parse_object(text: &str) -> Result<Map<String, Value>, Error> {
    match json::parse_values(text) {
        Ok(Value::Object(object)) => Ok(object),
        Ok(_) => Err(Error::new(ErrorKind::Row, "not a JSON object")),
        Err(error) => Err(Error::new(ErrorKind::Row, format_args!("not JSON: {error}"))),
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::SmallRng;
    use rand::seq::IndexedRandom;
    use rand::{RngExt, SeedableRng};
    use ringfleet_control::{FieldReport, Scalar};

    use super::*;
    use crate::{KeyForm, Keys, Layout};

    fn encoder() -> JsonEncoder {
        let field =
            |name: &str, scalar, count, offset_bytes| FieldReport { name: name.into(), scalar, count, offset_bytes };
        let fields = [field("id", Scalar::I64, 0, 0), field("x", Scalar::F32, 0, 8), field("pair", Scalar::U16, 2, 12)];
        let mut encoder = Encoder::new(&Layout::of_fields(&fields, 16), "id", &Keys::new(KeyForm::Auto, "t")).unwrap();
        encoder.set_default("x", "9").unwrap();
        JsonEncoder::new(encoder)
    }

    #[test]
    fn a_record_is_read_in_any_spelling_and_a_bad_one_names_its_member() {
        let payload = [&7_i64.to_le_bytes()[..], &0.5_f32.to_le_bytes(), &[1, 0, 2, 0]].concat();
        let mut rows = Rows::new();
        for text in [
            r#"{"id":7,"x":0.5,"pair":[1,2],"more":{}}"#,
            "\u{feff}{\n \"ID\": \"7\", \"X\": 5e-1, \"pair\": [1, 2]\n}\n",
        ] {
            encoder().encode(text, &mut rows).unwrap();
        }
        let error = encoder().encode(r#"{"id":7,"x":1,"pair":[1,70000]}"#, &mut rows).unwrap_err();
        assert!(error.to_string().starts_with("member `pair`: "), "{error}");
        assert_eq!(Vec::from_iter(rows.iter()), [(7, &payload[..]); 2]);
    }

    #[test]
    fn the_parser_without_a_tree_gives_what_the_tree_gives() {
        let numbers =
            ["7", "-0", "-3", "7.0", "\"7.0\"", "\"\\u0037\"", "1e99", "NaN", "null", "true", "\"\"", "[1]", "07"];
        let pairs = ["[1,2]", "[1,2]", "[1.0,\"2\"]", "[1e0,2]", "\"[1,2]\"", "{}", "3"];
        let (mut encoder, mut random, mut accepted) = (encoder(), SmallRng::seed_from_u64(40), 0);
        for _ in 0..3000 {
            let mut members = Vec::new();
            for (name, values) in
                [("id", &numbers[..7]), ("x", &numbers), ("pair", &pairs), ("X", &numbers), ("id", &numbers)]
            {
                if random.random_bool(if members.len() < 3 { 0.9 } else { 0.2 }) {
                    members.push(format!("\"{name}\":{}", values.choose(&mut random).unwrap()));
                }
            }
            let text = format!("{{{}}}{}", members.join(","), if random.random_bool(0.05) { "x" } else { "" });
            let (mut fast, mut tree) = (Rows::new(), Rows::new());
            let outcomes = (encoder.encode(&text, &mut fast).is_ok(), encoder.encode_tree(&text, &mut tree).is_ok());
            assert!(outcomes.0 == outcomes.1 && fast.iter().eq(tree.iter()), "{text}");
            accepted += usize::from(outcomes.0 && encoder.scanner.scan(&text));
        }
        assert!(accepted > 100, "{accepted}");
    }

    #[test]
    fn nested_and_respelt_members_are_found_without_a_tree_and_as_the_tree_finds_them() {
        let field =
            |(at, name): (u16, &str)| FieldReport { name: name.into(), scalar: Scalar::U8, count: 0, offset_bytes: at };
        let fields = Vec::from_iter((0..).zip(["at.x", "at.in.y", "unit_price", "at.0"]).map(field));
        let mut encoder = Encoder::without_key(&Layout::of_fields(&fields, 4)).unwrap();
        fields.iter().for_each(|field| encoder.set_default(&field.name, "0").unwrap());
        let mut encoder = JsonEncoder::new(encoder);
        assert!(encoder.scanner.scan(r#"{"At": {"x": 1, "in": {"Y": 2}}, "unitPrice": 3, "more": [{}]}"#));

        fn object(random: &mut SmallRng, depth: u32) -> String {
            let names = ["at", "AT", "x", "in", "y", "at.x", "at_x", "at.in", "in.y", "unitPrice", "unit_price", "0"];
            let members = (0..random.random_range(0..4)).map(|_| {
                let value = match random.random_range(0..8) {
                    0..4 if depth < 2 => object(random, depth + 1),
                    4 => (*["null", "[5]"].choose(random).unwrap()).to_owned(),
                    _ => random.random_range(1..200).to_string(),
                };
                format!("\"{}\":{value}", names.choose(random).unwrap())
            });
            format!("{{{}}}", Vec::from_iter(members).join(","))
        }
        let (mut random, mut filled) = (SmallRng::seed_from_u64(65), 0);
        for _ in 0..20_000 {
            let (text, mut fast, mut tree) = (object(&mut random, 0), Rows::new(), Rows::new());
            let outcomes = (encoder.encode(&text, &mut fast).is_ok(), encoder.encode_tree(&text, &mut tree).is_ok());
            assert!(outcomes.0 == outcomes.1 && fast.iter().eq(tree.iter()), "{text}");
            filled += usize::from(encoder.scanner.scan(&text) && fast.payloads().iter().any(|byte| *byte > 0));
        }
        assert!(filled > 1000, "{filled}");

        // The second text of each pair has the template of the first.
        for value in ["null", "7", "\"7\"", "{\"x\":8}"] {
            for form in [r#"{"at":@,"unit_price":1}"#, r#"{"at":{"x":@,"in":@},"z":@}"#, r#"{"unitPrice":@,"z":@}"#] {
                for text in [form.replace('@', "null"), form.replace('@', value)] {
                    let (mut fast, mut tree) = (Rows::new(), Rows::new());
                    let outcomes =
                        (encoder.encode(&text, &mut fast).is_ok(), encoder.encode_tree(&text, &mut tree).is_ok());
                    assert!(outcomes.0 == outcomes.1 && fast.iter().eq(tree.iter()), "{text}");
                }
            }
        }
    }
}
