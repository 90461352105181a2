//! Tables in handlers: native code and the interpreter read the same rows, and fail at the same lines.

use ringfleet_actor::prelude::*;
use ringfleet_actor::table::bytes_of;
use ringfleet_actor::testing::{Effects, StateSlot, ask, drive_program_with_tables, drive_with_tables};
use ringfleet_actor::{ActorId, AnyTable, Behaviour, Category, Fault, Model, MultiModel, SetId, Table, TableData};

#[plain]
pub struct Rule {
    is_on: bool,
    limits: [[u32; 2]; 3],
}

const RULES: Table<Rule> = Table::new("rules");
const STEPS: Table<u16> = Table::new("steps");
const RISK: Model<2> = Model::new("risk");

#[message]
pub struct Look {
    row: u32,
    scores: u32,
}

#[message]
#[derive(Debug, PartialEq)]
pub struct Found {
    sum: u32,
    versions: u32,
    score: f32,
}

#[device_fn]
fn corner(rule: &Rule) -> u32 {
    rule.limits[2][1]
}

#[actor(name = "test.reader")]
#[derive(Default)]
pub struct Reader {
    features: [f32; 2],
}

#[handlers]
impl Reader {
    fn on_look(&mut self, m: &Look, ctx: &mut Ctx) {
        let rules = ctx.table(RULES);
        let mut sum = if rules.is_empty() { 0 } else { corner(&rules[m.row as usize]) };
        for (at, rule) in rules.iter().enumerate() {
            sum += if rule.is_on { ctx.table(RULES)[at].limits[at][0] } else { 0 };
        }
        for step in ctx.table(STEPS).iter() {
            sum += u32::from(*step) * ctx.table(STEPS).len() as u32;
        }
        let mut score = 0.0;
        for _ in 0..m.scores {
            self.features[1] = 2.0;
            score += ctx.score(RISK, &self.features);
        }
        ctx.reply(&Found { sum, versions: ctx.table_version(RULES) * 10 + ctx.table_version(RISK), score })
    }
}

fn data(table: impl AnyTable, version: u32, bytes: &[u8]) -> TableData {
    TableData::copy_of(&table.descriptor(), version, bytes).expect("valid")
}

/// `1 + 5 * a + 3 * b`, in 48 steps.
fn linear_model() -> Vec<u8> {
    use ringfleet_abi::model::{DENSE, MAGIC};
    let mut words = vec![MAGIC, DENSE, 2, 48, 0, 0, 1_f32.to_bits(), 1, 2, 1, 0, 0];
    words.extend([1_f32, 5.0, 3.0].iter().flat_map(|first| [first.to_bits()].into_iter().chain([0; 15])));
    bytes_of(&words)
}

fn look(row: u32, scores: u32, tables: &[TableData]) -> Effects {
    let (ty, message) = (Reader::DESCRIPTOR, [ask(ActorId::new(SetId(1), 1), &Look { row, scores })]);
    let native = drive_with_tables(ty, StateSlot::new(ty).bytes_mut(), &message, tables);
    let program = ty.program().expect("valid");
    assert_eq!(
        drive_program_with_tables(&program, StateSlot::new(ty).bytes_mut(), &message, tables).expect("valid"),
        native
    );
    native
}

#[test]
fn handlers_read_rows_versions_and_scores() {
    let rules = [
        Rule { is_on: false, limits: [[1, 2], [3, 4], [5, 6]] },
        Rule { is_on: true, limits: [[10, 20], [30, 40], [50, 60]] },
    ];
    let tables =
        [data(RULES, 4, &bytes_of(&rules)), data(STEPS, 1, &bytes_of(&[100_u16, 200])), data(RISK, 2, &linear_model())];
    assert_eq!(look(1, 2, &tables).sent::<Found>(), [Found { sum: 60 + 30 + 600, versions: 42, score: 14.0 }]);
    assert_eq!(look(9, 0, &[]).sent::<Found>(), [Found { sum: 0, versions: 0, score: 0.0 }]);
    assert_eq!(look(2, 0, &tables).failed, Some((0, Fault::OutOfBounds)));
    assert_eq!(look(0, 1, &tables[..2]).failed, Some((0, Fault::OutOfBounds)));
    assert_eq!([2730, 2731].map(|scores| look(0, scores, &tables).failed), [None, Some((0, Fault::OutOfFuel))]);
}

#[test]
fn a_type_lists_its_tables_in_the_order_of_their_slots_and_copies_no_row() {
    let (tables, program) = (Reader::DESCRIPTOR.tables(), Reader::DESCRIPTOR.program().expect("valid"));
    assert_eq!((tables.len(), tables.iter().map(|table| table.tag()).collect()), (3, program.table_tags()));
    let text = ringfleet_ir::cuda::device_code(&program).expect("valid").text;
    assert_eq!(text.matches("= &rf_rows<T").count(), 3);
    assert!(!text.contains("= rf_rows<T"), "{text}");
}

#[test]
fn invalid_rows_and_data_of_another_type_are_never_read() {
    let mut bytes = bytes_of(&[Rule { is_on: true, limits: [[7; 2]; 3] }; 2]);
    let problem = |bytes: &[u8]| TableData::copy_of(&RULES.descriptor(), 1, bytes).unwrap_err().problem;
    assert!(problem(&bytes[1..]).contains("not a whole number of rows of 28 bytes"));
    bytes[28] = 2;
    assert!(problem(&bytes).contains("row 1 has an invalid `bool`"));
    assert!(TableData::copy_of(&Model::<3>::new("risk").descriptor(), 1, &linear_model()).is_err());

    let (ty, other) = (Reader::DESCRIPTOR, data(Table::<[u8; 28]>::new("rules"), 1, &bytes));
    let message = [ask(ActorId::new(SetId(1), 1), &Look { row: 1, scores: 0 })];
    assert_eq!(drive_with_tables(ty, StateSlot::new(ty).bytes_mut(), &message, &[other]).sent::<Found>()[0].sum, 0);
}

const KINDS: MultiModel<2, 3> =
    Model::new("kinds").named(&["a", "b"]).categories(&[Category::by_value("b")]).with_outputs();

#[message]
#[derive(Debug, PartialEq)]
pub struct Classified {
    scores: [f32; 3],
}

#[actor(name = "test.classifier")]
#[derive(Default)]
pub struct Classifier {
    last: [f32; 3],
}

#[handlers]
impl Classifier {
    fn on_look(&mut self, m: &Look, ctx: &mut Ctx) {
        for _ in 0..m.scores {
            ctx.scores(KINDS, &[0.0, 0.0]);
        }
        self.last = ctx.scores(KINDS, &[m.row as f32, 2.0]);
        ctx.reply(&Classified { scores: self.last })
    }
}

/// The linear model for each output.
fn linear_outputs(count: u32) -> Vec<u8> {
    use ringfleet_abi::model::{MAGIC, SEVERAL};
    let mut words = vec![MAGIC, SEVERAL, 2, 48 * count, 0, 0, 0, count];
    words.extend((0..8).map(|at| 16 + 60 * at));
    [bytes_of(&words), linear_model().repeat(count as usize)].concat()
}

#[test]
fn handlers_get_several_outputs() {
    let classify = |scores: u32, tables: &[TableData]| {
        let (ty, message) = (Classifier::DESCRIPTOR, [ask(ActorId::new(SetId(1), 1), &Look { row: 1, scores })]);
        let native = drive_with_tables(ty, StateSlot::new(ty).bytes_mut(), &message, tables);
        let program = ty.program().expect("valid");
        let interpreted = drive_program_with_tables(&program, StateSlot::new(ty).bytes_mut(), &message, tables);
        assert_eq!(interpreted.expect("valid"), native);
        native
    };
    let two = [data(KINDS, 1, &linear_outputs(2))];
    assert_eq!(classify(0, &two).sent::<Classified>(), [Classified { scores: [12.0, 12.0, 0.0] }]);
    assert_eq!(classify(0, &[data(KINDS, 1, &linear_model())]).sent::<Classified>()[0].scores, [12.0, 0.0, 0.0]);
    assert_eq!([1364, 1365].map(|scores| classify(scores, &two).failed), [None, Some((0, Fault::OutOfFuel))]);
    assert_eq!(classify(0, &[]).failed, Some((0, Fault::OutOfBounds)));

    let problem = TableData::copy_of(&KINDS.descriptor(), 1, &linear_outputs(4)).unwrap_err().problem;
    assert_eq!(problem, "it has 4 outputs, but the handler takes 3");
    // Another type's declaration has let these in.
    let four = data(KINDS.model().with_outputs::<4>(), 1, &linear_outputs(4));
    assert_eq!(classify(0, &[four]).failed, Some((0, Fault::OutOfBounds)));
    let several = data(RISK.with_outputs::<2>(), 1, &linear_outputs(2));
    assert_eq!(look(0, 1, &[several]).failed, Some((0, Fault::OutOfBounds)));
}

#[test]
fn a_model_that_was_imported_for_other_features_is_refused_by_a_handler_that_names_them() {
    let signed = |features: [(&'static str, Option<&'static [&'static str]>); 2]| {
        [linear_model(), bytes_of(&ringfleet_abi::model::signature(features))].concat()
    };
    let takes =
        |bytes: &[u8]| [KINDS.descriptor(), RISK.descriptor()].map(|it| TableData::copy_of(&it, 1, bytes).is_ok());
    assert_eq!(takes(&linear_model()), [true, true]);
    assert_eq!(takes(&signed([("a", None), ("b", Some(&[]))])), [true, true]);
    assert_eq!(takes(&signed([("b", Some(&[])), ("a", None)])), [false, true]);
    assert_eq!(takes(&signed([("a", None), ("b", None)])), [false, true]);
    assert_eq!(KINDS.descriptor().layout_hash(), RISK.descriptor().layout_hash());
}
