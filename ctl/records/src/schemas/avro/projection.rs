//! The steps that take the wanted values out of a record of one schema.

use std::sync::Arc;

use apache_avro::Schema;

use super::{Input, Named, Types};
use crate::cell::Cell;
use crate::error::Error;
use crate::schemas::wanted::{LEAVES_MAX, join};
use crate::schemas::{Projection, Wanted, fill, invalid};

enum Step {
    /// A value, its place among the names, and the columns that take it.
    Leaf(Schema, usize, Vec<usize>),
    Record(Vec<Step>),
    /// Fields of the same name in different branches are one column.
    Union(Vec<Step>),
}

pub(crate) struct Plan {
    named: Arc<Named>,
    root: Step,
    /// The schema's values, as far as it was flattened.
    pub names: Vec<String>,
    /// For each column, its place among them.
    pub places: Vec<Option<usize>>,
}

struct Planner<'a> {
    named: &'a Named,
    wanted: &'a Wanted<'a>,
    names: Vec<String>,
    steps: usize,
}

impl Planner<'_> {
    fn step(&mut self, schema: &Schema, name: &str, depth: usize) -> Result<Step, Error> {
        self.steps += 1;
        if self.steps > LEAVES_MAX {
            return Err(invalid(format_args!("the schema has more than {LEAVES_MAX} fields")));
        }
        let named = self.named;
        let is_record = |schema: &Schema| matches!(named.resolve(schema), Schema::Record(_));
        Ok(match named.resolve(schema) {
            Schema::Record(record) if self.wanted.leads_into(name, depth) => {
                let fields = record.fields.iter().map(|it| self.step(&it.schema, &join(name, &it.name), depth + 1));
                Step::Record(fields.collect::<Result<_, _>>()?)
            }
            Schema::Union(union) if union.variants().iter().any(is_record) && self.wanted.leads_into(name, depth) => {
                let branch = |branch: &Schema| match branch {
                    Schema::Null => Ok(Step::Record(Vec::new())),
                    other => self.step(other, name, depth),
                };
                Step::Union(union.variants().iter().map(branch).collect::<Result<_, _>>()?)
            }
            leaf => {
                let name = if depth == 0 { "value" } else { name };
                let place = self.names.iter().position(|known| known == name).unwrap_or(self.names.len());
                if place == self.names.len() {
                    self.names.push(name.to_owned());
                }
                Step::Leaf(leaf.clone(), place, Vec::new())
            }
        })
    }
}

impl Step {
    fn bind(&mut self, places: &[Option<usize>]) {
        match self {
            Self::Leaf(_, place, columns) => columns.extend((0..places.len()).filter(|at| places[*at] == Some(*place))),
            Self::Record(steps) | Self::Union(steps) => steps.iter_mut().for_each(|step| step.bind(places)),
        }
    }

    fn read<'a>(&'a self, input: &mut Input<'a>, cells: &mut [Cell<'a>]) -> Result<(), Error> {
        match self {
            Self::Leaf(schema, _, columns) if columns.is_empty() => input.skip(schema, 0),
            Self::Leaf(schema, _, columns) => input.value(schema, 0).map(|value| fill(cells, columns, value)),
            Self::Record(steps) => steps.iter().try_for_each(|step| step.read(input, cells)),
            Self::Union(steps) => input.choice(steps)?.read(input, cells),
        }
    }
}

impl Plan {
    pub(crate) fn new(types: &Types, wanted: &Wanted<'_>) -> Result<Self, Error> {
        let mut planner = Planner { named: &types.named, wanted, names: Vec::new(), steps: 0 };
        let mut root = planner.step(&types.root, "", 0)?;
        let places = wanted.bind(&planner.names)?;
        root.bind(&places);
        Ok(Self { named: types.named.clone(), root, names: planner.names, places })
    }
}

impl Projection for Plan {
    fn read<'a>(&'a self, bytes: &mut &'a [u8], cells: &mut [Cell<'a>]) -> Result<(), Error> {
        let mut input = Input::new(bytes, &self.named);
        self.root.read(&mut input, cells)?;
        *bytes = input.bytes;
        Ok(())
    }
}
