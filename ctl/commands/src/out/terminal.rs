//! Fits tables to the width of a terminal, without leaving a value out. Output to a pipe or a file keeps one line per row.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};

use unicode_width::{UnicodeWidthChar, UnicodeWidthStr};

use super::{Table, escape_controls};

/// For a terminal that does not report its size.
const WIDTH_DEFAULT: usize = 80;
/// The spaces between two columns.
const GAP: usize = 2;

static IS_ENABLED: AtomicBool = AtomicBool::new(false);

/// Lets output depend on the terminal. Only the command line does, because a library's caller may send the text anywhere.
pub fn enable() {
    IS_ENABLED.store(true, Ordering::Relaxed);
}

/// The columns of stdout, if it is a terminal.
pub(super) fn width() -> Option<usize> {
    let size = IS_ENABLED.load(Ordering::Relaxed).then(|| rustix::termios::tcgetwinsize(io::stdout()).ok())??;
    Some(if size.ws_col == 0 { WIDTH_DEFAULT } else { size.ws_col.into() })
}

/// Wraps the lines that are too long for the terminal, and indents what continues them.
pub fn fit_lines(text: String, indent: usize) -> String {
    match width() {
        Some(width) => text.lines().map(|line| wrap(line, indent, width)).collect(),
        None => text,
    }
}

/// Breaks a line at spaces, and within a word only if the word fits no line.
fn wrap(line: &str, indent: usize, width: usize) -> String {
    let indent = indent.min(width / 2);
    let (mut text, mut rest, mut margin) = (String::new(), line.trim_end(), 0);
    while margin + rest.width() > width {
        let mut used = margin;
        let overflow = rest.char_indices().find(|&(at, c)| {
            used += c.width().unwrap_or(1);
            used > width && at > 0
        });
        let Some((limit, next)) = overflow else { break };
        // A break within the indent would gain no room.
        let space = rest[..limit].rfind(' ').filter(|at| margin + at > indent);
        let (head, tail) = rest.split_at(if next == ' ' { limit } else { space.unwrap_or(limit) });
        text += &format!("{:margin$}{}\n", "", head.trim_end());
        (rest, margin) = (tail.trim_start(), indent);
    }
    text + &format!("{:margin$}{rest}\n", "")
}

/// A table that is too wide first gets its headings on two lines. Then its widest columns move below each row, as `heading: value`.
/// The first column names the row, and stays.
pub(super) fn fit_table(table: &Table, width: usize) -> String {
    let mut narrow = table.clone();
    let mut widths = column_widths(&narrow);
    let is_too_wide = |widths: &[usize]| widths.iter().map(|column| column + GAP).sum::<usize>() > width + GAP;
    if is_too_wide(&widths) {
        for (heading, column) in narrow.headings.iter_mut().zip(&widths) {
            if let Some(space) = heading.rfind(' ').filter(|_| heading.width() == *column) {
                heading.replace_range(space..=space, "\n");
            }
        }
        widths = column_widths(&narrow);
    }
    let mut kept: Vec<usize> = (0..widths.len()).collect();
    while is_too_wide(&widths) {
        let Some(widest) = (1..widths.len()).max_by_key(|at| widths[*at]) else { break };
        widths.remove(widest);
        kept.remove(widest);
        narrow.headings.remove(widest);
        narrow.rows.iter_mut().for_each(|row| _ = row.remove(widest));
    }

    let lines: Vec<String> = narrow.aligned().lines().collect();
    let (header, rows) = lines.split_at(lines.len().saturating_sub(table.rows.len()));
    let mut text: String = header.iter().map(|line| wrap(line, 0, width)).collect();
    for (line, row) in rows.iter().zip(&table.rows) {
        text += &wrap(line, 0, width);
        for (at, cell) in row.iter().enumerate() {
            if !kept.contains(&at) && !matches!(cell.as_str(), "" | "-") {
                let label = format!("  {}: ", table.headings[at].to_lowercase());
                text += &wrap(&format!("{label}{}", escape_controls(cell)), label.width(), width);
            }
        }
    }
    text
}

fn column_widths(table: &Table) -> Vec<usize> {
    table.aligned().column_max_content_widths().into_iter().map(usize::from).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nodes() -> Table {
        let mut table = Table::new(&["NAME", "ADDRESS", "CODE CHANGES", "NOTE"]);
        table.row(["n1", "node-1.example.com:7400", "3", "-"].map(str::to_owned));
        table.row(
            ["東京", "[::1]:7400", "12", "the driver is too old for 東京 and must be replaced"].map(str::to_owned),
        );
        table
    }

    #[test]
    fn a_table_that_fits_is_as_in_a_pipe() {
        let piped = nodes().render();
        let widest = piped.lines().map(UnicodeWidthStr::width).max().unwrap();
        assert_eq!(fit_table(&nodes(), widest), piped);
        assert_ne!(fit_table(&nodes(), widest - 1), piped);
    }

    #[test]
    fn headings_break_and_the_widest_column_moves_below_its_row() {
        let expected = [
            "NAME  ADDRESS                     CODE",
            "                               CHANGES",
            "n1    node-1.example.com:7400        3",
            "東京  [::1]:7400                    12",
            "  note: the driver is too old for 東京",
            "        and must be replaced",
        ];
        assert_eq!(fit_table(&nodes(), 40), expected.join("\n") + "\n");
    }

    #[test]
    fn every_width_is_kept_and_no_value_is_lost() {
        let table = nodes();
        for width in 4..120 {
            let text = fit_table(&table, width);
            assert!(text.lines().all(|line| line.width() <= width), "{width}:\n{text}");
            let joined: String = text.split_whitespace().collect();
            for cell in table.rows.iter().flatten().filter(|cell| *cell != "-") {
                assert!(joined.contains(&cell.replace(' ', "")), "{width} lacks {cell}:\n{text}");
            }
        }
        // A wide character cannot fit, but must not loop.
        assert_eq!(wrap("東京", 4, 1), "東\n京\n");
    }
}
