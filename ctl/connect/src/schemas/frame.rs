//! What a schema registry's serializers put before a record: a zero byte, the schema's ID, and for Protobuf the path of the message.
//!
//! The path is its length and its numbers, each as a zigzag varint. The usual path `[0]` is written as the length 0.

use ringfleet_records::schemas::Language;

const DEPTH_MAX: usize = 16;

/// The ID, the bytes of the path, and the record.
pub(crate) fn split(language: Language, bytes: &[u8]) -> Result<(u32, &[u8], &[u8]), String> {
    let [0, a, b, c, d, rest @ ..] = bytes else {
        return Err("it does not begin with a schema registry's prefix; for bare records, set `schema.file`".to_owned());
    };
    let mut record = rest;
    if language == Language::Protobuf {
        let count = number(&mut record).filter(|count| *count <= DEPTH_MAX);
        let whole = count.is_some_and(|count| (0..count).all(|_| number(&mut record).is_some()));
        whole.then_some(()).ok_or("its prefix has no valid path of a Protobuf message")?;
    }
    Ok((u32::from_be_bytes([*a, *b, *c, *d]), &rest[..rest.len() - record.len()], record))
}

/// The numbers in the bytes of a path that [`split`] has given.
pub(crate) fn path(mut bytes: &[u8]) -> Vec<usize> {
    match number(&mut bytes) {
        Some(0) => vec![0],
        _ => std::iter::from_fn(|| number(&mut bytes)).collect(),
    }
}

fn number(bytes: &mut &[u8]) -> Option<usize> {
    let digits = bytes.split_off(..=bytes.iter().take(4).position(|byte| *byte < 0x80)?)?;
    let zigzag = digits.iter().rev().fold(0, |all, byte| all << 7 | usize::from(byte & 0x7f));
    zigzag.is_multiple_of(2).then_some(zigzag / 2)
}

/// An Avro schema has an empty path.
pub(crate) fn prefix(id: u32, path: &[usize]) -> Vec<u8> {
    let mut bytes = [&[0][..], &id.to_be_bytes()].concat();
    let numbers = match path {
        [] | [0] => path.to_vec(),
        _ => [&[path.len()], path].concat(),
    };
    for mut zigzag in numbers.into_iter().map(|number| number * 2) {
        while zigzag >= 0x80 {
            bytes.push(zigzag as u8 | 0x80);
            zigzag >>= 7;
        }
        bytes.push(zigzag as u8);
    }
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_has_the_registrys_bytes_and_no_other_passes() {
        for (numbers, bytes) in [(&[0][..], &[0_u8][..]), (&[1], &[2, 2]), (&[0, 70], &[4, 0, 0x8c, 1])] {
            let framed = [&[0, 0, 0, 1, 2], bytes, b"rest"].concat();
            assert_eq!([prefix(258, numbers), b"rest".to_vec()].concat(), framed);
            assert_eq!(split(Language::Protobuf, &framed), Ok((258, bytes, &b"rest"[..])));
            assert_eq!(path(bytes), numbers);
        }
        assert_eq!(split(Language::Avro, &prefix(7, &[])), Ok((7, &[][..], &[][..])));
        for bad in
            [&b"{}"[..], b"\0\0\0\0\x01", b"\0\0\0\0\x01\x01", b"\0\0\0\0\x01\x04\0", b"\0\0\0\0\x01\xff\xff\xff\xff\0"]
        {
            assert!(split(Language::Protobuf, bad).is_err(), "{bad:?}");
        }
    }
}
