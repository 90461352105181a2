//! Finds the decimal mark and the form of dates that a file's own values prove. What they leave open is not guessed.

use ringfleet_records::read::{Moment, Place, Reader};
use ringfleet_records::{decimal_mark_of, excerpt};

/// So many values vote on the decimal mark, so that a mistyped one is reported instead of followed.
const VOTES_MAX: usize = 64;

/// Dots and the names of months are not used with another order.
const DATES: [&str; 17] = [
    "%m/%d/%Y",
    "%d/%m/%Y",
    "%m/%d/%y",
    "%d/%m/%y",
    "%y/%m/%d",
    "%m-%d-%Y",
    "%d-%m-%Y",
    "%d.%m.%Y",
    "%Y/%m/%d",
    "%Y-%m-%d",
    "%Y.%m.%d",
    "%d-%b-%Y",
    "%d-%b-%y",
    "%d %b %Y",
    "%d %B %Y",
    "%b %d, %Y",
    "%B %d, %Y",
];
const TIMES: [&str; 6] = ["", " %H:%M", " %H:%M:%S", " %H:%M:%S%.f", " %I:%M %p", " %I:%M:%S %p"];

/// The mark that most values of these columns show, and one of those values.
pub(super) fn decimal_mark(mut reader: Reader, columns: &[usize]) -> Option<(char, String)> {
    let mut votes = Vec::new();
    // The second pass reports what is wrong with a row.
    while votes.len() < VOTES_MAX && reader.advance().unwrap_or(false) {
        let texts = columns.iter().filter_map(|column| reader.text(*column).ok());
        votes.extend(texts.filter_map(|text| Some((decimal_mark_of(&text)?, excerpt(&text)))));
    }
    let commas = votes.iter().filter(|(mark, _)| *mark == ',').count();
    let mark = if 2 * commas > votes.len() { ',' } else { '.' };
    votes.into_iter().find(|vote| vote.0 == mark)
}

/// The only form that fits the column's dates; `None` if they need none, or if none fits.
pub(super) fn time_format(mut reader: Reader, column: usize) -> Result<Option<String>, String> {
    // The rows that were the first to set two forms apart, and each remaining form with what it makes of them.
    let mut examples: Vec<(Place, String)> = Vec::new();
    let formats = DATES.iter().flat_map(|date| TIMES.map(|time| format!("{date}{time}")));
    let mut forms: Vec<(String, Vec<Moment>)> = formats.map(|format| (format, Vec::new())).collect();
    let mut has_dates = false;
    while forms.len() > 1 {
        match reader.advance() {
            Ok(true) => {}
            Ok(false) => break,
            // The second pass reports it.
            Err(_) => return Ok(has_dates.then(|| forms.swap_remove(0).0)),
        }
        let Ok(text) = reader.text(column) else { continue };
        if !has_dates && matches!(reader.time(column, None), Ok(Some(_))) {
            return Ok(None);
        }
        let parsed = Vec::from_iter(forms.iter().map(|(format, _)| Moment::parse(&text, Some(format))));
        if parsed.iter().all(Option::is_none) {
            continue;
        }
        let mut fitting =
            Vec::from_iter(forms.into_iter().zip(parsed).filter_map(|(form, moment)| Some((form, moment?))));
        if fitting.iter().any(|(a, own)| fitting.iter().any(|(b, other)| a.1 == b.1 && own != other)) {
            examples.push((reader.place(), excerpt(&text)));
            fitting.iter_mut().for_each(|((_, moments), moment)| moments.push(*moment));
        }
        (forms, has_dates) = (fitting.into_iter().map(|(form, _)| form).collect(), true);
    }
    let (first, own) = &forms[0];
    for (at, (place, text)) in examples.iter().enumerate() {
        if let Some((other, _)) = forms.iter().find(|(_, moments)| moments[at] != own[at]) {
            let advice = "and no other row decides; pass one as --time-format";
            return Err(format!("{place}: `{text}` may be '{first}' or '{other}', {advice}"));
        }
    }
    Ok(has_dates.then(|| first.clone()))
}

#[cfg(test)]
mod tests {
    use ringfleet_records::read::{Column, Input, Options};

    use super::*;

    fn rows(values: &str) -> Reader {
        let input = Input::from_reader(std::io::Cursor::new(format!("x;y\n{};\n", values.replace(' ', ";\n"))));
        Reader::open(input, &[Column::required("x")], &Options::default()).expect("a header")
    }

    #[test]
    fn a_form_of_dates_is_taken_only_if_no_other_reads_a_row_differently() {
        for (dates, format) in [("1/2/26 1/13/26", "%m/%d/%y"), ("1/2/2026 Total 13/2/2026", "%d/%m/%Y")] {
            assert_eq!(time_format(rows(dates), 0), Ok(Some(format.to_owned())));
        }
        assert_eq!(time_format(rows("2026-01-02 1/13/26"), 0), Ok(None));
        for dates in ["1/2/2026", "1/2/26 5/5/45", "13/2/26"] {
            assert!(time_format(rows(dates), 0).is_err_and(|error| error.starts_with("line 2: ")), "{dates}");
        }
    }

    #[test]
    fn most_values_decide_the_decimal_mark() {
        let mark = |values| decimal_mark(rows(values), &[0]).map(|(mark, _)| mark);
        assert_eq!(["1.250 7", "1.250 0,5", "12,50 0.5 1.25"].map(mark), [None, Some(','), Some('.')]);
    }
}
