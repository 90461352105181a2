//! Tests of the manual's examples: Rust blocks compile, and command lines and manifests parse.

#[cfg(doctest)]
#[doc = include_str!("../../README.md")]
#[doc = include_str!("../../docs/tutorial.md")]
#[doc = include_str!("../../docs/develop/client.md")]
#[doc = include_str!("../../docs/develop/sets.md")]
#[doc = include_str!("../../docs/develop/models.md")]
#[doc = include_str!("../../docs/develop/packages.md")]
#[doc = include_str!("../../docs/develop/producers.md")]
#[doc = include_str!("../../docs/develop/topics.md")]
struct Pages;

#[cfg(test)]
mod tests {
    use std::path::{Path, PathBuf};

    use clap::error::ErrorKind;

    /// Every fenced block of `language` in the pages below `path`.
    fn blocks(path: &Path, language: &str) -> Vec<(PathBuf, String)> {
        if let Ok(entries) = path.read_dir() {
            return entries.flat_map(|entry| blocks(&entry.unwrap().path(), language)).collect();
        }
        if path.extension().is_none_or(|extension| extension != "md") {
            return Vec::new();
        }
        let page = std::fs::read_to_string(path).unwrap();
        let fenced = page.split("```").skip(1).step_by(2);
        let bodies = fenced.filter_map(|block| block.strip_prefix(language)?.strip_prefix('\n'));
        bodies.map(|body| (path.to_owned(), body.to_owned())).collect()
    }

    fn docs() -> PathBuf {
        Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs")
    }

    #[test]
    fn every_manifest_parses() {
        let mut manifests = blocks(&docs(), "yaml");
        manifests.retain(|(_, text)| text.contains("kind: ActorSet") || text.contains("kind: Topic"));
        assert!(!manifests.is_empty());
        for (page, text) in manifests {
            ringfleet_commands::document::parse_all(&page.display().to_string(), &text).unwrap();
        }
    }

    #[test]
    fn every_subcommand_and_flag_exists() {
        let mut checked = 0;
        for (page, script) in [blocks(&docs(), "sh"), blocks(&docs(), "console")].concat() {
            for line in script.replace("\\\n", " ").lines() {
                // Only the plain words before a comment, quoted JSON, redirection or ellipsis are checked.
                let plain = line.split(['#', '\'', '|', '>', '<', '&', ';']).next().unwrap();
                let words: Vec<_> = plain.split_whitespace().filter(|word| !["$", "..."].contains(word)).collect();
                if !matches!(words.first(), Some(&"ringfleet" | &"bank")) {
                    continue;
                }
                checked += 1;
                // Placeholders such as HOST:PORT are not valid values, so other errors are expected.
                if let Err(error) = ringfleet_cli::grammar().try_get_matches_from(words) {
                    let is_unknown = matches!(error.kind(), ErrorKind::UnknownArgument | ErrorKind::InvalidSubcommand);
                    assert!(!is_unknown, "{}: {line}\n{error}", page.display());
                }
            }
        }
        assert!(checked > 0);
    }
}
