//! Which changes to an actor type keep its actors, and how their state carries over to the new build.

use super::report::{FieldReport, MessageReport, TypeReport};
use std::collections::BTreeMap;
use std::ops::Range;

exported! {
    /// One build of a set's actor type, and where it runs.
    pub struct BuildInfo {
        /// The type's code.
        pub code_hash: u64,
        /// The type's state layout.
        pub layout_hash: u64,
        /// The live nodes that carry it and may run the set.
        pub nodes: Vec<String>,
        /// The set's shards on them.
        pub shards: u32,
        /// Why it can take no more shards of the set.
        pub problem: Option<String>,
    }
}

impl FieldReport {
    fn bytes(&self) -> Range<usize> {
        let start = usize::from(self.offset_bytes);
        start..start + self.scalar.bytes() * usize::from(self.count.max(1))
    }

    fn type_name(&self) -> String {
        if self.count == 0 {
            self.scalar.name().to_owned()
        } else {
            format!("[{}; {}]", self.scalar.name(), self.count)
        }
    }
}

impl TypeReport {
    /// Checks that actors of this build can continue in the build `new`, with their pending messages and timers.
    ///
    /// # Errors
    /// The first change that prevents it, in words.
    pub fn check_successor(&self, new: &Self) -> Result<(), String> {
        if self.layout_hash != new.layout_hash {
            self.state_mapping(new)?;
        }
        for old in &self.handles {
            let Some(message) = new.handles.iter().find(|message| message.kind == old.kind) else { continue };
            if message != old {
                return Err(format!("message {} becomes {}", signature(self, old), signature(new, message)));
            }
            self.check_bulk_message(new, old)?;
            for field in &old.fields {
                let path = format!("{}::{}", old.name, field.name);
                self.check_shape(new, &path, field, field)?;
                if let (Some(before), Some(after)) = (self.enums.get(&path), new.enums.get(&path)) {
                    check_variants(&path, before, after)?;
                }
            }
        }
        Ok(())
    }

    /// For each state field, its bytes in this build's state and its offset in the state of `new`.
    ///
    /// # Errors
    /// The first field that `new` does not have under the same name and type.
    #[doc(hidden)]
    pub fn state_mapping(&self, new: &Self) -> Result<Vec<(Range<usize>, usize)>, String> {
        if let Some(mapping) = self.large_state_mapping(new) {
            return mapping;
        }
        let described: usize = self.state.iter().map(|field| field.bytes().len()).sum();
        if described + (self.padding_bytes as usize) < self.state_bytes as usize {
            return Err("the running build does not describe its whole state".to_owned());
        }
        let by_name: BTreeMap<_, _> = new.state.iter().map(|field| (&field.name, field)).collect();
        let map = |old: &FieldReport| {
            let name = &old.name;
            let field = by_name.get(name).ok_or_else(|| format!("field `{name}` is missing"))?;
            self.check_shape(new, name, old, field)?;
            if (field.scalar, field.count) != (old.scalar, old.count) {
                return Err(format!("field `{name}` changes from {} to {}", old.type_name(), field.type_name()));
            }
            match (self.enums.get(name), new.enums.get(name)) {
                (None, None) => {}
                (Some(before), Some(after)) => check_variants(name, before, after)?,
                _ => return Err(format!("field `{name}` changes between an enum and a number")),
            }
            Ok((old.bytes(), field.bytes().start))
        };
        self.state.iter().map(map).collect()
    }

    /// Compares a field that holds a `bool`, string or vector in either build: its size alone does not identify the type.
    fn check_shape(&self, new: &Self, path: &str, before: &FieldReport, after: &FieldReport) -> Result<(), String> {
        if !self.shapes.contains_key(path) && !new.shapes.contains_key(path) {
            return Ok(());
        }
        let (before, after) = (self.typed(path, before).shape, new.typed(path, after).shape);
        if before.carries_over_to(&after) {
            return Ok(());
        }
        Err(format!("field `{path}` changes from {before} to {after}"))
    }
}

fn check_variants(field: &str, before: &BTreeMap<String, u32>, after: &BTreeMap<String, u32>) -> Result<(), String> {
    match before.iter().find(|&(name, value)| after.get(name) != Some(value)) {
        Some((name, value)) => Err(format!("the enum of `{field}` no longer has the variant `{name} = {value}`")),
        None => Ok(()),
    }
}

fn signature(ty: &TypeReport, message: &MessageReport) -> String {
    let declaration = |field: &FieldReport| {
        let shape = ty.shapes.get(&format!("{}::{}", message.name, field.name));
        format!("{}: {}", field.name, shape.map_or_else(|| field.type_name(), ToString::to_string))
    };
    let fields: Vec<_> = message.fields.iter().map(declaration).collect();
    format!("`{} {{ {} }}`", message.name, fields.join(", "))
}
