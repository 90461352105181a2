//! The ledger, the rules and the model from files.

use std::ops::Range;
use std::path::Path;

use ringfleet_actor::{AnyTable, FieldType, Plain};
use ringfleet_actors::txmon::ledger::{Kind, LedgerProblem, Transaction};
use ringfleet_actors::txmon::v2::rules::{DEFAULT_RULES, FEATURES, MODEL, Rules};
use ringfleet_client::tables::{TableSchema, TableShape};
use ringfleet_commands::files::count;
use ringfleet_config::error::{CtlError, CtlResult};
use ringfleet_demo_data::{TXMON_MODELS, TXMON_RULES};
use ringfleet_records::read::{Column, Input, Options, Reader};
use ringfleet_records::{Error, excerpt};
use ringfleet_tables::{ModelOptions, import_declared};

use super::ledger::{Accounts, Entry, Policy, RULE_NAMES, country};
use crate::driver::dialect::{self, Dialect, Field, Names, advised};
use crate::driver::input::Table;
use crate::driver::output::iso_time;
use crate::driver::reading::Reading;
use crate::driver::source::Source;

/// The ledger is held in memory, so a longer one is refused.
const TRANSACTIONS_MAX: usize = 1 << 26;
/// Unix seconds from 2001 to 2286. As milliseconds they would all fall into early 1970.
const LIKE_SECONDS: Range<u64> = 1_000_000_000..10_000_000_000;

/// The first five are required.
const FIELDS: [Field; 7] =
    [("time_ms", &[]), ("kind", &[]), ("payer", &[]), ("payee", &[]), ("cents", &[]), ("label", &[]), ("country", &[])];

/// The default rules with the first built-in model, and what replaces them.
pub(super) fn policies(
    rules_file: Option<&Path>,
    model_file: Option<&Path>,
    options: &ModelOptions,
) -> CtlResult<[Policy; 2]> {
    let built_in = model(None, TXMON_MODELS[0], &ModelOptions::default())?;
    let (rules, model) = (rules(rules_file)?, model(model_file, TXMON_MODELS[1], options)?);
    Ok([Policy { rules: DEFAULT_RULES, model: built_in, versions: (1, 1) }, Policy { rules, model, versions: (2, 2) }])
}

fn model(path: Option<&Path>, built_in: &[u8], options: &ModelOptions) -> CtlResult<Vec<u8>> {
    let attempt = path.map_or("reading a built-in model".to_owned(), |path| format!("reading {}", path.display()));
    let file = path.map(std::fs::read).transpose().map_err(|error| CtlError::usage(&attempt, error))?;
    let (table, shape) = (MODEL.descriptor(), TableShape::Model { features: FEATURES.len() as u32 });
    let schema =
        TableSchema::new(table.name().to_owned(), table.layout_hash(), shape).declaring(table.named_features(), 1);
    let imported = import_declared(file.as_deref().unwrap_or(built_in), &schema, options);
    let imported = imported.map_err(|error| CtlError::usage(&attempt, error))?;
    if let Some(path) = path {
        let mut reading = Reading::new(&path.display().to_string());
        reading.note("features", format_args!("matched by name, if it has names, with {}", FEATURES.join(", ")));
        if let rows @ 1.. = imported.checked_rows() {
            reading.note("checked", format_args!("{} as predicted", count(rows as u64, "row")));
        }
        imported.warnings().iter().for_each(|warning| reading.warn(warning));
        reading.print(imported.description());
    }
    Ok(imported.bytes().to_vec())
}

/// Reads the one row, which has a column for each field.
fn rules(path: Option<&Path>) -> CtlResult<Rules> {
    let FieldType::Struct(_, fields) = Rules::TYPE else { unreachable!("`Rules` is a struct") };
    let columns: Vec<_> = fields.iter().map(|field| Column::required(field.name)).collect();
    let mut table = match path {
        Some(path) => Table::open(path, &columns, &Options::default())?,
        None => Table::new(Input::from_reader(TXMON_RULES), "the built-in rules", &columns, &Options::default())?,
    };
    if !table.advance()? {
        return Err(table.error("no row of thresholds in it"));
    }
    let mut bytes = [0; size_of::<Rules>()];
    for (column, field) in fields.iter().enumerate() {
        let text = table.reader.integer_text(column).map_err(|error| table.error(error))?;
        let (value, expected) = match field.ty {
            FieldType::F32 => (text.parse().map(f32::to_bits).ok(), "a number"),
            _ => (text.parse().ok(), "a whole number from 0 to 4294967295"),
        };
        let value =
            value.ok_or_else(|| table.row_error(format_args!("{} is `{text}`; expected {expected}", field.name)))?;
        bytes[field.offset..][..4].copy_from_slice(&value.to_le_bytes());
    }
    if table.advance()? {
        return Err(table.row_error("a second row of thresholds; expected one"));
    }
    if path.is_some() {
        table.report();
    }
    Ok(Rules::from_bytes(&bytes).expect("all fields are 32-bit numbers"))
}

/// Reads a ledger, and says how. The first wrong row ends it.
pub(super) fn ledger(path: &Path, dialect: &Dialect) -> CtlResult<(Vec<Entry>, Accounts)> {
    let mut table = dialect.table(&Source::open(path)?, &FIELDS, 5, &[], None)?;
    let (mut ledger, mut first_place, mut names) = (Vec::<Entry>::new(), None, Names::default());
    // For each name, the number that it spells. The first stands for the payer of a deposit.
    let mut numbers = vec![Some(names.number("-"))];
    while table.advance()? {
        let mut values = values(&table.reader).map_err(|error| table.error(advised(&error)))?;
        for (column, field) in [(2, "payer"), (3, "payee")] {
            if matches!(values[column].as_str(), "" | "-") || column == 2 && values[1] == "deposit" {
                continue;
            }
            let name = dialect::name(&table, column, field)?;
            let whole = name.strip_suffix(".0").filter(|digits| digits.bytes().all(|byte| byte.is_ascii_digit()));
            let account = names.number(whole.unwrap_or(name.trim()));
            if account as usize == numbers.len() {
                numbers.push(values[column].parse().ok());
            }
            values[column] = account.to_string();
        }
        let entry = entry(&values).map_err(|cause| match cause {
            LedgerProblem::Itself { account } => {
                table.row_error(format_args!("account {} pays itself", excerpt(&names.list[account as usize])))
            }
            cause => table.row_error(explain(&cause)),
        })?;
        if ledger.last().is_some_and(|before| before.transaction.time_ms > entry.transaction.time_ms) {
            return Err(table.row_error(LedgerProblem::Order));
        }
        if ledger.len() == TRANSACTIONS_MAX {
            return Err(table.row_error(format_args!("more than {TRANSACTIONS_MAX} transactions")));
        }
        ledger.push(entry);
        first_place.get_or_insert(table.reader.place());
    }
    let Some(place) = first_place else { return Err(table.error(LedgerProblem::Empty)) };
    if ledger.iter().all(|entry| LIKE_SECONDS.contains(&entry.transaction.time_ms)) {
        let first = ledger[0].transaction.time_ms;
        return Err(
            table.error(format_args!("{place}: time_ms is {first}, which looks like seconds; multiply by 1000"))
        );
    }
    let texts = Vec::from_iter(names.list.iter().filter(|name| *name != "-" && name.parse::<u128>().is_err()));
    if let Some(text) = texts.first().filter(|_| 2 * texts.len() + 1 < names.list.len() && numbers.contains(&None)) {
        table.reading.warn(format_args!("most accounts are numbers, but `{}` is not", excerpt(text)));
    }
    let accounts = match numbers.into_iter().collect::<Option<Vec<u32>>>() {
        Some(numbers) => {
            for Entry { transaction: it, .. } in &mut ledger {
                (it.payer, it.payee) = (numbers[it.payer as usize], numbers[it.payee as usize]);
                if it.payer == it.payee && it.kind != Kind::Deposit {
                    return Err(table.error(LedgerProblem::Itself { account: it.payer }));
                }
            }
            table.reading.note("accounts", "numbers");
            Accounts::default()
        }
        None => {
            table.reading.note("accounts", "names, because not all are 32-bit numbers");
            dialect::warn_of_twins(&names.list, "accounts", &mut table.reading);
            Accounts(names.list)
        }
    };
    if let Some(name) = dialect.chosen("cents").filter(|name| !name.to_lowercase().contains("cent")) {
        table.reading.warn(format_args!("`{}` is read as cents, so 12 means 0.12", excerpt(name)));
    }
    let [first, last] = [0, ledger.len() - 1].map(|at| iso_time(ledger[at].transaction.time_ms as i64));
    table.reading.note("period", format_args!("{first} to {last}; amounts are cents"));
    table.report();
    Ok((ledger, accounts))
}

fn entry([time, kind, payer, payee, cents, label, place]: &[String; 7]) -> Result<Entry, LedgerProblem> {
    let transaction = Transaction::from_columns([time, kind, payer, payee, cents, ""])?;
    let rule = RULE_NAMES.iter().find(|(_, name)| name == label).map(|(rule, _)| *rule);
    if rule.is_none() && !label.is_empty() {
        return Err(LedgerProblem::Field { field: "label", text: label.chars().take(24).collect() });
    }
    Ok(Entry { transaction, country: country(place.trim()), label: rule })
}

/// Adds what a wrong value should have been.
fn explain(problem: &LedgerProblem) -> String {
    match problem {
        LedgerProblem::Field { field, text } if text.is_empty() => format!("{field} is missing"),
        LedgerProblem::Field { field, .. } => {
            let expected = match *field {
                "time_ms" => "whole Unix milliseconds or an ISO 8601 time",
                "kind" => "purchase, transfer, salary or deposit",
                "label" => "velocity, structuring, round_trip, amount, geography, fan_in, fan_out, model or nothing",
                "payer" | "payee" => "a number or a name",
                "cents" => "a positive 32-bit number without separators",
                _ => return problem.to_string(),
            };
            format!("{problem}; expected {expected}")
        }
        _ => problem.to_string(),
    }
}

/// The current row in the ledger's own spelling.
fn values(reader: &Reader) -> Result<[String; 7], Error> {
    let integer = |column| reader.integer_text(column).map(String::from);
    let word = |column| reader.text(column).map(|text| text.to_lowercase());
    let (kind, payer) = (word(1)?, integer(2)?);
    let payer = if payer.is_empty() && kind == "deposit" { "-".to_owned() } else { payer };
    // The column may have another name, and with it another unit or none.
    let time = reader.time(0, None).ok().flatten().map(|moment| moment.nanos.div_euclid(1_000_000).to_string());
    // An unreadable country is an unknown one: the column may be there for another purpose.
    Ok([
        time.map_or_else(|| integer(0), Ok)?,
        kind,
        payer,
        integer(3)?,
        integer(4)?,
        word(5)?,
        word(6).unwrap_or_default(),
    ])
}

#[cfg(test)]
mod tests {
    use ringfleet_actors::txmon::v2::rules::Rule;

    use super::*;
    use crate::driver::input::with_file;

    const CLEAN: &str = "time_ms,kind,payer,payee,cents,label\n1767604153000,purchase,1,2,420,\n\
                         1767604160000,deposit,-,3,975000,structuring\n";

    fn ledger(path: &Path) -> CtlResult<Vec<Entry>> {
        Ok(super::ledger(path, &Dialect::default())?.0)
    }

    #[test]
    fn accounts_that_are_no_small_numbers_keep_their_names() {
        let text = CLEAN.replace(",1,2,", ",DE89 3704,4111111111111111,").replace(",3,", ",4111111111111111.0,");
        let (entries, accounts) = with_file(&text, |path| super::ledger(path, &Dialect::default())).expect("a ledger");
        let names =
            entries.iter().flat_map(|it| [it.transaction.payer, it.transaction.payee].map(|it| accounts.name(it)));
        assert_eq!(Vec::from_iter(names), ["DE89 3704", "4111111111111111", "-", "4111111111111111"]);
        assert_eq!(entries[0].transaction.payee, entries[1].transaction.payee);
        crate::driver::reading::assert_said(&["names, because not all", "2026-01-05T09:09:13Z to"], 0);
        let rounded = with_file(text.replace("4111111111111111.0", "4.11111E+15"), ledger).expect_err("lost digits");
        assert!(rounded.starts_with("line 3: the payee `4.11111E+15` looks like a number that"), "{rounded}");
        assert!(with_file(CLEAN.replace(",2,", ",about 2,"), ledger).is_ok());
        crate::driver::reading::assert_said(&["most accounts are numbers, but `about 2` is not"], 1);
        let numbered = with_file(CLEAN.replace(",1,2,", ",9.0E+01,007,"), ledger).expect("a ledger");
        assert_eq!((numbered[0].transaction.payer, numbered[0].transaction.payee), (90, 7));
    }

    #[test]
    fn a_saved_ledger_gives_the_clean_transactions_or_names_its_fault() {
        let clean = with_file(CLEAN, ledger).expect("a ledger");
        let read = |it: &Entry| (it.transaction.cents, it.label, it.country);
        assert_eq!(Vec::from_iter(clean.iter().map(read)), [(420, None, 0), (975_000, Some(Rule::Structuring), 0)]);
        let saved = CLEAN.replace("420", "420.0").replace("deposit,-", "Deposit,").replace(',', ";");
        assert_eq!(with_file(format!("\u{feff}{saved}\n\n"), ledger), Ok(clean));
        let error = |text: String| with_file(text, ledger).expect_err("a bad ledger");
        let seconds = CLEAN.replace("000,p", ",p").replace("000,d", ",d");
        assert_eq!(error(seconds), "line 2: time_ms is 1767604153, which looks like seconds; multiply by 1000");
        assert_eq!(error(CLEAN.replace(",2,", ",NA,")), "line 2: payee is missing");
        assert!(
            error(CLEAN.replace("purchase", "\x1b")).starts_with("line 2: `\\u{1b}` is no kind; expected purchase")
        );
    }

    #[test]
    fn countries_and_the_labels_of_all_rules_are_read() {
        let text =
            "time_ms,kind,payer,payee,cents,country,label\n1,transfer,1,2,3,de,fan_in\n2,purchase,1,2,3,,Model\n";
        let entries = with_file(text, ledger).expect("a ledger");
        let read = Vec::from_iter(entries.iter().map(|it| (it.country, it.label, it.suspect())));
        assert_eq!(read, [(country("DE"), Some(Rule::FanIn), 2), (0, Some(Rule::Model), 1)]);
        let error = with_file(text.replace("Model", "fraud"), ledger).expect_err("an unknown label");
        assert!(error.starts_with("line 3: `fraud` is no label; expected velocity"), "{error}");
    }

    #[test]
    fn a_model_from_a_file_is_described() {
        assert_eq!(
            with_file(TXMON_MODELS[1], |path| model(Some(path), &[], &ModelOptions::default())).ok(),
            Some(model(None, TXMON_MODELS[1], &ModelOptions::default()).expect("a model"))
        );
        crate::driver::reading::assert_said(&[": XGBoost", "with cents, is_transfer, hour"], 2);
    }

    #[test]
    fn a_file_of_rules_gives_its_row_or_names_its_fault() {
        let text = str::from_utf8(TXMON_RULES).expect("text");
        let read = |text: String| with_file(text, |path| rules(Some(path)));
        let stricter = read(text.to_owned()).expect("rules");
        assert_eq!((stricter.velocity_count, stricter.model_score, stricter.model_mute_ms), (10, 0.4, 86_400_000));
        let (header, row) = text.split_once('\n').expect("two lines");
        for (text, cause) in [
            (format!("{header}\n"), "no row of thresholds"),
            (format!("{text}{row}"), "line 3: a second row"),
            (format!("{header}\n-{row}"), "line 2: velocity_window_ms is `-3600000`; expected a whole number"),
            (text.replace("fan_in_cents", "fanin"), "no column `fan_in_cents`"),
        ] {
            let error = read(text).expect_err(cause);
            assert!(error.contains(cause), "{error}");
        }
    }
}
