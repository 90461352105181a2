//! Protobuf. `protox` compiles schemas, and `prost-reflect` encodes, and decodes what is not a plain field.

mod known;
mod maps;
mod projection;
mod tree;
mod write;

use base64::Engine as _;
use prost::Message as _;
use prost_reflect::prost_types::FileDescriptorProto;
use prost_reflect::{FileDescriptor, MessageDescriptor};
use protox::file::{self, FileResolver, GoogleFileResolver};

use super::{Codec, Output, Projection, Wanted, invalid};
use crate::error::Error;
use crate::names;

/// What the schema itself is called in errors.
const ROOT: &str = "schema";

pub(super) struct File(FileDescriptor);

/// Texts by the names under which they are imported.
struct Sources(Vec<(String, String)>);

impl FileResolver for Sources {
    fn open_file(&self, name: &str) -> Result<file::File, protox::Error> {
        let given = self.0.iter().find(|(known, _)| known == name).map(|(_, text)| text.as_str());
        let Some(text) = given.or_else(|| known::source(name)) else {
            return GoogleFileResolver::new().open_file(name);
        };
        // A registry may have the compiled file, in Base64.
        let compiled = base64::prelude::BASE64_STANDARD.decode(text).ok();
        match compiled.and_then(|bytes| FileDescriptorProto::decode(&bytes[..]).ok()) {
            Some(file) => Ok(FileDescriptorProto { name: Some(name.to_owned()), ..file }.into()),
            None => file::File::from_source(name, text),
        }
    }
}

impl File {
    pub(super) fn parse(text: &str, imports: &[(String, String)]) -> Result<Self, Error> {
        let sources =
            Sources([(ROOT.to_owned(), text.to_owned())].into_iter().chain(imports.iter().cloned()).collect());
        let mut compiler = protox::Compiler::with_file_resolver(sources);
        // Its `Debug` has the line.
        compiler
            .open_file(ROOT)
            .map_err(|error| invalid(format_args!("the Protobuf schema is not valid: {error:?}")))?;
        let pool = compiler.descriptor_pool();
        maps::check_entries(&pool)?;
        pool.get_file_by_name(ROOT).map(Self).ok_or_else(|| invalid("the schema is empty"))
    }

    fn message(&self, path: &[usize]) -> Result<MessageDescriptor, Error> {
        let outer = path.first().and_then(|at| self.0.messages().nth(*at));
        let found = path.iter().skip(1).fold(outer, |outer, at| outer?.child_messages().nth(*at));
        found.ok_or_else(|| invalid(format_args!("the schema has no message {path:?}")))
    }
}

fn list(messages: impl Iterator<Item = MessageDescriptor>, outer: &[usize], all: &mut Vec<(String, Vec<usize>)>) {
    for (at, message) in messages.enumerate().filter(|(_, message)| !message.is_map_entry()) {
        let path = [outer, &[at]].concat();
        all.push((message.full_name().to_owned(), path.clone()));
        list(message.child_messages(), &path, all);
    }
}

impl Codec for File {
    fn path_of(&self, name: Option<&str>) -> Result<Vec<usize>, Error> {
        let mut all = Vec::new();
        list(self.0.messages(), &[], &mut all);
        let is_meant = |full: &str| {
            name.is_none_or(|name| {
                full.strip_suffix(name).is_some_and(|outer| outer.is_empty() || outer.ends_with('.'))
            })
        };
        all.iter().find(|(full, _)| is_meant(full)).map(|(_, path)| path.clone()).ok_or_else(|| {
            let known = names::list(&Vec::from_iter(all.iter().map(|(full, _)| full)));
            invalid(format_args!("the schema has no message `{}`; it has {known}", name.unwrap_or_default()))
        })
    }

    fn project(&self, path: &[usize], wanted: &Wanted<'_>) -> Result<Box<dyn Projection>, Error> {
        projection::new(&self.message(path)?, wanted)
    }

    fn write(&self, path: &[usize], output: &Output<'_>, bytes: &mut Vec<u8>) -> Result<(), Error> {
        write::message(&self.message(path)?, output, "")?.encode(bytes).map_err(invalid)
    }
}
