//! Matching the columns of a file to the names that are wanted.

use crate::error::{Error, ErrorKind, excerpt};
use crate::read::Column;

/// Column names that an error lists.
const LISTED_MAX: usize = 24;

/// Whether two names are equal but for case, spaces and punctuation.
pub(crate) fn alike(a: &str, b: &str) -> bool {
    fn letters(name: &str) -> impl Iterator<Item = char> {
        name.chars().filter(|c| c.is_alphanumeric()).flat_map(char::to_lowercase)
    }
    letters(a).eq(letters(b))
}

/// The positions of the names that match `column`: the exact ones if there are any.
pub(crate) fn matches(names: &[impl AsRef<str>], column: &Column, wanted: &[Column]) -> Vec<usize> {
    let positions = |test: &dyn Fn(&str) -> bool| -> Vec<usize> {
        names.iter().enumerate().filter(|(_, name)| test(name.as_ref())).map(|(at, _)| at).collect()
    };
    let exact = positions(&|name| name == column.name);
    if !exact.is_empty() {
        return exact;
    }
    // `ab` does not also stand for `a_b` if both are wanted.
    let is_taken = |name: &str| !name.eq_ignore_ascii_case(&column.name) && wanted.iter().any(|it| it.name == name);
    positions(&|name| alike(name, &column.name) && !is_taken(name))
}

/// For each wanted column, its position among `names`.
pub(crate) fn bind(names: &[impl AsRef<str>], wanted: &[Column]) -> Result<Vec<Option<usize>>, Error> {
    let (mut positions, mut missing) = (Vec::new(), Vec::new());
    for column in wanted {
        let found = matches(names, column, wanted);
        if let [first, second, ..] = found[..] {
            let text = format!("columns {} and {} both match `{}`", first + 1, second + 1, column.name);
            return Err(Error::new(ErrorKind::Format, text));
        }
        if found.is_empty() && !column.optional && !missing.contains(&column.name) {
            missing.push(column.name.clone());
        }
        positions.push(found.first().copied());
    }
    if missing.is_empty() {
        return Ok(positions);
    }
    let text = format!("no column {}; the columns are {}", list(&missing), list(names));
    Err(Error::new(ErrorKind::MissingColumn, text))
}

pub(crate) fn list(names: &[impl AsRef<str>]) -> String {
    let listed: Vec<_> = names.iter().take(LISTED_MAX).map(|name| format!("`{}`", excerpt(name.as_ref()))).collect();
    listed.join(", ") + if names.len() > LISTED_MAX { ", ..." } else { "" }
}
