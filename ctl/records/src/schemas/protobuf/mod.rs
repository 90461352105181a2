//! Protobuf. `protox` compiles schemas, and `prost-reflect` encodes, and decodes what is not a plain field.

mod known;
mod maps;
pub(super) mod outline;
mod projection;
mod tree;
mod write;

use std::collections::BTreeSet;

use base64::Engine as _;
use prost::Message as _;
use prost_reflect::prost_types::{DescriptorProto, EnumDescriptorProto, FileDescriptorProto};
use prost_reflect::{FileDescriptor, MessageDescriptor};
use protox::file::{self, FileResolver, GoogleFileResolver};

use super::wanted::join;
use super::{Codec, Projection, Wanted, WriteRecord, invalid};
use crate::error::Error;
use crate::names;

/// What the schema itself is called in errors.
const ROOT: &str = "schema";

pub(super) struct File {
    descriptor: FileDescriptor,
    /// The full names of the entries of `map` fields, which are messages that the text does not have.
    generated: BTreeSet<String>,
}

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
            None => {
                let mut file = file::File::from_source(name, text)?.file_descriptor_proto().clone();
                drop_custom_options(&mut file);
                Ok(file.into())
            }
        }
    }
}

/// They do not bear on the encoding, and a registry takes them without the import that declares them, as Connect's converter writes them.
fn drop_custom_options(file: &mut FileDescriptorProto) {
    macro_rules! clear {
        ($items:expr) => {
            for options in IntoIterator::into_iter($items).filter_map(|item| item.options.as_mut()) {
                options.uninterpreted_option.retain(|option| option.name.iter().all(|part| !part.is_extension));
            }
        };
    }
    fn clear_types(messages: &mut [DescriptorProto], enums: &mut [EnumDescriptorProto]) {
        clear!(enums.iter_mut().flat_map(|it| &mut it.value));
        clear!(enums);
        for message in messages {
            clear!(message.field.iter_mut().chain(&mut message.extension));
            clear!(&mut message.oneof_decl);
            clear_types(&mut message.nested_type, &mut message.enum_type);
            clear!([message]);
        }
    }
    clear_types(&mut file.message_type, &mut file.enum_type);
    file.service.clear();
    clear!([file]);
}

/// Adds the entries that the parser has made. One that the text spells out still has its option as text.
fn find_generated(messages: &[DescriptorProto], outer: &str, all: &mut BTreeSet<String>) {
    for message in messages {
        let name = join(outer, message.name());
        find_generated(&message.nested_type, &name, all);
        if message.options.as_ref().is_some_and(|options| options.map_entry()) {
            all.insert(name);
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
        let mut generated = BTreeSet::new();
        if let Ok(parsed) = file::File::from_source(ROOT, text) {
            let parsed = parsed.file_descriptor_proto();
            find_generated(&parsed.message_type, parsed.package(), &mut generated);
        }
        Ok(Self { descriptor: pool.get_file_by_name(ROOT).ok_or_else(|| invalid("the schema is empty"))?, generated })
    }

    fn is_written(&self, message: &MessageDescriptor) -> bool {
        !self.generated.contains(message.full_name())
    }

    /// Java counts the messages of the text. Other clients count generated entries too, which is tried if that leads nowhere.
    fn message(&self, path: &[usize]) -> Result<MessageDescriptor, Error> {
        let follow = |counts_all: bool| {
            let outer = path.first().and_then(|at| self.descriptor.messages().nth(*at));
            let child = |outer: Option<MessageDescriptor>, at: &usize| {
                outer?.child_messages().filter(|it| counts_all || self.is_written(it)).nth(*at)
            };
            path.iter().skip(1).fold(outer, child)
        };
        follow(false)
            .or_else(|| follow(true))
            .ok_or_else(|| invalid(format_args!("the schema has no message {path:?}")))
    }

    fn list(&self, messages: Vec<MessageDescriptor>, outer: &[usize], all: &mut Vec<(String, Vec<usize>)>) {
        let counted = messages.into_iter().filter(|it| self.is_written(it)).enumerate();
        for (at, message) in counted.filter(|(_, message)| !message.is_map_entry()) {
            let path = [outer, &[at]].concat();
            all.push((message.full_name().to_owned(), path.clone()));
            self.list(message.child_messages().collect(), &path, all);
        }
    }
}

impl Codec for File {
    fn path_of(&self, name: Option<&str>) -> Result<Vec<usize>, Error> {
        let mut all = Vec::new();
        self.list(self.descriptor.messages().collect(), &[], &mut all);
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

    fn naming(&self, path: &[usize]) -> Result<Box<dyn Projection>, Error> {
        Ok(Box::new(Some(self.message(path)?.full_name().to_owned())))
    }

    fn writer(&self, path: &[usize]) -> Result<Box<dyn WriteRecord>, Error> {
        Ok(Box::new(write::Writer::new(&self.message(path)?)))
    }
}
