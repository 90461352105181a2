//! Removes from a report what tells whose machine it is, and the secrets of the environment.

use serde_json::Value;

/// A variable with one of these in its name may hold a secret.
const SECRET_NAMES: [&str; 6] = ["SECRET", "TOKEN", "PASSW", "CREDENTIAL", "KEY", "AUTH"];
/// Shorter values are switches such as `true`, whose removal would damage the results.
const SECRET_BYTES_MIN: usize = 6;
/// Names of users and hosts that identify nobody, and are words of the results too.
const COMMON_NAMES: [&str; 8] = ["root", "user", "test", "ringfleet", "localhost", "node", "gpu", "cpu"];
/// Paths below these folders are kept whole: they say which library was loaded.
const SYSTEM_FOLDERS: [&str; 6] = ["/usr/", "/lib/", "/lib64/", "/proc/", "/sys/", "/dev/"];
const UUID: &[u8] = b"xxxxxxxx-xxxx-xxxx-xxxx-xxxxxxxxxxxx";

/// What must not appear.
#[derive(Debug, Default)]
pub(super) struct Private {
    secrets: Vec<String>,
    home: String,
    /// Each name with what replaces it.
    names: Vec<(String, &'static str)>,
}

impl Private {
    pub(super) fn of_this_machine() -> Self {
        let variable = |name| std::env::var(name).unwrap_or_default();
        let read = |file| std::fs::read_to_string(file).unwrap_or_default();
        let is_secret = |name: &str| SECRET_NAMES.iter().any(|it| name.to_uppercase().contains(it));
        let secrets = std::env::vars_os().filter(|(name, _)| is_secret(&name.to_string_lossy()));
        let uid = rustix::process::getuid().as_raw().to_string();
        let accounts = read("/etc/passwd");
        let account = accounts.lines().find(|line| line.split(':').nth(2) == Some(&uid)).unwrap_or_default();
        let account = account.split(':').next().unwrap_or_default().to_owned();
        let users = [variable("USER"), variable("LOGNAME"), variable("SUDO_USER"), account];
        let hosts = [read("/proc/sys/kernel/hostname").trim().to_owned(), variable("HOSTNAME")];
        Self::new(secrets.map(|(_, value)| value.display().to_string()).collect(), &variable("HOME"), &users, &hosts)
    }

    fn new(mut secrets: Vec<String>, home: &str, users: &[String], hosts: &[String]) -> Self {
        let hosts = hosts.iter().flat_map(|host| [host, host.split('.').next().unwrap_or_default()]);
        let all = users.iter().map(|user| (user.as_str(), "<user>")).chain(hosts.map(|host| (host, "<host>")));
        let mut names: Vec<_> = all.map(|(name, mask)| (name.to_owned(), mask)).collect();
        names.retain(|(name, _)| !name.is_empty() && !COMMON_NAMES.contains(&name.as_str()));
        secrets.retain(|secret| secret.len() >= SECRET_BYTES_MIN);
        // The longest first, since one may be a part of another.
        names.sort_by_key(|(name, _)| std::cmp::Reverse(name.len()));
        secrets.sort_by_key(|secret| std::cmp::Reverse(secret.len()));
        Self { secrets, home: home.trim_end_matches('/').to_owned(), names }
    }

    /// Cleans every text in a document.
    pub(super) fn remove_from(&self, value: &mut Value) {
        match value {
            Value::String(text) => *text = self.clean(text),
            Value::Array(items) => items.iter_mut().for_each(|item| self.remove_from(item)),
            Value::Object(fields) => {
                fields.values_mut().for_each(|field| self.remove_from(field));
                *fields = std::mem::take(fields).into_iter().map(|(key, field)| (short_uuids(&key), field)).collect();
            }
            _ => {}
        }
    }

    fn clean(&self, text: &str) -> String {
        let text = self.secrets.iter().fold(text.to_owned(), |text, secret| text.replace(secret, "<secret>"));
        // A home folder may have a space in its name, which would end its path.
        let text = if self.home.is_empty() { text } else { text.replace(&self.home, "/home") };
        let text = short_uuids(&short_paths(&text));
        self.names.iter().fold(text, |text, (name, mask)| replace_word(&text, name, mask))
    }
}

/// Keeps only the last part of each absolute path outside the system's folders.
fn short_paths(text: &str) -> String {
    let ends_path = |c: char| c.is_whitespace() || "\"'`,;:=()[]{}<>".contains(c);
    let shorten = |word: &str| match word.strip_prefix('/').and_then(|rest| rest.rsplit_once('/')) {
        Some((_, last)) if !SYSTEM_FOLDERS.iter().any(|it| word.starts_with(it)) => format!(".../{last}"),
        _ => word.to_owned(),
    };
    text.split_inclusive(ends_path).map(shorten).collect()
}

/// Keeps four digits of each UUID, which still tell the GPUs of one machine apart.
fn short_uuids(text: &str) -> String {
    let fits = |(byte, form): (&u8, &u8)| if *form == b'x' { byte.is_ascii_hexdigit() } else { byte == form };
    let (mut short, mut rest) = (String::new(), text);
    // A match is ASCII, so it begins and ends between two characters.
    while let Some(at) = rest.as_bytes().windows(UUID.len()).position(|bytes| bytes.iter().zip(UUID).all(fits)) {
        short.extend([&rest[..at + 4], "..."]);
        rest = &rest[at + UUID.len()..];
    }
    short + rest
}

/// Replaces `word` wherever no letter or digit touches it.
fn replace_word(text: &str, word: &str, mask: &str) -> String {
    let (mut replaced, mut from) = (String::new(), 0);
    for (at, _) in text.match_indices(word) {
        let end = at + word.len();
        if !text[..at].ends_with(char::is_alphanumeric) && !text[end..].starts_with(char::is_alphanumeric) {
            replaced.extend([&text[from..at], mask]);
            from = end;
        }
    }
    replaced + &text[from..]
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn private() -> Private {
        let secrets = vec!["true".into(), "hunter2".into(), "hunter2-and-more".into()];
        Private::new(secrets, "/srv/A B/", &["ann".into(), "root".into(), String::new()], &["box7.lab.example".into()])
    }

    #[test]
    fn names_paths_uuids_and_secrets_are_removed() {
        for (text, cleaned) in [
            ("ann@box7.lab.example, ann_2 on box7.", "<user>@<host>, <user>_2 on <host>."),
            ("13.0, /srv/A B/venv/lib/libnvrtc.so.13", "13.0, .../libnvrtc.so.13"),
            ("(log: /scratch/team/n1.log) PATH=/a/b:/c/d/", "(log: .../n1.log) PATH=.../b:.../"),
            ("/usr/home/ann/x", "/usr/home/<user>/x"),
            ("é GPU-8e5523d2-b384-3cf1-0641-e3b565e007f2, é", "é GPU-8e55..., é"),
            ("key=hunter2-and-more, hunter2", "key=<secret>, <secret>"),
        ] {
            assert_eq!(private().clean(text), cleaned);
        }
    }

    #[test]
    fn results_and_system_paths_stay() {
        let text = "cannot plan: true, root, MSG/S, 1/2, /metrics, /usr/local/cuda/lib64/libnvrtc.so.13, src/a.rs:7";
        assert_eq!(private().clean(text), text);
    }

    #[test]
    fn every_text_of_a_document_is_cleaned() {
        let mut value = json!({"rows": [{"by": "ann", "count": 7}], "8e5523d2-b384-3cf1-0641-e3b565e007f2": ["box7"]});
        private().remove_from(&mut value);
        assert_eq!(value, json!({"rows": [{"by": "<user>", "count": 7}], "8e55...": ["<host>"]}));
    }
}
