//! Where the schemas of Avro and Protobuf records come from: a registry, or a local file.

pub(crate) mod frame;
mod registry;

use std::path::Path;

use ringfleet_records::schemas::{Language, Schema};

pub(crate) use self::registry::Registry;
use crate::failure::{Failure, Outcome};
use crate::http;

/// Schemas that one schema may refer to, directly or through others.
const IMPORTS_MAX: usize = 256;

/// The text of a schema, with those that it refers to.
pub(crate) struct Document {
    /// As a registry names it.
    pub kind: String,
    pub text: String,
    pub imports: Vec<(String, String)>,
}

fn kind_of(language: Language) -> String {
    language.name().to_uppercase()
}

fn read_text(path: &Path) -> Outcome<String> {
    let text = ringfleet_config::yaml::decode(&http::read(path)?);
    text.map_err(|error| Failure::fatal(format_args!("reading {}", path.display()), error))
}

/// What may be the imports of a Protobuf file. The compiler decides, and names those that are missing.
fn imported(text: &str) -> impl Iterator<Item = &str> {
    text.split("import").skip(1).filter_map(|rest| rest.split(';').next()?.split(['"', '\'']).nth(1))
}

impl Document {
    /// A Protobuf file's imports are sought from its folder and from each above it.
    pub(crate) fn read(language: Language, path: &Path) -> Outcome<Self> {
        let (text, mut imports) = (read_text(path)?, Vec::<(String, String)>::new());
        let mut wanted = Vec::from_iter(imported(&text).filter(|_| language == Language::Protobuf).map(str::to_owned));
        while let Some(name) = wanted.pop().filter(|_| imports.len() < IMPORTS_MAX) {
            let found = path.ancestors().skip(1).map(|folder| folder.join(&name)).find(|path| path.is_file());
            if let Some(path) = found.filter(|_| imports.iter().all(|(known, _)| *known != name)) {
                let text = read_text(&path)?;
                wanted.extend(imported(&text).map(str::to_owned));
                imports.push((name, text));
            }
        }
        Ok(Self::new(language, text, imports))
    }

    pub(crate) fn new(language: Language, text: String, imports: Vec<(String, String)>) -> Self {
        Self { kind: kind_of(language), text, imports }
    }

    pub(crate) fn parse(&self, language: Language) -> Result<Schema, String> {
        if self.kind != kind_of(language) {
            return Err(format!("its type is {}, not {}", ringfleet_records::excerpt(&self.kind), kind_of(language)));
        }
        Schema::parse(language, &self.text, &self.imports).map_err(|error| error.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_files_imports_are_found_from_its_include_root() {
        let root = tempfile::tempdir().unwrap();
        std::fs::create_dir_all(root.path().join("acme/pay")).unwrap();
        for (name, text) in [
            ("acme/pay/a.proto", "// important\nimport public \"acme/b.proto\"; import 'google/protobuf/any.proto';"),
            ("acme/b.proto", "import \"acme/c.proto\";"),
            ("acme/c.proto", "import \"acme/b.proto\";"),
        ] {
            std::fs::write(root.path().join(name), text).unwrap();
        }
        let read = Document::read(Language::Protobuf, &root.path().join("acme/pay/a.proto")).unwrap();
        assert_eq!(Vec::from_iter(read.imports.iter().map(|it| &it.0)), ["acme/b.proto", "acme/c.proto"]);
    }
}
